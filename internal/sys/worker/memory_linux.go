//go:build !race

package worker

import (
	"fmt"
	"os"
	"syscall"
)

// limitAddressSpace lets the address space grow by at most limit bytes. RLIMIT_DATA would not
// stop a single large allocation: the runtime reserves the range first, and the kernel
// does not count a mapping that replaces another as growth.
func limitAddressSpace(limit int64) error {
	// If the container runs out of memory first, the kernel should choose this process.
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0)

	statm, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		return err
	}
	var pages uint64
	if _, err := fmt.Sscan(string(statm), &pages); err != nil {
		return fmt.Errorf("parse /proc/self/statm: %w", err)
	}
	var current syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_AS, &current); err != nil {
		return err
	}
	size := min(current.Cur, pages*uint64(os.Getpagesize())+uint64(limit))
	return syscall.Setrlimit(syscall.RLIMIT_AS, &syscall.Rlimit{Cur: size, Max: size})
}
