package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// The test injects a disk error at each write step before indexing. Existing objects must still be
// served, and no reservation or temporary file may be left behind.
func TestWriteErrorMakesTheDiskReadOnlyUntilAProbeSucceeds(t *testing.T) {
	t.Parallel()
	const name, other = "example.com/a/@v/v1.0.0.zip", "example.com/b/@v/v1.0.0.zip"
	older := content("old", 1000)
	for _, errno := range []syscall.Errno{syscall.ENOSPC, syscall.EIO, syscall.EROFS, syscall.EDQUOT} {
		for _, failing := range []string{"create", "write", "written", "synced", "folders"} {
			t.Run(fmt.Sprintf("%s %v", failing, errno), func(t *testing.T) {
				t.Parallel()
				d := openLimited(t, t.TempDir(), 2<<20) // the disk must recover even though its limit is below the 64 MiB of free space that checkFreeSpace normally requires
				mustCommit(t, d, name, older)
				var broken atomic.Bool
				broken.Store(true)
				d.setStep(func(step string) error {
					if broken.Load() && (step == failing || step == "probe") {
						return &syscallError{errno}
					}
					return nil
				})
				if err := commit(t, d, name, content("new", 300_000)); !errors.Is(err, errno) {
					t.Errorf("Commit: %v, want %v", err, errno)
				}
				if err := commit(t, d, other, "x"); !errors.Is(err, ErrReadOnly) || !errors.Is(err, errno) {
					t.Errorf("next Commit: %v, want %v caused by %v", err, ErrReadOnly, errno)
				}
				if err := d.PutDocument("example.com/a/@latest", Document{}); !errors.Is(err, ErrReadOnly) {
					t.Errorf("PutDocument: %v, want %v", err, ErrReadOnly)
				}
				d.checkWritable(t.Context())
				if u := d.Usage(); !u.ReadOnly || u.Reserved != 0 {
					t.Errorf("%+v, want it read-only and nothing reserved", u)
				}
				want(t, d, name, older)
				wantAbsent(t, d, other)
				if got := files(t, filepath.Join(d.dir, "tmp")); len(got) != 0 {
					t.Errorf("tmp holds %q", got)
				}
				broken.Store(false)
				d.checkWritable(t.Context())
				if err := d.ReadOnly(); err != nil {
					t.Errorf("after the disk has recovered: %v", err)
				}
				mustCommit(t, d, other, "x")
			})
		}
	}
}

// syscallError wraps an errno, as the errors of package os do.
type syscallError struct{ errno syscall.Errno }

func (e *syscallError) Error() string { return "write: " + e.errno.Error() }
func (e *syscallError) Unwrap() error { return e.errno }

func TestErrorSpecificToOneObjectLeavesTheDiskWritable(t *testing.T) {
	t.Parallel()
	d := openTest(t, t.TempDir())
	mustCommit(t, d, "a/b", "x")
	for _, name := range []string{"a/b/c", "a"} { // these conflict with an existing file and directory
		if err := commit(t, d, name, "x"); err == nil {
			t.Errorf("%s was committed", name)
		}
	}
	if err := d.ReadOnly(); err != nil {
		t.Error(err)
	}
}

func TestWatchHealthReportsEachStateChangeOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := &Disk{}
		ctx, cancel := context.WithCancel(t.Context())
		var states []string
		go d.WatchHealth(ctx, func(readOnly, dead error) { states = append(states, fmt.Sprint(readOnly != nil, dead != nil)) })
		synctest.Wait()
		for _, cause := range []error{syscall.EIO, syscall.ENOSPC, nil, nil} {
			d.health.set(&d.health.writeErr, cause)
			synctest.Wait()
		}
		for _, dead := range []error{syscall.EIO, errProbeTimeout, nil} {
			d.health.set(&d.health.readErr, dead)
			synctest.Wait()
		}
		cancel()
		synctest.Wait()
		if got := strings.Join(states, ", "); got != "false false, true false, false false, true true, false false" {
			t.Errorf("reported states: %s", got)
		}
	})
}

