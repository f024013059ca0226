package store

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/work"
)

var errNoEntry = errors.New("no index entry, and the content cannot be verified")

// Open implements Store. For a recently verified file, it costs an open and a stat, or only a stat
// if the file is small and cached in memory. Any other file is first verified in full, while
// concurrent callers wait for the result. An I/O error that affects only this file is reported as a
// *CorruptError.
func (d *Disk) Open(ctx context.Context, name string) (*Object, error) {
	path, err := d.path("open", name)
	if err != nil {
		return nil, err
	}
	if isListFile(name) || d.purged(name) {
		return nil, notExist(name)
	}
	if err := d.Dead(); err != nil {
		return nil, err
	}
	if o := d.openChecked(name, path); o != nil {
		return o, nil
	}
	return d.openSlow(ctx, name, path)
}

// Use implements Store.
func (d *Disk) Use(name string) { d.uses.record(name) }

// openSlow locks the name and opens a file that is missing or needs verification. If the index is
// complete and has no entry for the file, a miss is likely, so openSlow waits only up to the Patience
// timeout to learn whether the file exists. Inspecting a large one may take longer on a healthy disk.
func (d *Disk) openSlow(ctx context.Context, name, path string) (*Object, error) {
	_, err := d.record(name)
	likelyMiss := errors.Is(err, fs.ErrNotExist) && d.complete()
	release, err := d.lockForOpen(ctx, name, likelyMiss)
	if err != nil {
		return nil, err
	}
	defer release()
	if o := d.openChecked(name, path); o != nil {
		return o, nil
	}
	if likelyMiss {
		return d.openUnchecked(ctx, name, path, d.openFileWithTimeout)
	}
	return d.openUnchecked(ctx, name, path, d.openFile)
}

// lockForOpen locks name. It fails if the disk is dead. If likelyMiss is set, it also fails while
// an earlier open is hung. It reports progress while it waits, because a commit may hold the lock
// during a slow fsync.
func (d *Disk) lockForOpen(ctx context.Context, name string, likelyMiss bool) (release func(), err error) {
	checkDisk := func() error {
		if likelyMiss && d.health.overdue.Load() > 0 {
			return errSlowDisk
		}
		return d.Dead()
	}
	if err := checkDisk(); err != nil {
		return nil, err
	}
	return d.names.LockWhile(ctx, name, progressInterval, func() error {
		Progress(ctx)()
		return checkDisk()
	})
}

// Patience is the timeout for disk operations whose callers have a fallback.
const Patience = time.Second

// openFile opens an object's file. If the disk has failed, the error wraps ErrDead.
func (d *Disk) openFile(path string) (*os.File, error) {
	if err := d.step("open"); err != nil {
		return nil, d.checkReadError(err)
	}
	f, err := sysfile.Open(path)
	return f, d.checkReadError(err)
}

// openFileWithTimeout is like openFile, but also fails with ErrDead after the Patience timeout.
func (d *Disk) openFileWithTimeout(path string) (*os.File, error) {
	f, err := work.Within(Patience, func() (*os.File, error) { return d.openFile(path) }, func(f *os.File, err error) {
		d.health.overdue.Add(-1)
		if err == nil {
			f.Close() //nolint:errcheck // read-only file
		}
	})
	if errors.Is(err, work.ErrTimeout) {
		d.health.overdue.Add(1)
		return nil, errSlowDisk
	}
	return f, err
}

// progressInterval is how often Open reports progress while it waits for a commit. It must be much
// shorter than any caller's disk timeout.
const progressInterval = 500 * time.Millisecond

func (d *Disk) lockPath(ctx context.Context, op, name string) (path string, release func(), err error) {
	if path, err = d.path(op, name); err == nil {
		release, err = d.names.Lock(ctx, name)
	}
	return path, release, err
}

