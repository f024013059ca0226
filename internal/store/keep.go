package store

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

// KeepMark protects all files of a version from eviction, because no source may have them. The zero value is no mark.
// Replicas pass marks on, but each ends its own; see Disk.Release.
type KeepMark struct {
	Since    int64 // when the version was marked, in Unix nanoseconds by the clock of the first node
	Imported bool  // if false, an audit has found the version deleted or changed
}

// IsZero reports whether m is no mark.
func (m KeepMark) IsZero() bool { return m == KeepMark{} }

// Covers reports whether other adds nothing to m.
func (m KeepMark) Covers(other KeepMark) bool { return m.merge(other) == m }

func (m KeepMark) merge(other KeepMark) KeepMark {
	return KeepMark{Since: max(m.Since, other.Since), Imported: m.Imported || other.Imported}
}

// Kept describes a version with a mark.
type Kept struct {
	Mark  KeepMark // zero if the version is not kept
	Files []Entry  // in the order .info, .mod, .zip

	version string
}

// firstRecheck is the time from a mark to its first recheck, in which the version's other files arrive.
const firstRecheck = 10 * time.Second

// Keep durably marks the version of a module file, unless this node has already released it after that mark.
// It reports whether the file is stored. The mark also applies to files that are stored later.
func (d *Disk) Keep(ctx context.Context, name string, mark KeepMark) (stored bool, err error) {
	if versionOf(name) == name || mark.IsZero() {
		return false, fmt.Errorf("keeping %s: %w", name, os.ErrInvalid)
	}
	if d.purged(name) {
		return false, ErrPurged
	}
	if err := d.keep(ctx, versionOf(name), func(keepRow) KeepMark { return mark }); err != nil {
		return false, fmt.Errorf("keeping %s: %w", name, d.checkWriteError(err))
	}
	release, err := d.names.Lock(ctx, name) // wait for an eviction that has missed the mark
	if err != nil {
		return false, err
	}
	defer release()
	_, err = d.Stat(name)
	return err == nil, nil
}

// keep merges the mark that markFor returns into a version's row. It tries even on a full disk, which is when marks matter.
func (d *Disk) keep(ctx context.Context, version string, markFor func(keepRow) KeepMark) error {
	release, err := d.keepLocks.Lock(ctx, version)
	if err != nil {
		return err
	}
	defer release()
	row, files, err := d.readKeep(version)
	if err != nil {
		return err
	}
	mark := markFor(row)
	isSettled := row.state == kept || (row.state == released && row.accountsFor(fileSetOfEntries(files)))
	if isSettled && row.mark.Covers(mark) {
		return nil
	}
	if err := d.createKeepFile(version); err != nil {
		return err
	}
	defer d.keepAdded.Notify()
	return d.index.submit(keepRow{mark: row.mark.merge(mark), state: kept}.write(version), recheckWrite(version, time.Now().Add(firstRecheck)))
}

// restoreKeep marks a version that has a keep file, if the index has lost its mark. It assumes an import, which is kept longer.
func (d *Disk) restoreKeep(ctx context.Context, version string) error {
	return d.keep(ctx, version, func(row keepRow) KeepMark {
		if row.state == kept {
			return row.mark
		}
		return KeepMark{Since: max(time.Now().UnixNano(), row.mark.Since+1), Imported: true}
	})
}

func (d *Disk) readKeep(version string) (row keepRow, files []Entry, err error) {
	if err := d.Dead(); err != nil {
		return row, nil, err
	}
	err = d.index.view(func(s *snapshot) error {
		row, files = s.keepRow(version), s.filesOf(version)
		return nil
	})
	return row, files, err
}

// Kept returns the mark and the files of a module file's version.
func (d *Disk) Kept(name string) (Kept, error) {
	row, files, err := d.readKeep(versionOf(name))
	return Kept{Mark: row.active(), Files: files, version: versionOf(name)}, err
}

// KeepMark returns the mark of an object's version. It is zero if the index cannot be read.
func (d *Disk) KeepMark(name string) (mark KeepMark) {
	_ = d.index.view(func(s *snapshot) error {
		mark = s.keepRow(versionOf(name)).active()
		return nil
	})
	return mark
}

