package store

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

// Stale is an object that is due for a scrub (Check) or an audit (comparison with upstream).
// Checked is when it was last scrubbed or audited or, if it never was, when it was stored.
type Stale struct {
	Entry
	Checked time.Time
}

// Backlog describes the objects that are due for a check.
type Backlog struct {
	Oldest         []Stale // the most overdue objects, oldest first
	Objects, Bytes int64   // totals for all due objects, not only those in Oldest
}

// Unchecked returns the objects that were last checked (or stored, if never checked) before the
// given time. It lists up to limit of them, oldest first. It scans the whole index, and reports
// its progress as WithProgress describes.
func (d *Disk) Unchecked(ctx context.Context, before time.Time, limit int) (Backlog, error) {
	var b Backlog
	trim := func() {
		slices.SortStableFunc(b.Oldest, func(a, b Stale) int { return a.Checked.Compare(b.Checked) })
		b.Oldest = b.Oldest[:min(limit, len(b.Oldest))]
	}
	for page, err := range scan(ctx, d.index, bucketObjects, "", readStale(bucketChecks)) {
		if err != nil {
			return Backlog{}, fmt.Errorf("reading the times of the last checks: %w", err)
		}
		for _, s := range page {
			if s.Checked.Before(before) {
				b.Objects, b.Bytes = b.Objects+1, b.Bytes+s.Size
				b.Oldest = append(b.Oldest, s)
			}
		}
		if len(b.Oldest) > limit+max(scanPage, limit/2) {
			trim()
		}
		Progress(ctx)()
	}
	trim()
	return b, nil
}

// readStale decodes an entry with its time in bucket, which is in seconds since 1970 (varint).
func readStale(bucket string) rowDecoder[Stale] {
	return func(s *snapshot, name string, payload []byte) (Stale, error) {
		e, err := decodeEntry(name, payload)
		if seconds, n := binary.Varint(s.get(bucket, name)); n > 0 && time.Unix(seconds, 0).After(e.Stored) {
			return Stale{e, time.Unix(seconds, 0)}, err
		}
		return Stale{e, e.Stored}, err
	}
}

// CheckTimes reads up to limit entries with a prefix, starting at from, with the times of their last check of a kind.
func (d *Disk) CheckTimes(kind CheckKind, prefix, from string, limit int) (page []Stale, next string, err error) {
	return readPage(d.index, bucketObjects, prefix, max(prefix, from), limit, readStale(string(kind)))
}

// Checked records when the named objects passed Check. It does nothing on a read-only disk.
func (d *Disk) Checked(at time.Time, names ...string) error {
	return d.saveTimes(bucketChecks, at, names)
}

func (d *Disk) saveTimes(bucket string, at time.Time, names []string) error {
	if d.ReadOnly() != nil {
		return nil //nolint:nilerr // a read-only disk drops the timestamps
	}
	writes := make([]*indexWrite, len(names))
	for i, name := range names {
		writes[i] = &indexWrite{bucket: bucket, name: name, value: seal(bucket, name, binary.AppendVarint(nil, at.Unix()))}
	}
	return d.checkWriteError(d.index.submit(writes...))
}

// Check reads a whole object and compares it with its index entry: size, CRC-32C of each chunk, and
// SHA-256. After each chunk, it calls pace with the chunk's size and read time; an error from pace
// stops the check. The object can be read, replaced and evicted concurrently.
//
// After a mismatch, Check locks the name and reads the object again. If it is still corrupt, Check
// quarantines it and returns a *CorruptError. If the file is missing, Check drops its entry and
// returns fs.ErrNotExist. Check does not record the check time; see Checked.
func (d *Disk) Check(ctx context.Context, name string, pace func(n int, took time.Duration) error) error {
	path, err := d.path("check", name)
	if err != nil {
		return err
	}
	if err := d.Dead(); err != nil {
		return err
	}
	err = d.verifyFile(ctx, name, path, pace)
	if errors.Is(err, fs.ErrNotExist) {
		return errors.Join(err, d.dropMissing(ctx, name))
	}
	if _, bad := errors.AsType[*badCopyError](err); !bad {
		return err
	}
	release, err := d.names.Lock(ctx, name)
	if err != nil {
		return err
	}
	defer release()
	err = d.verifyFile(ctx, name, path, func(int, time.Duration) error { return nil })
	return d.handleVerifyError(ctx, name, path, err)
}

// verifyFile returns a *badCopyError if the file does not match its index entry.
func (d *Disk) verifyFile(ctx context.Context, name, path string, pace func(int, time.Duration) error) error {
	r, err := d.record(name)
	if err != nil {
		return err
	}
	f, err := sysfile.Open(path)
	if isMissing(err) {
		return notExist(name)
	}
	if err != nil {
		return d.checkReadError(err)
	}
	defer f.Close() //nolint:errcheck // read-only file
	readOnce(f)
	sum, start := sha256.New(), time.Now()
	err = checkChunks(ctx, f, r, func(chunk []byte) error {
		sum.Write(chunk)
		err := pace(len(chunk), time.Since(start))
		start = time.Now()
		return err
	})
	if err == nil && [32]byte(sum.Sum(nil)) != r.SHA256 {
		err = &badCopyError{fmt.Errorf("SHA-256: %w", errSum)}
	}
	return err
}

// SetAside quarantines an object that is intact but wrong, for example one that the checksum
// database contradicts. No Loss is kept, so different content can replace the object. SetAside does
// nothing if the object does not exist.
func (d *Disk) SetAside(ctx context.Context, name string, cause error) error {
	path, release, err := d.lockPath(ctx, "check", name)
	if err != nil {
		return err
	}
	defer release()
	if _, err := os.Lstat(path); isMissing(err) {
		return nil
	}
	_ = d.quarantineObject(ctx, name, path, cause) // always returns a *CorruptError
	return d.Forget(name)
}
