//go:build !linux || race

package worker

import (
	"errors"
	"runtime/metrics"
	"time"
)

// limitMemory exits soon after the process exceeds the limit. It also serves race builds
// on Linux, whose shadow memory does not fit an address space limit.
func limitMemory(limit int64) error {
	go func() {
		sample := []metrics.Sample{{Name: "/memory/classes/total:bytes"}}
		for range time.Tick(10 * time.Millisecond) {
			if metrics.Read(sample); sample[0].Value.Uint64() > uint64(limit) {
				exitOn(errors.New("out of memory"))
			}
		}
	}()
	return nil
}
