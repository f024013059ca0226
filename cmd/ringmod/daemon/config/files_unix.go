//go:build unix

package config

import (
	"math"
	"syscall"
)

// maxFiles returns the limit on open files and connections, or 0 if it is unlimited or unknown. The
// Go runtime has already raised the soft limit to the hard limit.
func maxFiles() int {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil || limit.Cur > math.MaxInt32 {
		return 0
	}
	return int(limit.Cur)
}