// faultyDisk is a Disk whose I/O steps can be made to fail or hang.
type faultyDisk struct {
	*Disk

	mu   sync.Mutex
	step map[string]func() error
}

func newFaultyDisk(t *testing.T) *faultyDisk {
	t.Helper()
	d := &faultyDisk{Disk: openTest(t, t.TempDir()), step: map[string]func() error{}}
	d.Disk.setStep(func(step string) error {
		d.mu.Lock()
		do := d.step[step]
		d.mu.Unlock()
		if do == nil {
			return nil
		}
		return do()
	})
	return d
}

// inject makes the given I/O step call a fault function. A nil function removes the fault.
func (d *faultyDisk) inject(step string, do func() error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.step[step] = do
}

func (d *faultyDisk) wantState(t *testing.T, readOnly, dead bool) {
	t.Helper()
	if got := d.ReadOnly() != nil; got != readOnly {
		t.Errorf("read-only is %v: %v", got, d.ReadOnly())
	}
	if got := d.Dead() != nil; got != dead {
		t.Errorf("dead is %v: %v", got, d.Dead())
	}
	if got := d.Trouble() != ""; got != (readOnly || dead) {
		t.Errorf("Trouble() = %q", d.Trouble())
	}
}

func TestProbesDetectFailingOrHungDisksAndTheirRecovery(t *testing.T) {
	t.Parallel()
	const name = "example.com/a/@v/v1.0.0.zip"
	fails := func() func() error { return func() error { return &syscallError{syscall.EIO} } }
	hangs := func() func() error {
		release := make(chan struct{})
		time.AfterFunc(time.Hour, func() { close(release) })
		return func() error { <-release; return nil }
	}
	for _, tt := range []struct {
		name           string
		write, read    func() func() error
		readOnly, dead bool
	}{
		{"writes fail", fails, nil, true, false},
		{"writes hang", hangs, nil, true, false},
		{"reads fail", nil, fails, true, true},
		{"reads hang", nil, hangs, true, true},
		{"everything fails", fails, fails, true, true},
		{"everything hangs", hangs, hangs, true, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d := newFaultyDisk(t)
				defer d.Close()
				mustCommit(t, d.Disk, name, "x")
				d.wantState(t, false, false)
				for step, newFault := range map[string]func() func() error{"probe": tt.write, "pulse": tt.read} {
					if newFault != nil {
						d.inject(step, newFault())
					}
				}
				time.Sleep(probeInterval + probeTimeout + time.Second)
				d.wantState(t, tt.readOnly, tt.dead)
				start := time.Now()
				o, err := d.Open(t.Context(), name)
				if err == nil {
					o.File.Close()
				}
				_, statErr := d.Stat(name)
				if got := errors.Is(err, ErrDead) && errors.Is(statErr, ErrDead); got != tt.dead || time.Since(start) > 0 {
					t.Errorf("Open: %v, Stat: %v after %v, want an immediate %v: %v", err, statErr, time.Since(start), ErrDead, tt.dead)
				}
				if err := commit(t, d.Disk, "a/b", "x"); !errors.Is(err, ErrReadOnly) {
					t.Errorf("Commit: %v", err)
				}
				time.Sleep(time.Hour)
				d.inject("probe", nil)
				d.inject("pulse", nil)
				time.Sleep(2*probeInterval + time.Second)
				d.wantState(t, false, false)
				want(t, d.Disk, name, "x")
				mustCommit(t, d.Disk, "a/b", "x")
			})
		})
	}
}

