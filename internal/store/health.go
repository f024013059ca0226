package store

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
)

// ErrDead means that the disk is currently unreadable, because reads fail or hang.
var ErrDead = errors.New("the disk cannot be read")

const (
	probeInterval = 15 * time.Second
	probeTimeout  = 10 * time.Second
	probeSize     = 64 << 10
)

var errSlowDisk = fmt.Errorf("%w: %w", ErrDead, work.ErrTimeout)

var errProbeTimeout = fmt.Errorf("no response within %v", probeTimeout)

var errReadBack = errors.New("data read back differs from the data written")

type health struct {
	mu       sync.Mutex
	writeErr error          // why the disk is read-only, or nil
	readErr  error          // why the disk is unreadable, or nil
	changed  work.Broadcast // notified when either error is set or cleared

	overdue atomic.Int32 // number of opens that timed out and are still running
}

// set sets or clears field, which is &h.writeErr or &h.readErr, and reports whether the state
// changed. An error that is already set is not replaced by another.
func (h *health) set(field *error, cause error) (changed bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if changed = (*field == nil) != (cause == nil); changed {
		*field = cause
		h.changed.Notify()
	}
	return changed
}

func (h *health) state() (writeErr, readErr error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.writeErr, h.readErr
}

// ReadOnly returns an error wrapping ErrReadOnly if the disk refuses writes. That is the case after
// a write fails because the disk is full or failing, after a write probe takes more than 10 s, and
// while Dead returns an error. The disk becomes writable again when a probe, run every 15 s,
// succeeds.
func (d *Disk) ReadOnly() error {
	if cause := cmp.Or(d.health.state()); cause != nil {
		return fmt.Errorf("%w: %w", ErrReadOnly, stripPath(cause))
	}
	return nil
}

// Dead returns an error wrapping ErrDead while a probe, run every 15 s, cannot read a small file
// within 10 s. During that time, Open, Stat and most other reads immediately return this error.
func (d *Disk) Dead() error {
	if _, dead := d.health.state(); dead != nil {
		return fmt.Errorf("%w: %w", ErrDead, dead)
	}
	return nil
}

// WatchHealth calls notify(d.ReadOnly(), d.Dead()) now and after each change, until ctx is done.
func (d *Disk) WatchHealth(ctx context.Context, notify func(readOnly, dead error)) {
	for ctx.Err() == nil {
		changed := d.health.changed.Wait()
		notify(d.ReadOnly(), d.Dead())
		work.Await(ctx, changed)
	}
}

// Trouble returns a message for an operator that describes the disk's current problem and how to
// fix it, or "" if there is no problem.
func (d *Disk) Trouble() string { return joinProblem(d.problem()) }

func joinProblem(problem, fix string) string {
	if problem == "" {
		return ""
	}
	return problem + ": " + fix
}

func (d *Disk) problem() (problem, fix string) {
	cause, dead := d.health.state()
	dir := d.dir
	if absolute, err := filepath.Abs(dir); err == nil {
		dir = absolute
	}
	current, _ := d.space()
	switch {
	case dead != nil:
		return fmt.Sprintf("the disk of %s cannot be read (%v)", dir, stripPath(dead)), "check the system log; other nodes serve its requests"
	case current.lacksInodes(isFull(cause)):
		return fmt.Sprintf("the file system of %s has no free inodes", dir), "delete files there, or give --disk-limit as a percentage; until then nothing is stored"
	case isFull(cause):
		return fmt.Sprintf("the disk of %s is full (%v)", dir, stripPath(cause)), "free space there; until then nothing is stored"
	case cause != nil:
		return fmt.Sprintf("the disk of %s is failing (%v)", dir, stripPath(cause)), "check the system log; nothing is stored until it recovers"
	}
	if n := current.inodes; d.budget.limit.Percent > 0 && n.areCrowded() {
		return fmt.Sprintf("other files use %.0f%% of the inodes in the file system of %s", 100*float64(n.total-n.free-n.own)/float64(n.total), dir),
			"delete files there or choose another --data-dir"
	}
	s, left, crowded := d.budget.crowded()
	if !crowded {
		return "", ""
	}
	return fmt.Sprintf("other files use %.0f%% of the file system of %s, leaving %d MiB for the cache", 100*float64(s.total()-left)/float64(s.total()), dir, left>>20),
		"free space there, choose another --data-dir or set --disk-limit in bytes"
}

func stripPath(err error) error {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno
	}
	return err
}

// isDiskError reports whether err affects the whole disk rather than one object.
func isDiskError(err error) bool {
	return isFull(err) || isOneOf(err, append(failing(), errProbeTimeout, errReadBack, fs.ErrPermission))
}

func isFull(err error) bool { return isOneOf(err, full()) }

