package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/store"
)

// disk is a node's data directory and its injected faults. It outlives the node's processes.
type disk struct {
	dir   string
	limit int64 // in bytes; 0 means no limit

	failWrites, failReads atomic.Bool
	failCommits           atomic.Bool                   // only the last step of storing a file fails
	slowChecks            atomic.Bool                   // verifying a file takes a second
	hung                  atomic.Pointer[chan struct{}] // non-nil while the disk hangs; closed when it resumes

	mu           sync.Mutex // guards the following fields
	opened       *store.Disk
	storedAt     map[string]time.Time // when each present object was stored
	lost         map[string]int       // how many times each object was lost
	violations   []string             // violations of the disk limit (invariant I12)
	checksToSkip int64                // the next objects, which cannot fill the disk
}

func newDisk(dir string) *disk {
	return &disk{dir: dir, storedAt: make(map[string]time.Time), lost: make(map[string]int)}
}

// makeTempDir creates the directory for a world's disks. It prefers /dev/shm, because the data need
// not be durable.
func makeTempDir() (string, error) {
	const memory = "/dev/shm"
	base := ""
	if info, err := os.Stat(memory); err == nil && info.IsDir() {
		base = memory
	}
	return os.MkdirTemp(base, "ringmod-sim-")
}

// open opens the disk for a new process.
func (d *disk) open(cfg store.DiskConfig) (*handle, error) {
	if err := d.restoreHints(); err != nil {
		return nil, err
	}
	cfg.Limit.Bytes, cfg.Fault = d.limit, d.fault
	opened, err := store.OpenDisk(cfg)
	if err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.opened = opened
	return &handle{Disk: opened, disk: d}, nil
}

// hintsDir returns the directory in which a node saves undelivered announcements.
func (d *disk) hintsDir() string { return filepath.Join(d.dir, "hints") }

// hasSavedSeeds reports whether an earlier process saved the addresses of other members.
func (d *disk) hasSavedSeeds() bool {
	saved, err := member.FileState(filepath.Join(d.dir, "members.json")).Load()
	return err == nil && len(saved.Seeds) > 0
}

// hideHints moves the hints directory aside, so that hints written by a killed process during its
// shutdown are not kept.
func (d *disk) hideHints() { _ = os.Rename(d.hintsDir(), d.hintsDir()+".sealed") }

// restoreHints undoes hideHints, and discards any hints written in between.
func (d *disk) restoreHints() error {
	if _, err := os.Stat(d.hintsDir() + ".sealed"); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return errors.Join(os.RemoveAll(d.hintsDir()), os.Rename(d.hintsDir()+".sealed", d.hintsDir()))
}

// fault implements store.DiskConfig.Fault. It blocks while the disk hangs, and returns EIO if
// failReads or failWrites applies to the step.
func (d *disk) fault(step string) error {
	if hung := d.hung.Load(); hung != nil && step != "indexed" && step != "renamed" { // never block these two steps, during which the store holds locks
		<-*hung
	}
	if step == "check" && d.slowChecks.Load() {
		time.Sleep(time.Second)
	}
	reads := step == "open" || step == "check" || step == "pulse"
	if reads && d.failReads.Load() || !reads && d.failWrites.Load() {
		return &fs.PathError{Op: step, Path: d.dir, Err: syscall.EIO}
	}
	return nil
}

// hang blocks reads and writes until resume is called.
func (d *disk) hang() { d.hung.Store(new(make(chan struct{}))) }

func (d *disk) resume() {
	if hung := d.hung.Swap(nil); hung != nil {
		close(*hung)
	}
}

// wipe deletes the data directory and records all its objects as lost.
func (d *disk) wipe() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	for name := range d.storedAt {
		d.lost[name]++
	}
	clear(d.storedAt)
	return os.RemoveAll(d.dir)
}