// openChecked opens a file that has a valid cached verification, or returns nil. It needs no lock:
// the index entry and file identity are cached together, so a race yields nil or the old object.
func (d *Disk) openChecked(name, path string) *Object {
	c, ok := d.checked.lookup(name)
	if !ok {
		return nil
	}
	if c.id.size <= maxSmall {
		return d.openSmall(c, path)
	}
	f, err := sysfile.Open(path)
	if err != nil {
		return nil
	}
	if info, err := f.Stat(); err != nil || identityOf(info) != c.id {
		f.Close() //nolint:errcheck // read-only file
		return nil
	}
	return &Object{Entry: c.Entry, File: d.verified(name, f, c.record)}
}

// openSmall is openChecked for small files, which are served from memory while they are unchanged.
func (d *Disk) openSmall(c checkedFile, path string) *Object {
	info, err := os.Stat(path)
	if err != nil || identityOf(info) != c.id {
		return nil
	}
	data := d.small.get(c.Name, c.id)
	if data == nil {
		data, err = sysfile.ReadFile(path)
		if err != nil || sha256.Sum256(data) != c.SHA256 {
			return nil
		}
		d.small.add(c.Name, smallFile{c.id, data})
	}
	return &Object{Entry: c.Entry, File: cacheapi.NewBytesBody(data)}
}

// openUnchecked opens a file and verifies it against its index entry or, if it has none, inspects
// and indexes it. The caller must have locked the name.
func (d *Disk) openUnchecked(ctx context.Context, name, path string, open func(path string) (*os.File, error)) (*Object, error) {
	if d.purged(name) { // an index rebuild can find purged files
		return nil, errors.Join(notExist(name), d.removePurged(name))
	}
	f, err := open(path)
	if isMissing(err) {
		return nil, d.dropEntry(name)
	}
	if err != nil {
		return nil, err
	}
	r, err := d.verifyOrAdopt(ctx, name, f)
	if err == nil {
		return &Object{Entry: r.Entry, File: d.verified(name, f, r)}, nil
	}
	defer f.Close() //nolint:errcheck // read-only file
	return nil, d.handleVerifyError(ctx, name, path, err)
}

// handleVerifyError quarantines the file if err is a *badCopyError, unless the whole disk is
// unreadable. Other errors are returned unchanged.
func (d *Disk) handleVerifyError(ctx context.Context, name, path string, err error) error {
	bad, ok := errors.AsType[*badCopyError](err)
	if !ok {
		return err
	}
	if err := d.checkReadError(bad.err); err != bad.err { //nolint:errorlint // tests whether the error was returned unchanged
		return err
	}
	return d.quarantineObject(ctx, name, path, bad.err)
}

func isMissing(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) || errors.Is(err, syscall.ENAMETOOLONG)
}

// dropEntry deletes an index entry whose file is missing, because the file was deleted externally
// or a commit stopped before the rename. On success, it returns fs.ErrNotExist.
func (d *Disk) dropEntry(name string) error {
	d.checked.Remove(name)
	if _, err := d.record(name); err == nil {
		if err := d.index.remove(name, bucketObjects, bucketChecks, bucketAudits, bucketArchived); err != nil {
			return fmt.Errorf("dropping the entry of %s: %w", name, err)
		}
	}
	return notExist(name)
}

// record returns an object's index entry, or fs.ErrNotExist.
func (d *Disk) record(name string) (*record, error) {
	return readOne(d.index, bucketObjects, name, decodeRecord)
}

// verifyOrAdopt verifies f, indexing it if needed, and caches the result. It retries if f changes.
func (d *Disk) verifyOrAdopt(ctx context.Context, name string, f *os.File) (*record, error) {
	for range 3 {
		start := time.Now()
		before, err := stat(f)
		if err != nil {
			return nil, err
		}
		r, err := d.verifyOrAdoptOnce(ctx, name, f, before)
		after, statErr := stat(f)
		if statErr != nil {
			return nil, statErr
		}
		if after != before {
			continue
		}
		if err == nil {
			d.checked.remember(checkedFile{record: r, id: before, at: start})
		}
		return r, err
	}
	return nil, fmt.Errorf("checking %s: %w", name, errChanging)
}

func stat(f *os.File) (identity, error) {
	info, err := f.Stat()
	if err != nil {
		return identity{}, err
	}
	if info.IsDir() {
		return identity{}, notExist(f.Name())
	}
	return identityOf(info), nil
}

