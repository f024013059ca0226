// Package syscpu separates the number of CPUs that a process may use from the number of the Go scheduler's processors.
package syscpu

import (
	"io/fs"
	"os"
	"path"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
)

// cpus is GOMAXPROCS before RaiseProcessors changed it, or 0.
var cpus atomic.Int32

// Count returns the number of CPUs for which to start workers.
func Count() int {
	if n := cpus.Load(); n > 0 {
		return int(n)
	}
	return runtime.GOMAXPROCS(0)
}

// RaiseProcessors raises GOMAXPROCS to n, unless that variable or a CPU limit is set. With few processors, a short request
// waits in the Go scheduler behind long computations, whereas the kernel would run it first.
func RaiseProcessors(n int) {
	if os.Getenv("GOMAXPROCS") == "" && runtime.GOMAXPROCS(0) < n && !hasLimit(os.DirFS("/")) {
		cpus.Store(int32(runtime.GOMAXPROCS(n)))
	}
}

// hasLimit reports whether a control group limits the CPU time of this process. root is the root directory.
func hasLimit(root fs.FS) bool {
	list, _ := fs.ReadFile(root, "proc/self/cgroup") // only Linux has it
	for line := range strings.Lines(string(list)) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		// The limits of ancestors apply too, and a container may see only its own group, as the root.
		for group := path.Join("/", fields[len(fields)-1]); ; group = path.Dir(group) {
			if hasQuota(root, path.Join("sys/fs/cgroup", group, "cpu.max")) || hasQuota(root, path.Join("sys/fs/cgroup/cpu", group, "cpu.cfs_quota_us")) {
				return true
			}
			if group == "/" {
				break
			}
		}
	}
	return false
}

// hasQuota reads a file that starts with "max" or -1 if there is no limit.
func hasQuota(root fs.FS, name string) bool {
	data, _ := fs.ReadFile(root, name)
	text, _, _ := strings.Cut(strings.TrimSpace(string(data)), " ")
	quota, err := strconv.Atoi(text)
	return err == nil && quota > 0
}
