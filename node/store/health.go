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
	probeEvery = 15 * time.Second
	probeLimit = 10 * time.Second
	probeSize  = 64 << 10
)

var errLate = fmt.Errorf("%w: %w", ErrDead, work.ErrLate)

var errSilent = fmt.Errorf("no response within %v", probeLimit)

var errReadBack = errors.New("data read back differs from the data written")

type health struct {
	mu      sync.Mutex
	cause   error          // why it takes nothing new; nil: it does
	dead    error          // why it cannot be read; nil: it can
	changed work.Broadcast // one of them has appeared or disappeared

	late atomic.Int32 // how many callers have gone on without an answer that has not come yet
}

// set changes one of the two, and reports whether it has appeared or disappeared.
func (h *health) set(which *error, cause error) (news bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if news = (*which == nil) != (cause == nil); news {
		*which = cause
		h.changed.Notify()
	}
	return news
}

func (h *health) look() (cause, dead error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.cause, h.dead
}

// ReadOnly returns why the disk takes nothing new, an ErrReadOnly; nil when it does.
// It is so from the first write that fails because the disk is full or failing, or from a
// probe that was not written within 10 s, until a probe can be written and read again. There
// is one every 15 s.
func (d *Disk) ReadOnly() error {
	if cause := cmp.Or(d.health.look()); cause != nil {
		return fmt.Errorf("%w: %w", ErrReadOnly, cause)
	}
	return nil
}

// Dead returns why the disk cannot be read, an ErrDead; nil when it can. It is so while
// not even a small file of our own can be read from it within 10 s, which is tried every
// 15 s. Meanwhile all methods return that error at once.
func (d *Disk) Dead() error {
	if _, dead := d.health.look(); dead != nil {
		return fmt.Errorf("%w: %w", ErrDead, dead)
	}
	return nil
}

// WatchHealth calls tell with what ReadOnly and Dead return, at once and after each change,
// until ctx ends.
func (d *Disk) WatchHealth(ctx context.Context, tell func(readOnly, dead error)) {
	for ctx.Err() == nil {
		changed := d.health.changed.Wait()
		tell(d.ReadOnly(), d.Dead())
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
	cause, dead := d.health.look()
	dir := d.dir
	if absolute, err := filepath.Abs(dir); err == nil {
		dir = absolute
	}
	switch {
	case dead != nil:
		return fmt.Sprintf("the disk of %s cannot be read (%v)", dir, inShort(dead)), "check the system log; other nodes serve its requests"
	case isFull(cause):
		return fmt.Sprintf("the disk of %s is full (%v)", dir, inShort(cause)), "free space there; until then nothing is stored"
	case cause != nil:
		return fmt.Sprintf("the disk of %s is failing (%v)", dir, inShort(cause)), "check the system log; nothing is stored until it recovers"
	}
	s, left, crowded := d.budget.crowded()
	if !crowded {
		return "", ""
	}
	return fmt.Sprintf("other files use %.0f%% of the file system of %s, leaving %d MiB for the cache", 100*float64(s.total()-left)/float64(s.total()), dir, left>>20),
		"free space there, choose another --data-dir or set --disk-limit in bytes"
}

// inShort leaves out of an error which file it was about.
func inShort(err error) error {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno
	}
	return err
}

// isTrouble reports whether err is the disk's and not that of one object.
func isTrouble(err error) bool {
	return isFull(err) || isOneOf(err, append(failing(), errSilent, errReadBack, fs.ErrPermission))
}

func isFull(err error) bool { return isOneOf(err, full()) }

func isOneOf(err error, all []error) bool {
	return slices.ContainsFunc(all, func(each error) bool { return errors.Is(err, each) })
}

// trouble makes the disk take nothing more if err says that it cannot, and returns
// err.
func (d *Disk) trouble(err error) error {
	if isTrouble(err) && d.health.set(&d.health.cause, err) {
		d.logger.Error("disk is not writable, serving new objects without caching them", "path", d.dir, "err", err)
	}
	return err
}

// unreadable returns err, or that the disk is dead when that is why a file could not be read.
func (d *Disk) unreadable(err error) error {
	if isTrouble(err) {
		if dead := d.pulse(); dead != nil {
			d.dies(dead)
			return d.Dead()
		}
	}
	return err
}

func (d *Disk) dies(cause error) {
	if d.health.set(&d.health.dead, cause) {
		d.logger.Error("disk is unreadable, cached objects are not served", "path", d.dir, "err", cause)
	}
}

// errCrowdedOut is the trouble of a disk of which others have taken everything.
var errCrowdedOut = fmt.Errorf("other files fill the file system: %w", syscall.ENOSPC)

// probes tries from time to time what the disk can do, until ctx ends. A probe that hangs
// is waited for, but not by Close.
func (d *Disk) probes(ctx context.Context) {
	for work.Sleep(ctx, probeEvery) == nil {
		var both sync.WaitGroup
		both.Go(func() { d.recover(ctx) })
		both.Go(func() { d.revive(ctx) })
		both.Wait()
	}
}

// recover ends the state of taking nothing if a probe succeeds in time, or begins it.
func (d *Disk) recover(ctx context.Context) {
	attempt(ctx, d.probe, func(err error) {
		if err != nil {
			_ = d.trouble(err)
		} else if d.health.set(&d.health.cause, nil) {
			d.logger.InfoContext(ctx, "disk is writable again", "path", d.dir)
			d.recovered.Notify()
		}
	})
}

// revive does the same for reading.
func (d *Disk) revive(ctx context.Context) {
	attempt(ctx, d.pulse, func(err error) {
		if err != nil {
			d.dies(err)
		} else if d.health.set(&d.health.dead, nil) {
			d.logger.InfoContext(ctx, "disk is readable again", "path", d.dir)
		}
	})
}

// attempt calls ended with what try returns within probeLimit, or else with errSilent, and waits
// for its end, which then says nothing.
func attempt(ctx context.Context, try func() error, ended func(error)) {
	done := make(chan error, 1)
	go func() { done <- try() }()
	select {
	case err := <-done:
		ended(err)
		return
	case <-time.After(probeLimit):
		ended(errSilent)
	case <-ctx.Done():
	}
	select {
	case <-done: //nolint:errcheck // it came too late to count
	case <-ctx.Done():
	}
}

// pulse reads a small file from the disk, not from memory, and returns an error when the
// disk is to blame.
func (d *Disk) pulse() error {
	if err := d.step("pulse"); err != nil {
		return err
	}
	f, err := sysfile.Open(filepath.Join(d.dir, "format"))
	if err == nil {
		defer f.Close() //nolint:errcheck // only read
		uncache(f)
		_, err = io.Copy(io.Discard, f)
	}
	if isTrouble(err) {
		return err
	}
	return nil
}

// probe writes a file and reads it again. While the disk takes nothing it also writes an
// entry.
func (d *Disk) probe() error {
	if err := d.step("probe"); err != nil {
		return err
	}
	cause, _ := d.health.look()
	if err := d.hasRoom(cause); err != nil {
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
func (d *Disk) hasRoom(cause error) error {
	if !isFull(cause) {
		return nil
	}
	s, err := d.space()
	if err != nil {
		return nil //nolint:nilerr // writing will tell
	}
	least := min(64<<20, s.total()/20)
	if s.free < least || d.budget.limit.Percent > 0 && d.budget.capacity() <= least {
		return syscall.ENOSPC
	}
	return nil
}