// corruptObjects flips one bit in each object for which the given function returns true. It skips
// version lists, and returns the number of corrupted objects.
func (d *disk) corruptObjects(selected func() bool) (n int, err error) {
	root := filepath.Join(d.dir, "objects")
	err = filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() || strings.HasSuffix(path, "/@v/list") || !selected() {
			return nil //nolint:nilerr // a walk error means that the file was evicted meanwhile
		}
		if err := d.flipBit(path); err != nil {
			return err
		}
		n++
		local, err := filepath.Rel(root, path)
		d.recordLost(filepath.ToSlash(local))
		return err
	})
	return n, err
}

// flipBit replaces a file with a copy that differs in one bit. The store could miss an in-place
// change, because file timestamps are coarser than virtual time.
func (d *disk) flipBit(path string) error {
	data, err := os.ReadFile(path)
	if err != nil || len(data) == 0 {
		return err
	}
	data[len(data)/3] ^= 1
	tmp := filepath.Join(d.dir, "rotten")
	return errors.Join(os.WriteFile(tmp, data, 0o600), os.Rename(tmp, path))
}

// has reports whether an object's file exists, regardless of the index.
func (d *disk) has(name string) bool {
	_, err := os.Lstat(filepath.Join(d.dir, "objects", filepath.FromSlash(name)))
	return err == nil
}

// recordLost records that an object is no longer on the disk.
func (d *disk) recordLost(name string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.recordLostLocked(name)
}

func (d *disk) recordLostLocked(name string) {
	if _, ok := d.storedAt[name]; ok {
		delete(d.storedAt, name)
		d.lost[name]++
	}
}

// storedSince returns when an object was stored, whether it is still present, and how many times it
// was lost. All objects count as absent while no process has the disk open.
func (d *disk) storedSince(name string) (at time.Time, stored bool, lost int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.opened == nil {
		return at, false, d.lost[name]
	}
	if _, err := d.opened.Stat(name); errors.Is(err, fs.ErrNotExist) {
		d.recordLostLocked(name)
	}
	at, stored = d.storedAt[name]
	return at, stored, d.lost[name]
}

// storedBefore returns the objects that were stored before the given time and are not recorded as
// lost.
func (d *disk) storedBefore(at time.Time) (names []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for name, since := range d.storedAt {
		if since.Before(at) {
			names = append(names, name)
		}
	}
	return names
}

// hasHad reports whether an object is or was on the disk.
func (d *disk) hasHad(name string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	_, stored := d.storedAt[name]
	return stored || d.lost[name] > 0
}

func (d *disk) recordStored(name string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, known := d.storedAt[name]; !known {
		d.storedAt[name] = time.Now()
	}
	d.checkLimitLocked()
}

// checkLimitLocked checks invariant I12: the disk exceeds its limit by at most maxObjectSize.
func (d *disk) checkLimitLocked() {
	if d.limit == 0 || len(d.violations) > 0 || d.opened == nil {
		return
	}
	if d.checksToSkip > 0 {
		d.checksToSkip--
		return
	}
	taken := diskUsage(d.dir)
	if taken > d.limit+maxObjectSize {
		d.violations = append(d.violations, fmt.Sprintf("I12 the disk takes %d bytes, its limit is %d", taken, d.limit))
	}
	// A walk for each object would take quadratic time. A disk with less than 8 MiB to spare is still checked each time.
	d.checksToSkip = (d.limit - taken) / (8 * maxObjectSize)
}

// maxObjectSize is an upper bound on the size of any simulated object.
const maxObjectSize = 1 << 20

// diskUsage returns the total size of the files under dir.
func diskUsage(dir string) (bytes int64) {
	_ = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			if info, err := e.Info(); err == nil {
				bytes += info.Size()
			}
		}
		return nil
	})
	return bytes
}

// put stores an object directly, bypassing the node. It does nothing if the disk is full.
func (d *disk) put(name string, data []byte, h1 string) error {
	d.mu.Lock()
	opened := d.opened
	d.mu.Unlock()
	p, err := opened.Create(name)
	if err != nil {
		return err
	}
	defer p.Abort()
	if _, err = p.Write(data); err == nil {
		_, err = p.Commit(store.Proof{H1: h1, Verified: h1 != ""})
	}
	if errors.Is(err, store.ErrFull) {
		return nil
	}
	if err == nil {
		d.recordStored(name)
	}
	return err
}