// The test holds the object's lock, as a slow commit would. Open must wait and call the progress
// callback, unless a probe finds the disk unreadable.
func TestOpenReportsProgressWhileWaitingForACommit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const name = "example.com/a/@v/v1.0.0.zip"
		d := newFaultyDisk(t)
		defer d.Close()
		mustCommit(t, d.Disk, name, "x")
		reports, longest, last := 0, time.Duration(0), time.Now()
		ctx := WithProgress(t.Context(), func() {
			reports++
			longest = max(longest, time.Since(last))
			last = time.Now()
		})
		open := func(lockDuration time.Duration) error {
			release, err := d.names.Lock(ctx, name)
			if err != nil {
				t.Fatal(err)
			}
			last = time.Now()
			time.AfterFunc(lockDuration, release)
			o, err := d.Open(ctx, name)
			if err == nil {
				defer o.File.Close()
			}
			return err
		}
		d.checked.Remove(name)
		if err := open(10 * time.Second); err != nil || reports < 10 || longest > time.Second {
			t.Errorf("slow: %v, %d progress reports, at most %v apart", err, reports, longest)
		}
		d.checked.Remove(name)
		d.inject("pulse", func() error { return &syscallError{syscall.EIO} })
		if err := open(time.Hour); !errors.Is(err, ErrDead) {
			t.Errorf("dead: %v, want %v", err, ErrDead)
		}
		time.Sleep(time.Hour)
	})
}

func TestReadErrorQuarantinesAFileOnlyIfTheRestOfTheDiskIsReadable(t *testing.T) {
	t.Parallel()
	const name = "example.com/a/@v/v1.0.0.zip"
	d := newFaultyDisk(t)
	mustCommit(t, d.Disk, name, "x")
	d.checked.Remove(name)
	dead := func() error { return &badCopyError{&syscallError{syscall.EIO}} }
	d.inject("check", dead)
	d.inject("pulse", dead)
	if _, err := d.Open(t.Context(), name); !errors.Is(err, ErrDead) {
		t.Errorf("Open: %v, want %v", err, ErrDead)
	}
	if got := files(t, d.quarantine.dir); len(got) != 0 {
		t.Errorf("quarantine holds %q", got)
	}
	d.inject("pulse", nil) // now only this file is unreadable
	d.checkReadable(t.Context())
	wantCorrupt(t, d.Disk, name)
	d.inject("check", nil)
	if _, err := d.Lost(name); err != nil {
		t.Errorf("Lost: %v", err)
	}
}

// As other files fill the file system, the disk first reports a problem, then becomes read-only,
// and recovers once space is freed.
func TestDiskIsReadOnlyWhileOtherFilesFillTheFileSystem(t *testing.T) {
	t.Parallel()
	d, err := OpenDisk(DiskConfig{Dir: t.TempDir(), Limit: Limit{Percent: 50}})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	mustCommit(t, d, "a/1", "x")
	const total = 1 << 40
	var free atomic.Int64
	free.Store(total / 2)
	d.budget.mu.Lock()
	d.budget.space = func() (space, error) { return space{used: total - free.Load(), free: free.Load()}, nil }
	d.budget.mu.Unlock()
	if got := d.Trouble(); got != "" {
		t.Errorf("half of the file system is free: %q", got)
	}
	free.Store(total / 50)
	mustCommit(t, d, "a/2", "x")
	if got := d.Trouble(); !strings.Contains(got, "98%") || !strings.Contains(got, "--data-dir") {
		t.Errorf("Trouble() = %q", got)
	}
	free.Store(-d.usedBytes() - 1)
	if err := commit(t, d, "a/3", "x"); !errors.Is(err, ErrFull) {
		t.Errorf("Commit: %v, want %v", err, ErrFull)
	}
	if err := commit(t, d, "a/3", "x"); !errors.Is(err, ErrReadOnly) {
		t.Errorf("Commit: %v, want %v", err, ErrReadOnly)
	}
	d.checkWritable(t.Context())
	if d.ReadOnly() == nil {
		t.Error("the disk is writable although there is no space")
	}
	free.Store(total / 2)
	d.checkWritable(t.Context())
	mustCommit(t, d, "a/3", "x")
}