func (d *Disk) verifyOrAdoptOnce(ctx context.Context, name string, f *os.File, id identity) (*record, error) {
	if err := d.step("check"); err != nil {
		return nil, err
	}
	r, err := d.record(name)
	switch {
	case err == nil:
		return r, checkChunks(ctx, f, r, nil)
	case !errors.Is(err, fs.ErrNotExist) && (d.inspect == nil || errors.Is(err, fs.ErrClosed)):
		return nil, fmt.Errorf("reading the entry of %s: %w", name, err)
	default: // no entry, or the index is unavailable: verify the content itself
		return d.adopt(ctx, name, f, id)
	}
}

// adopt inspects a file that has no index entry and creates one.
func (d *Disk) adopt(ctx context.Context, name string, f *os.File, id identity) (*record, error) {
	if d.inspect == nil {
		return nil, &badCopyError{errNoEntry}
	}
	sum := newHasher()
	err := readChunks(ctx, f, id.size, func(_ int, chunk []byte) error {
		sum.add(chunk)
		return nil
	})
	if err != nil {
		return nil, err
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	proof, err := d.inspect(name, f)
	if err != nil {
		return nil, &badCopyError{err}
	}
	if now, err := stat(f); err != nil || now != id {
		return nil, errChanging // verifyOrAdopt also sees the change and retries
	}
	r := sum.record(name, proof)
	// Sync the file first, because another program may have written it without syncing.
	err = errors.Join(sysfile.Sync(f), sysfile.SyncDir(filepath.Dir(f.Name())))
	if err == nil {
		err = d.index.put(bucketObjects, name, r.encode())
	}
	if err == nil && d.hasKeepFile(versionOf(name)) {
		err = d.restoreKeep(ctx, versionOf(name))
	}
	if err != nil {
		// The content is valid, so serve it even if it cannot be indexed.
		d.logger.WarnContext(ctx, "failed to index object", "key", name, "err", err)
	}
	return r, nil
}

// quarantineObject moves a corrupt file to the quarantine, records a Loss if it was indexed, and
// returns a *CorruptError. The name must be locked, so that no commit replaces the file first.
func (d *Disk) quarantineObject(ctx context.Context, name, path string, cause error) error {
	d.checked.Remove(name)
	d.logger.ErrorContext(ctx, "quarantined corrupt object", "key", name, "err", cause)
	writes := deleteWrites(name, []string{bucketObjects, bucketChecks, bucketAudits, bucketArchived})
	if r, err := d.record(name); err == nil {
		writes = append(writes, lossWrite(r))
		defer d.lossFound.Notify()
	}
	err := d.quarantine.add(path, name, sysfile.Rename)
	if err == nil {
		err = d.index.submit(writes...)
	}
	if err != nil {
		// The file is still not served, because every Open verifies it again.
		d.logger.ErrorContext(ctx, "failed to quarantine corrupt object", "key", name, "err", err)
	}
	return &CorruptError{Name: name, Err: cause}
}

// Walk implements Store.
func (d *Disk) Walk(ctx context.Context, prefix string, visit func(Entry) bool) error {
	for page, err := range scan(ctx, d.index, bucketObjects, prefix, valueOnly(decodeEntry)) {
		if err != nil {
			return fmt.Errorf("reading the index: %w", err)
		}
		for _, e := range page {
			if !visit(e) {
				return nil
			}
		}
	}
	return nil
}

// Stat implements Store. It checks only that the file's size matches the entry.
func (d *Disk) Stat(name string) (Entry, error) {
	path, err := d.path("stat", name)
	if err != nil {
		return Entry{}, err
	}
	if err := d.Dead(); err != nil {
		return Entry{}, err
	}
	info, err := os.Stat(path)
	irregular := err == nil && !info.Mode().IsRegular()
	if d.purged(name) || isMissing(err) || irregular {
		return Entry{}, notExist(name)
	}
	if err != nil {
		return Entry{}, err
	}
	r, err := d.record(name)
	if err != nil {
		return Entry{}, fmt.Errorf("reading the entry of %s: %w", name, err)
	}
	if r.Size != info.Size() {
		return Entry{}, notExist(name)
	}
	return r.Entry, nil
}