// handle is a disk opened by one process. It tracks open files and pending objects to detect leaks.
type handle struct {
	*store.Disk

	disk    *disk
	files   sync.Map // maps each open *openFile to the call stack that opened it
	pending atomic.Int64
}

// Close closes the store, after which the process can no longer change the directory.
func (h *handle) Close() error {
	h.disk.mu.Lock()
	if h.disk.opened == h.Disk {
		h.disk.opened = nil
	}
	h.disk.mu.Unlock()
	return h.Disk.Close()
}

// names returns the sorted names of the objects in the index.
func (h *handle) names() []string {
	var names []string
	_ = h.Walk(context.Background(), "", func(e store.Entry) bool {
		names = append(names, e.Name)
		return true
	})
	slices.Sort(names)
	return names
}

// Open implements store.Store.
func (h *handle) Open(ctx context.Context, name string) (*store.Object, error) {
	if h.disk.failReads.Load() {
		return nil, cmp.Or(h.Dead(), h.disk.fault("check"))
	}
	obj, err := h.Disk.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	counted := *obj
	counted.File = h.open(obj.File)
	return &counted, nil
}

func (h *handle) open(f store.File) store.File {
	file := &openFile{File: f, disk: h.disk}
	file.close = func() { h.files.Delete(file) }
	callers := make([]uintptr, 8)
	h.files.Store(file, callers[:runtime.Callers(3, callers)])
	return file
}

// openers returns, for each file that is still open, the call stack that opened it.
func (h *handle) openers() (stacks []string) {
	for _, callers := range h.files.Range {
		var stack []string
		for frames, more := runtime.CallersFrames(callers.([]uintptr)), true; more; {
			var frame runtime.Frame
			frame, more = frames.Next()
			stack = append(stack, fmt.Sprintf("%s:%d", filepath.Base(frame.File), frame.Line))
		}
		stacks = append(stacks, strings.Join(stack, " < "))
	}
	return stacks
}

type openFile struct {
	store.File

	disk  *disk
	close func()
}

// Read implements io.Reader.
func (f *openFile) Read(p []byte) (int, error) {
	if err := f.disk.fault("check"); err != nil {
		return 0, err
	}
	return f.File.Read(p)
}

// ReadAt implements io.ReaderAt.
func (f *openFile) ReadAt(p []byte, at int64) (int, error) {
	if err := f.disk.fault("check"); err != nil {
		return 0, err
	}
	return f.File.ReadAt(p, at)
}

func (f *openFile) Close() error {
	f.close()
	return f.File.Close()
}

// Create implements store.Store.
func (h *handle) Create(name string) (store.Pending, error) {
	p, err := h.Disk.Create(name)
	if err != nil {
		return nil, err
	}
	h.pending.Add(1)
	return &pending{Pending: p, handle: h, name: name, end: sync.OnceFunc(func() { h.pending.Add(-1) })}, nil
}

type pending struct {
	store.Pending

	handle *handle
	name   string
	end    func()
}

// Unwrap returns the underlying Pending, which store.Survive needs.
func (p *pending) Unwrap() store.Pending { return p.Pending }

func (p *pending) Open() (store.File, error) {
	f, err := p.Pending.Open()
	if err != nil {
		return nil, err
	}
	return p.handle.open(f), nil
}

func (p *pending) Commit(proof store.Proof) (store.Entry, error) {
	if p.handle.disk.failCommits.Load() {
		p.Abort()
		return store.Entry{}, syscall.ENOSPC
	}
	defer p.end()
	entry, err := p.Pending.Commit(proof)
	if err == nil {
		p.handle.disk.recordStored(p.name)
	}
	return entry, err
}

func (p *pending) Abort() {
	p.Pending.Abort()
	p.end()
}
