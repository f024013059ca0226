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

	"github.com/ringmod/ringmod/internal/sysfile"
	"github.com/ringmod/ringmod/internal/work"
)

// ErrDead says that the disk cannot be read for now: it fails, or does not answer.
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
	writeErr error          // why it takes nothing new; nil: it does
	readErr  error          // why it cannot be read; nil: it can
	changed  work.Broadcast // one of them has appeared or disappeared

	overdue atomic.Int32 // how many callers have gone on without an answer that has not come yet
}

// set changes one of the two, and reports whether it has appeared or disappeared.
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

// ReadOnly returns why the disk takes nothing new, an ErrReadOnly; nil when it does.
// It is so from the first write that fails because the disk is full or failing, or from a
// probe that was not written within 10 s, until a probe can be written and read again. There
// is one every 15 s.
func (d *Disk) ReadOnly() error {
	if cause := cmp.Or(d.health.state()); cause != nil {
		return fmt.Errorf("%w: %w", ErrReadOnly, cause)
	}
	return nil
}

// Dead returns why the disk cannot be read, an ErrDead; nil when it can. It is so while
// not even a small file of our own can be read from it within 10 s, which is tried every
// 15 s. Meanwhile all methods return that error at once.
func (d *Disk) Dead() error {
	if _, dead := d.health.state(); dead != nil {
		return fmt.Errorf("%w: %w", ErrDead, dead)
	}
	return nil
}

// WatchHealth calls tell with what ReadOnly and Dead return, at once and after each change,
// until ctx ends.
func (d *Disk) WatchHealth(ctx context.Context, notify func(readOnly, dead error)) {
	for ctx.Err() == nil {
		changed := d.health.changed.Wait()
		notify(d.ReadOnly(), d.Dead())
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// Trouble describes a problem with the disk and its fix for an operator, or returns "".
func (d *Disk) Trouble() string { return joinProblem(d.problem()) }

// joinProblem returns the form that older peers split at the first colon.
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
	switch {
	case dead != nil:
		return fmt.Sprintf("the disk of %s cannot be read (%v)", dir, stripPath(dead)), "check the system log; other nodes serve its requests"
	case isFull(cause):
		return fmt.Sprintf("the disk of %s is full (%v)", dir, stripPath(cause)), "free space there; until then nothing is stored"
	case cause != nil:
		return fmt.Sprintf("the disk of %s is failing (%v)", dir, stripPath(cause)), "check the system log; nothing is stored until it recovers"
	}
	s, left, crowded := d.budget.crowded()
	if !crowded {
		return "", ""
	}
	return fmt.Sprintf("other files use %.0f%% of the file system of %s, leaving %d MiB for the cache", 100*float64(s.total()-left)/float64(s.total()), dir, left>>20),
		"free space there, choose another --data-dir or set --disk-limit in bytes"
}

// inShort leaves out of an error which file it was about.
func stripPath(err error) error {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno
	}
	return err
}

// isTrouble reports whether err is the disk's and not that of one object.
func isDiskError(err error) bool {
	return isFull(err) || isOneOf(err, append(failing(), errProbeTimeout, errReadBack, fs.ErrPermission))
}

func isFull(err error) bool { return isOneOf(err, full()) }

func isOneOf(err error, targets []error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

// trouble makes the disk take nothing more if err says that it cannot, and returns
// err.
func (d *Disk) checkWriteError(err error) error {
	if isDiskError(err) && d.health.set(&d.health.writeErr, err) {
		d.logger.Error("disk is not writable, serving new objects without caching them", "path", d.dir, "err", err)
	}
	return err
}

// unreadable returns err, or that the disk is dead when that is why a file could not be read.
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

// errCrowdedOut is the trouble of a disk of which others have taken everything.
var errCrowdedOut = fmt.Errorf("other files fill the file system: %w", syscall.ENOSPC)

// probes tries from time to time what the disk can do, until ctx ends. A probe that hangs
// is waited for, but not by Close.
func (d *Disk) probeLoop(ctx context.Context) {
	for work.Sleep(ctx, probeInterval) == nil {
		var wg sync.WaitGroup
		wg.Go(func() { d.checkWritable(ctx) })
		wg.Go(func() { d.checkReadable(ctx) })
		wg.Wait()
	}
}

// recover ends the state of taking nothing if a probe succeeds in time, or begins it.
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

// revive does the same for reading.
func (d *Disk) checkReadable(ctx context.Context) {
	runProbe(ctx, d.probeRead, func(err error) {
		if err != nil {
			d.markDead(err)
		} else if d.health.set(&d.health.readErr, nil) {
			d.logger.InfoContext(ctx, "disk is readable again", "path", d.dir)
		}
	})
}

// attempt calls ended with what try returns within probeLimit, or else with errSilent, and waits
// for its end, which then says nothing.
func runProbe(ctx context.Context, probe func() error, report func(error)) {
	done := make(chan error, 1)
	go func() { done <- probe() }()
	select {
	case err := <-done:
		report(err)
		return
	case <-time.After(probeTimeout):
		report(errProbeTimeout)
	case <-ctx.Done():
	}
	select {
	case <-done: //nolint:errcheck // it came too late to count
	case <-ctx.Done():
	}
}

// pulse reads a small file from the disk, not from memory, and returns an error when the
// disk is to blame.
func (d *Disk) probeRead() error {
	if err := d.step("pulse"); err != nil {
		return err
	}
	f, err := sysfile.Open(filepath.Join(d.dir, "format"))
	if err == nil {
		defer f.Close() //nolint:errcheck // only read
		uncache(f)
		_, err = io.Copy(io.Discard, f)
	}
	if isDiskError(err) {
		return err
	}
	return nil
}

// probe writes a file and reads it again. While the disk takes nothing it also writes an
// entry.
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
	defer sysfile.Remove(path) //nolint:errcheck // else the next start does it
	err := cmp.Or(sysfile.WriteAtomic(path, data, 0o600), d.step("read back"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the data directory was emptied by hand; createTemp makes it anew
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

// hasRoom returns an error while so little is free that a disk that was full would be
// so again at once.
func (d *Disk) checkFreeSpace(cause error) error {
	if !isFull(cause) {
		return nil
	}
	s, err := d.space()
	if err != nil {
		return nil //nolint:nilerr // writing will tell
	}
	minFree := min(64<<20, s.total()/20)
	if s.free < minFree || d.budget.limit.Percent > 0 && d.budget.capacity() <= minFree {
		return syscall.ENOSPC
	}
	return nil
}
