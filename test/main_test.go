// Package test holds the tests of whole processes and of the whole system. The
// tests named TestReal… need the upstream of 'go env GOPROXY'; all others stay
// on loopback. Nothing imports this package.
//
// Most of them wait for other processes, so that in -short runs more run beside each
// other than there are processors. Tests that measure time, or that need running nodes to
// respond promptly, run alone.
//
// Disks in user space (baddisk) are served by this process, which has more threads for that
// than there are processors: a node takes a disk for dead that is not served for 10 s.
package test

import (
	"flag"
	"os"
	"runtime"
	"strconv"
	"testing"

	"github.com/ringmod/ringmod/test/harness"
)

func TestMain(m *testing.M) {
	flag.Parse()
	cores := runtime.GOMAXPROCS(0)
	runtime.GOMAXPROCS(8 * cores)
	if given := false; testing.Short() {
		flag.Visit(func(f *flag.Flag) { given = given || f.Name == "test.parallel" })
		if !given {
			_ = flag.Set("test.parallel", strconv.Itoa(4*cores))
		}
	}
	_ = os.Setenv("RINGMOD_DISK_LIMIT", "2GiB") // so that no status tells of the disk of this machine
	status := m.Run()
	harness.RemoveBinary()
	os.Exit(status)
}
