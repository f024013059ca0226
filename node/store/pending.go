package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/sysfile"
)

// pending is an object being written to a temporary file, for the store or its hot area.
type pending struct {
	disk *Disk
	hot  bool
	name string
	path string // of the object; "" = that of the temporary file

	// The writer's.
	sum      *hasher
	failed   error       // what the first bad Write met
	reserved int64       // bytes of the budget; 0 after the end
	written  int64       // of these
	survives atomic.Bool // see Survive

	sumMu sync.Mutex // locked to change sum, and by readers

	mu        sync.Mutex
	file      *os.File // nil after the end
	committed fs.FileInfo
}

// Create implements Store.
func (d *Disk) Create(name string) (Pending, error) {
	path, err := d.path("create", name)
	if err != nil {
		return nil, err
	}
	if isListFile(name) {
		return nil, &fs.PathError{Op: "create", Path: name, Err: fs.ErrInvalid}
	}
	return d.begin(&pending{name: name, path: path}, "tmp")
}

// begin creates the temporary file of p in a folder of the data directory.
func (d *Disk) begin(p *pending, subdir string) (Pending, error) {
	err := d.ReadOnly()
	if d.purged(p.name) {
		err = ErrPurged
	}
	if err == nil {
		p.file, err = d.createTemp(subdir)
		err = d.checkWriteError(err)
	}
	if err != nil {
		return nil, fmt.Errorf("creating %s: %w", p.name, err)
	}
	p.disk, p.sum = d, newHasher()
	d.uses.pin(p.name)
	return p, nil
}

func (p *pending) Reserve(size int64) error {
	if p.current() == nil {
		return fs.ErrClosed
	}
	if p.failed == nil {
		p.failed = p.reserve(charge(size), false)
	}
	return p.failed
}

// reserve sees to it that total bytes are reserved. Those of a hot copy, and ahead of what is
// needed, are only if nothing has to be evicted for them.
func (p *pending) reserve(total int64, speculative bool) (err error) {
	extra := total - p.reserved
	switch {
	case extra <= 0:
		return nil
	case !p.hot && !speculative:
		if err = p.disk.budget.reserve(extra); err != nil && p.disk.budget.capacity() <= 0 {
			_ = p.disk.checkWriteError(errCrowdedOut)
		}
	case p.hot && !p.disk.hot.makeRoom(total) || !p.disk.budget.reserveSpare(extra):
		err = ErrFull
	}
	if err != nil {
		return fmt.Errorf("writing %s: %w", p.name, err)
	}
	p.reserved = total
	return nil
}

func (p *pending) Write(b []byte) (int, error) {
	f := p.current()
	if f == nil {
		return 0, fs.ErrClosed
	}
	total := charge(p.sum.size + int64(len(b)))
	if p.failed == nil && total > p.reserved && p.reserve(total+reserveStep, true) != nil {
		p.failed = p.reserve(total, false)
	}
	if p.failed != nil {
		return 0, p.failed
	}
	n, err := 0, p.disk.step("write")
	if err == nil {
		n, err = f.Write(b)
	}
	p.sumMu.Lock()
	p.sum.add(b[:n])
	p.sumMu.Unlock()
	p.written += int64(n)
	p.disk.budget.wrote(int64(n))
	if err != nil {
		p.failed = fmt.Errorf("writing %s: %w", p.name, p.disk.checkWriteError(err))
	}
	return n, p.failed
}

// giveBack ends what was reserved.
func (p *pending) releaseSpace() {
	p.disk.budget.release(p.reserved, p.written)
	p.reserved, p.written = 0, 0
}

// release is for a file that is an object or gone.
func (p *pending) release() {
	p.releaseSpace()
	p.disk.uses.unpin(p.name)
}

func (p *pending) current() *os.File {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.file
}

func (p *pending) Open() (File, error) {
	f, err := p.open()
	if err != nil {
		return nil, err
	}
	return p.disk.verified(p.name, f, p), nil
}

func (p *pending) open() (*os.File, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.file != nil {
		return sysfile.Open(p.file.Name())
	}
	if p.committed == nil {
		return nil, fs.ErrClosed
	}
	f, err := sysfile.Open(p.path)
	if err != nil {
		return nil, err
	}
	if info, err := f.Stat(); err != nil || !os.SameFile(info, p.committed) { // replaced since
		f.Close() //nolint:errcheck // only read
		return nil, notExist(p.name)
	}
	return f, nil
}

func (p *pending) Abort() {
	if p.drop() {
		p.release()
	}
}

// drop removes the file unless it is an object or was removed before.
func (p *pending) drop() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.file == nil {
		return false
	}
	p.file.Close()                //nolint:errcheck // the bytes are not wanted
	sysfile.Remove(p.file.Name()) //nolint:errcheck // else the next start does it
	p.clearTemp()
	return true
}

