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

	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

// pending is an object being written to a temporary file, for the store or its hot area.
type pending struct {
	disk *Disk
	hot  bool
	name string
	path string // final path; for a hot copy, empty until the commit

	// Only the writer uses these fields, except that readers use sum.chunks.
	sum      *hasher
	failed   error       // first error from Write or Reserve
	reserved int64       // bytes reserved in the budget; 0 once released
	written  int64       // reserved bytes that have been written
	survives atomic.Bool // set by Survive; if this process is killed, the next one commits the file

	mu        sync.Mutex
	file      *os.File // nil after Commit or Abort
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

// begin creates p's temporary file in subdir and protects its module version from eviction.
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

// reserve grows the reservation to total bytes. For a hot copy, or if speculative is set, it fails
// with ErrFull instead of triggering eviction.
func (p *pending) reserve(total int64, speculative bool) (err error) {
	extra := total - p.reserved
	switch {
	case extra <= 0:
		return nil
	case !p.hot && !speculative:
		if err = p.disk.budget.reserve(extra); err != nil && p.disk.budget.capacity() <= 0 {
			_ = p.disk.checkWriteError(errCrowdedOut)
		}
	case p.hot && !p.disk.hot.makeRoom(total):
		err = ErrFull
	case !p.disk.budget.reserveSpare(extra):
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
	p.sum.add(b[:n])
	p.written += int64(n)
	p.disk.budget.wrote(int64(n))
	if err != nil {
		p.failed = fmt.Errorf("writing %s: %w", p.name, p.disk.checkWriteError(err))
	}
	return n, p.failed
}

func (p *pending) releaseSpace() {
	p.disk.budget.release(p.reserved, p.written)
	p.reserved, p.written = 0, 0
}

func (p *pending) release() {
	p.disk.uses.unpin(p.name) // first, because releasing the space starts the next eviction pass
	p.releaseSpace()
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
	return p.disk.verified(p.name, f, &p.sum.chunks), nil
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
	if info, err := f.Stat(); err != nil || !os.SameFile(info, p.committed) { // replaced by a later commit
		f.Close() //nolint:errcheck // read-only file
		return nil, notExist(p.name)
	}
	return f, nil
}

func (p *pending) Abort() {
	if p.drop() {
		p.release()
	}
}

// drop deletes the temporary file and reports whether there still was one.
func (p *pending) drop() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.file == nil {
		return false
	}
	p.file.Close()                //nolint:errcheck // the content is being discarded
	sysfile.Remove(p.file.Name()) //nolint:errcheck // leftovers are deleted at startup
	p.clearTemp()
	return true
}

// Commit makes the object durable in these steps:
//
//  1. Sync the temporary file.
//  2. Create each missing directory and sync its parent.
//  3. Write the index entry, in a transaction shared with concurrent commits.
//  4. Rename the temporary file to its final path.
//  5. Sync the directory.
//
// A crash before step 3 leaves a temporary file, which the next startup deletes unless Survive was
// called. A crash between steps 3 and 4 leaves an entry without a file, which counts as absent. If
// the commit was replacing an object, the old file no longer matches the entry and is quarantined.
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

// crash is an error that tests inject to stop a commit without cleanup, as a real crash would.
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

// publish writes the index entry and renames the file into place. The name must be locked.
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
	p.releaseSpace() // the index totals include the object from now on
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
	if d.purged(p.name) { // a concurrent purge may have missed the new file
		return d.removePurged(p.name)
	}
	if err := sysfile.SyncDir(filepath.Dir(p.path)); err != nil {
		return err
	}
	// Stat the path rather than the handle, to confirm that the path still refers to this file.
	if info, err := os.Stat(p.path); err == nil && os.SameFile(info, p.committed) {
		d.checked.remember(checkedFile{record: r, id: identityOf(info), at: time.Now()})
	}
	return nil
}

// quarantineReplaced links a module file into the quarantine before different content replaces it.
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

// rename moves the temporary file to p.path and closes it. Open then reads the committed object.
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

// clearTemp clears p.file and deletes the marker file that Survive wrote. p.mu must be held.
func (p *pending) clearTemp() {
	if p.survives.Load() {
		sysfile.Remove(p.file.Name() + markerSuffix) //nolint:errcheck // leftovers are deleted at startup
	}
	p.file = nil
}

// rollBackEntry restores the previous index entry after a commit failed to rename its file. If that
// fails too, dropOrphans or the next Open cleans up.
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