func isOneOf(err error, targets []error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

// checkWriteError marks the disk read-only if err is a disk error. It returns err unchanged.
func (d *Disk) checkWriteError(err error) error {
	if isDiskError(err) && d.health.set(&d.health.writeErr, err) {
		d.logger.Error("disk is not writable, serving new objects without caching them", "path", d.dir, "err", err)
	}
	return err
}

// checkReadError returns err, or ErrDead if err is a disk error and a probe finds the disk dead.
func (d *Disk) checkReadError(err error) error {
	if isDiskError(err) {
		if dead := d.probeRead(); dead != nil {
			d.markDead(dead)
			return d.Dead()
		}
	}
	return err
}

func (d *Disk) markDead(cause error) {
	if d.health.set(&d.health.readErr, cause) {
		d.logger.Error("disk is unreadable, cached objects are not served", "path", d.dir, "err", cause)
	}
}

// errCrowdedOut is the cause of read-only mode when other files leave no space for the cache.
var errCrowdedOut = fmt.Errorf("other files fill the file system: %w", syscall.ENOSPC)

// probeLoop periodically tests writes and reads. A hung probe delays the next round. It delays
// Close only until it times out.
func (d *Disk) probeLoop(ctx context.Context) {
	passes := task.Periodic(ctx, "disk-probe")
	for work.Sleep(ctx, probeInterval) == nil {
		var wg sync.WaitGroup
		wg.Go(func() { d.checkWritable(ctx) })
		wg.Go(func() { d.checkReadable(ctx) })
		wg.Wait()
		if d.ReadOnly() == nil && d.Dead() == nil {
			passes.Succeeded()
		}
	}
}

func (d *Disk) checkWritable(ctx context.Context) {
	runProbe(ctx, d.probeWrite, func(err error) {
		if err != nil {
			_ = d.checkWriteError(err)
		} else if d.health.set(&d.health.writeErr, nil) {
			d.logger.InfoContext(ctx, "disk is writable again", "path", d.dir)
			d.recovered.Notify()
		}
	})
}

func (d *Disk) checkReadable(ctx context.Context) {
	runProbe(ctx, d.probeRead, func(err error) {
		if err != nil {
			d.markDead(err)
		} else if d.health.set(&d.health.readErr, nil) {
			d.logger.InfoContext(ctx, "disk is readable again", "path", d.dir)
		}
	})
}

// runProbe calls report with the result of probe, or with errProbeTimeout. After a timeout, it
// still waits until probe returns or ctx is done.
func runProbe(ctx context.Context, probe func() error, report func(error)) {
	done := make(chan error, 1)
	go func() { done <- probe() }()
	select {
	case err := <-done:
		report(err)
		return
	case <-time.After(probeTimeout):
		report(errProbeTimeout)
	}
	work.Await(ctx, done) // the timeout was already reported
}

// probeRead reads a small file, bypassing the page cache if possible. It returns only disk errors.
func (d *Disk) probeRead() error {
	if err := d.step("pulse"); err != nil {
		return err
	}
	f, err := sysfile.Open(filepath.Join(d.dir, "format"))
	if err == nil {
		defer f.Close() //nolint:errcheck // read-only file
		uncache(f)
		_, err = io.Copy(io.Discard, f)
	}
	if isDiskError(err) {
		return err
	}
	return nil
}

// probeWrite writes a file and reads it back. On a read-only disk, it also tests an index write.
func (d *Disk) probeWrite() error {
	if err := d.step("probe"); err != nil {
		return err
	}
	cause, _ := d.health.state()
	if err := d.checkFreeSpace(cause); err != nil {
		return err
	}
	data, got := make([]byte, probeSize), []byte(nil)
	rand.Read(data)
	path := filepath.Join(d.dir, "tmp", "probe")
	defer sysfile.Remove(path) //nolint:errcheck // leftovers are deleted at startup
	err := cmp.Or(sysfile.WriteAtomic(path, data, 0o600), d.step("read back"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the data directory was emptied externally; createTemp recreates it
	}
	if err == nil {
		got, err = sysfile.ReadFile(path)
	}
	if err == nil && !bytes.Equal(got, data) {
		err = errReadBack
	}
	if err != nil || cause == nil {
		return err
	}
	return d.index.put(bucketState, "probe", nil)
}

// checkFreeSpace returns ENOSPC if cause is a full-disk error and free space is still too low.
func (d *Disk) checkFreeSpace(cause error) error {
	if !isFull(cause) {
		return nil
	}
	s, err := d.space()
	if err != nil {
		return nil //nolint:nilerr // the test write will detect a full disk
	}
	minFree := min(64<<20, s.total()/20)
	limitedByInodes := s.inodes.areScarce() // a small capacity then does not mean that other files fill the disk
	isCrowdedOut := d.budget.limit.Percent > 0 && !limitedByInodes && d.budget.capacity() <= minFree
	if s.free < minFree || s.inodes.areExhausted() || isCrowdedOut {
		return syscall.ENOSPC
	}
	return nil
}
