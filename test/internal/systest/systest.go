// Package systest provides the fixtures, load generator and assertions shared by the tests that run real
// ringmod processes. Package harness starts the processes. Add new helpers here, because harness is public API.
package systest

import (
	"flag"
	"os"
	"runtime"
	"testing"

	"github.com/ringmod/ringmod/test/harness"
)

// shortParallel is the number of tests that a package runs concurrently with -short. They mostly wait for
// other processes. go test runs one package per CPU, so this is also the number of tests per CPU.
const shortParallel = "4"

// Main is the TestMain of a package that starts ringmod processes.
func Main(m *testing.M) {
	flag.Parse()
	// The test process serves FUSE disks (package baddisk) and needs spare threads for them:
	// a node treats a disk as failed if it does not respond for 10 s.
	runtime.GOMAXPROCS(8 * runtime.GOMAXPROCS(0))
	explicit := false
	flag.Visit(func(f *flag.Flag) { explicit = explicit || f.Name == "test.parallel" })
	if testing.Short() && !explicit {
		_ = flag.Set("test.parallel", shortParallel)
	}
	_ = os.Setenv("RINGMOD_DISK_LIMIT", "2GiB") // keeps status independent of this machine's free space
	defer harness.RemoveBinary()
	m.Run()
}