// Release ends a mark because a source serves the files in k. It does nothing if the version has a newer mark or more files.
func (d *Disk) Release(ctx context.Context, k Kept) error { return d.endKeep(ctx, k, released) }

// HandOver is like Release for a node that is not a replica of the version, once all replicas keep the files in k.
// The version is then evicted first.
func (d *Disk) HandOver(ctx context.Context, k Kept) error { return d.endKeep(ctx, k, handedOver) }

func (d *Disk) endKeep(ctx context.Context, k Kept, state keepState) error {
	release, err := d.keepLocks.Lock(ctx, k.version)
	if err != nil {
		return err
	}
	defer release()
	row, files, err := d.readKeep(k.version)
	ended := keepRow{mark: k.Mark, state: state, files: fileSetOfEntries(k.Files)}
	if err != nil || row.active() != k.Mark || !ended.accountsFor(fileSetOfEntries(files)) {
		return err
	}
	write := ended.write(k.version)
	if len(files) == 0 {
		write.value = nil
	}
	if err := d.index.submit(write); err != nil {
		return d.checkWriteError(err)
	}
	d.removeKeepFile(k.version)
	d.budget.reconsider()
	return nil
}

// KeepAdded returns a channel that receives a value after a version has got a new mark. It is for one reader.
func (d *Disk) KeepAdded() <-chan struct{} { return d.keepAdded }

// Recheck says when to check whether a kept version can be released.
type Recheck struct {
	Name string // of one of its files, which need not be stored
	Due  time.Time
}

// Rechecks returns up to limit rechecks in name order. next is where to continue, or "" at the end.
func (d *Disk) Rechecks(from string, limit int) (all []Recheck, next string, err error) {
	return readPage(d.index, bucketRechecks, "", from, limit, valueOnly(func(version string, payload []byte) (Recheck, error) {
		due := table.Decoder{Rest: payload}
		return Recheck{Name: version + versionSuffixes[0], Due: due.Time()}, nil // a corrupt row is due
	}))
}

// Reschedule sets the time of a recheck. The zero time cancels it until the version gets a new mark.
func (d *Disk) Reschedule(r Recheck) error {
	return d.checkWriteError(d.index.submit(recheckWrite(versionOf(r.Name), r.Due)))
}

func recheckWrite(version string, due time.Time) *indexWrite {
	return writeOf(table.Change{Table: bucketRechecks, Key: version, Value: table.AppendTime(nil, due), Delete: due.IsZero()})
}

// keepFile returns the path of the empty file that lets a version's mark outlast the index. The file
// is not synced, because the mark is lost only if the index is too.
func (d *Disk) keepFile(version string) string {
	sum := sha256.Sum256([]byte(version))
	return filepath.Join(d.dir, "kept", hex.EncodeToString(sum[:16]))
}

// hasKeepFile is true if that cannot be determined.
func (d *Disk) hasKeepFile(version string) bool {
	_, err := os.Lstat(d.keepFile(version))
	return !isMissing(err)
}

func (d *Disk) createKeepFile(version string) error {
	path := d.keepFile(version)
	if err := os.MkdirAll(filepath.Dir(path), dirMode); err != nil {
		return err
	}
	return os.WriteFile(path, nil, fileMode)
}

func (d *Disk) removeKeepFile(version string) {
	sysfile.Remove(d.keepFile(version)) //nolint:errcheck // a leftover makes eviction restore the mark
}

// removeKeepFiles deletes the keep files of the versions that have lost their last file with the named objects.
func (d *Disk) removeKeepFiles(names []string) {
	for _, version := range slices.Compact(sliceutil.Map(names, versionOf)) {
		if !d.hasKeepFile(version) {
			continue
		}
		release := d.keepLocks.LockUninterrupted(version)
		if row, files, err := d.readKeep(version); err == nil && row.state != kept && len(files) == 0 {
			d.removeKeepFile(version)
		}
		release()
	}
}