// Commit makes the object durable, in this order:
//
//	fsync(temporary file)
//	mkdir and fsync(parent) for each new folder
//	put entry, with a transaction's fsync, shared by commits at the same time
//	rename(temporary file, object)
//	fsync(folder)
//
// A crash leaves, up to the second fsync, a temporary file, which the next start
// removes; then an entry without a file, which counts as absent; and after the
// rename an object. When it replaces another one, a crash between entry and
// rename leaves a file that does not fit its entry: it is set aside.
func (p *pending) Commit(proof Proof) (Entry, error) {
	f := p.current()
	if f == nil {
		return Entry{}, fs.ErrClosed
	}
	if p.failed != nil {
		p.Abort()
		return Entry{}, p.failed
	}
	r := p.sum.record(p.name, proof)
	commit := p.commit
	if p.hot {
		commit = p.commitHot
	}
	defer p.disk.budget.beginCommit(p.reserved)()
	err := commit(f, r)
	defer p.release()
	if err == nil {
		return r.Entry, nil
	}
	if _, crashed := errors.AsType[*crash](err); !crashed {
		p.drop()
	}
	return Entry{}, fmt.Errorf("committing %s: %w", p.name, p.disk.checkWriteError(err))
}

// crash is how tests end a commit without any tidying up.
type crash struct{}

func (*crash) Error() string { return "crash" }

func (p *pending) commit(f *os.File, r *record) error {
	if err := p.disk.step("written"); err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return err
	}
	if info, err := f.Stat(); err != nil || info.Size() != r.Size {
		return fmt.Errorf("temporary file: %w", errSize)
	}
	if err := p.disk.step("synced"); err != nil {
		return err
	}
	if err := p.disk.dirs.ensure(filepath.Dir(p.path)); err != nil {
		return err
	}
	if err := p.disk.step("folders"); err != nil {
		return err
	}
	release, err := p.disk.names.Lock(context.Background(), p.name)
	if err != nil {
		return err
	}
	defer release()
	return p.publish(f, r)
}

// publish puts entry and file in place. The caller has locked the name.
func (p *pending) publish(f *os.File, r *record) error {
	d := p.disk
	if d.purged(p.name) {
		return ErrPurged
	}
	if err := d.checkReplacement(r); err != nil {
		return err
	}
	old, _ := d.record(p.name)
	if err := d.index.submit(r.write(), &indexWrite{bucket: bucketLost, name: p.name}); err != nil {
		return fmt.Errorf("indexing: %w", err)
	}
	d.recentlyEvicted.forget(p.name)
	p.releaseSpace() // the entry counts from now on
	err := d.step("indexed")
	if _, crashed := errors.AsType[*crash](err); crashed {
		return err
	}
	if err == nil {
		err = d.quarantineReplaced(p.path, old, r)
	}
	if err == nil {
		err = p.rename(f)
	}
	if err != nil {
		d.rollBackEntry(p.name, old)
		return err
	}
	if err := d.step("renamed"); err != nil {
		return err
	}
	if d.purged(p.name) { // since then: its removal may have looked before it was here
		return d.removePurged(p.name)
	}
	if err := sysfile.SyncFolder(filepath.Dir(p.path)); err != nil {
		return err
	}
	// Not by the handle that has written: the name must lead to the object.
	if info, err := os.Stat(p.path); err == nil && os.SameFile(info, p.committed) {
		d.checked.remember(checkedFile{record: r, id: identityOf(info), at: time.Now()})
	}
	return nil
}

// keepOlder puts what has other bytes than r, and is about to be replaced by it, into
// the quarantine.
func (d *Disk) quarantineReplaced(path string, old, r *record) error {
	if old == nil || old.SHA256 == r.SHA256 || versionOf(r.Name) == r.Name {
		return nil
	}
	d.logger.Error("object replaced with different content, previous copy quarantined", "key", r.Name,
		"older", fmt.Sprintf("%x", old.SHA256), "newer", fmt.Sprintf("%x", r.SHA256))
	if err := d.quarantine.add(path, r.Name, os.Link); err != nil && !isMissing(err) {
		return fmt.Errorf("quarantining the previous copy: %w", err)
	}
	return nil
}

// rename ends the writing: from here on Open reads the object.
func (p *pending) rename(f *os.File) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	info, err := f.Stat()
	if err == nil && f.Name() != p.path {
		err = p.disk.place(f.Name(), p.path)
	}
	if err != nil {
		return err
	}
	p.committed = info
	p.clearTemp()
	return f.Close()
}

// end says that there is no temporary file any more. p.mu is held.
func (p *pending) clearTemp() {
	if p.survives.Load() {
		sysfile.Remove(p.file.Name() + markerSuffix) //nolint:errcheck // else the next start does it
	}
	p.file = nil
}

// restore undoes the entry of a commit whose rename has failed. Where that fails, too, dropOrphans
// or the next Open does it.
func (d *Disk) rollBackEntry(name string, old *record) {
	var err error
	if old == nil {
		err = d.index.remove(name, bucketObjects)
	} else {
		err = d.index.put(bucketObjects, name, old.encode())
	}
	if err != nil {
		d.logger.Warn("failed to roll back index entry", "key", name, "err", err)
	}
}