// On a hung disk, the first Open of a name that is not in the index times out after one second (the
// Patience constant), and later ones fail immediately. Open of an indexed object waits for the
// disk.
func TestOpenOfAnUnindexedNameFailsFastOnAHungDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const name = "example.com/a/@v/v1.0.0.zip"
		d := newFaultyDisk(t)
		defer d.Close()
		time.Sleep(time.Second) // let the initial index rebuild finish
		mustCommit(t, d.Disk, name, "x")
		d.checked.Remove(name)
		recovered := make(chan struct{})
		for _, step := range []string{"open", "check"} {
			d.inject(step, func() error { <-recovered; return nil })
		}
		timeOpen := func(name string) (took time.Duration, err error) {
			start := time.Now()
			o, err := d.Open(t.Context(), name)
			if err == nil {
				o.File.Close()
			}
			return time.Since(start), err
		}
		for i, want := range []time.Duration{Patience, 0, 0} {
			if took, err := timeOpen("example.com/new/@v/v1.0.0.zip"); took != want || !errors.Is(err, ErrDead) {
				t.Errorf("%d: %v after %v, want %v after %v", i, err, took, ErrDead, want)
			}
		}
		time.AfterFunc(5*time.Second, func() { close(recovered) })
		if took, err := timeOpen(name); took != 5*time.Second || err != nil {
			t.Errorf("indexed object: %v after %v", err, took)
		}
		synctest.Wait() // the Open that timed out is still running in the background; let it finish
		if took, err := timeOpen("example.com/new/@v/v1.0.0.zip"); took != 0 || !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("after recovery: %v after %v", err, took)
		}
	})
}

// Inspecting a large zip that was copied into the data directory can take seconds on a healthy disk.
func TestSlowAdoptionFailsNoOpen(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const name = "copied.zip"
		d := newFaultyDisk(t)
		defer d.Close()
		time.Sleep(time.Second) // let the initial index rebuild finish
		data := content(name, 1000)
		if err := os.WriteFile(file(d.Disk, name), []byte(data), 0o600); err != nil {
			t.Fatal(err)
		}
		d.inject("check", func() error { time.Sleep(3 * Patience); return nil })
		var reader sync.WaitGroup
		reader.Go(func() {
			if got, err := read(t, d.Disk, name); err != nil || got != data {
				t.Errorf("the copied file: %d bytes, error %v", len(got), err)
			}
		})
		defer reader.Wait()
		time.Sleep(2 * Patience)
		wantAbsent(t, d.Disk, "example.com/new/@v/v1.0.0.zip")
	})
}

func TestDiskThatCorruptsWritesBecomesReadOnly(t *testing.T) {
	t.Parallel()
	d := openTest(t, t.TempDir())
	mustCommit(t, d, "a/b", "x")
	d.setStep(func(step string) error {
		if step == "read back" {
			flip(t, filepath.Join(d.dir, "tmp", "probe"), 0, 1)
		}
		return nil
	})
	d.checkWritable(t.Context())
	if err := d.ReadOnly(); !errors.Is(err, ErrReadOnly) {
		t.Errorf("after a corrupt probe: got %v, want %v", err, ErrReadOnly)
	}
	d.setStep(func(string) error { return nil })
	d.checkWritable(t.Context())
	if err := d.ReadOnly(); err != nil {
		t.Errorf("after an intact probe: %v", err)
	}
}

// A probe that outlives Close would write to a directory that another process may have locked.
func TestCloseWaitsForARunningProbeUntilItTimesOut(t *testing.T) {
	t.Parallel()
	for _, takes := range []time.Duration{time.Second, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			d := newFaultyDisk(t)
			began, ended := make(chan struct{}), make(chan struct{})
			d.inject("probe", func() error {
				defer close(ended)
				close(began)
				<-time.After(takes)
				return &syscallError{syscall.EIO}
			})
			<-began
			start := time.Now()
			if err := d.Close(); err != nil {
				t.Error(err)
			}
			if got, want := time.Since(start), min(takes, probeTimeout); got != want {
				t.Errorf("with a probe that takes %s, Close took %s, want %s", takes, got, want)
			}
			<-ended
		})
	}
}
