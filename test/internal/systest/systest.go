// Package systest provides the fixtures, load generator and assertions shared by the tests that run real
// ringmod processes. Package harness starts the processes.
package systest

import (
	"flag"
	"os"
	"runtime"
	"syscall"
	"testing"

	"github.com/ringmod/ringmod/internal/testing/confighome"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
)

// shortParallel is the number of tests that a package runs concurrently outside the long suite. They mostly wait for
// other processes. go test runs one package per CPU, so this is also the number of tests per CPU.
const shortParallel = "4"

// graceScaleVariable is the environment variable that multiplies the 0.3 s timeout for health
// checks of peers (see conns.GraceScaleVariable). Tests run dozens of processes on a few CPUs, so the unscaled
// timeout would cause failovers from healthy nodes. The scaled timeout must stay below
// wire.Silence, so that a health check is the first to detect a frozen node.
const graceScaleVariable, graceScale = "RINGMODTEST_GRACE_SCALE", "8"

// UseRealFailureDetector restores the production health check timeout, which [Main] extends, for
// the processes that the test starts. The test must not be parallel.
func UseRealFailureDetector(t *testing.T) {
	t.Helper()
	t.Setenv(graceScaleVariable, "")
}

// Main is the TestMain of a package that starts ringmod processes. Its tests run only if a suite is selected.
func Main(m *testing.M) { withProcesses(func() int { return suite.RunSystem(m) }) }

// SmokeMain is like Main, but always runs the tests.
func SmokeMain(m *testing.M) { withProcesses(m.Run) }

func withProcesses(run func() int) {
	flag.Parse()
	// The test process serves FUSE disks (package baddisk) and needs spare threads for them:
	// a node treats a disk as failed if it does not respond for 10 s.
	runtime.GOMAXPROCS(8 * runtime.GOMAXPROCS(0))
	explicit := false
	flag.Visit(func(f *flag.Flag) { explicit = explicit || f.Name == "test.parallel" })
	if suite.Short() && !explicit {
		_ = flag.Set("test.parallel", shortParallel)
	}
	_ = os.Setenv("RINGMOD_DISK_LIMIT", "2GiB") // keeps the output of "ringmod status" independent of this machine's free space
	_ = os.Setenv(graceScaleVariable, graceScale)
	var err error
	if machineLock, err = os.Open(".."); err == nil {
		err = lockMachine(syscall.LOCK_SH)
	}
	if err != nil {
		panic(err)
	}
	defer harness.RemoveBinary()
	defer confighome.Isolate()()
	run()
}

// machineLock is the open test/ directory, on which the test processes of one source tree take a
// flock. Each running test package holds a shared lock, and [Alone] takes an exclusive one.
var machineLock *os.File

func lockMachine(mode int) error {
	return os.NewSyscallError("flock", syscall.Flock(int(machineLock.Fd()), mode))
}

// Alone waits for the other packages that use [Main] to finish, and keeps new ones from starting until the
// test ends. Use it in a sequential test that fails if a healthy node responds late.
func Alone(t *testing.T) {
	t.Helper()
	t.Log("waiting for other system tests to finish")
	if err := lockMachine(syscall.LOCK_EX); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := lockMachine(syscall.LOCK_SH); err != nil {
			t.Error(err)
		}
	})
}
