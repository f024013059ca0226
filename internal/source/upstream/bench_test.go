package upstream_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
)

// BenchmarkBesideTrouble measures the latency of fetching a file, first alone and then while one
// request to the same host hangs and another repeatedly has its connection reset.
func BenchmarkBesideTrouble(b *testing.B) {
	for _, withFailures := range []bool{false, true} {
		b.Run(map[bool]string{false: "alone", true: "with failing requests"}[withFailures], func(b *testing.B) {
			s := upstreamtest.New(b, mods...)
			s.Fault("/slow/", upstreamtest.Fault{DelayHeader: time.Hour})
			s.Fault("/reset/", upstreamtest.Fault{Drop: true})
			c, err := upstream.New(upstream.Config{List: s.URL, Dial: upstreamtest.Dial, Hosts: hostlimit.New(hostlimit.Config{Rate: 1e6})})
			if err != nil {
				b.Fatal(err)
			}
			ctx, cancel := context.WithCancel(b.Context())
			var others sync.WaitGroup
			for _, name := range []string{"example.com/slow/@v/list", "example.com/reset/@v/list"} {
				if withFailures {
					others.Go(func() {
						for ctx.Err() == nil {
							_, _ = readCtx(ctx, b, c, name)
						}
					})
				}
			}
			var latencies []time.Duration
			for b.Loop() {
				start := time.Now()
				if _, err := readCtx(ctx, b, c, mod); err != nil {
					b.Fatal(err)
				}
				latencies = append(latencies, time.Since(start))
			}
			cancel()
			others.Wait()
			slices.Sort(latencies)
			b.ReportMetric(float64(latencies[len(latencies)*99/100].Microseconds()), "p99-µs")
		})
	}
}
