package store

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/sysfile"
	"github.com/ringmod/ringmod/internal/table/codec"
)

// Stale is an object and when it was last compared with its entry in full: by Check, or
// as it was stored.
type Stale struct {
	Entry
	Checked time.Time
}

// Backlog is what waits to be checked.
type Backlog struct {
	Oldest         []Stale // those that were checked longest ago, that one first
	Objects, Bytes int64   // of all that wait
}

// Unchecked returns what was not checked since before, at most most objects of it by
// name. It reads the whole index, in pages.
func (d *Disk) Unchecked(ctx context.Context, before time.Time, limit int) (Backlog, error) {
	return d.backlog(ctx, bucketChecks, before, limit, func(string) bool { return true })
}

// backlog returns what is wanted of that and was not in a bucket of times since before.
func (d *Disk) backlog(ctx context.Context, bucket string, before time.Time, limit int, match func(name string) bool) (Backlog, error) {
	var b Backlog
	trim := func() {
		slices.SortStableFunc(b.Oldest, func(a, b Stale) int { return a.Checked.Compare(b.Checked) })
		b.Oldest = b.Oldest[:min(limit, len(b.Oldest))]
	}
	read := func(s *snapshot, name string, payload []byte) (Stale, error) {
		e, err := decodeEntry(name, payload)
		s.all(bucket)
		at := codec.Decoder{Rest: s.get(bucket, name)}
		if t := time.Unix(at.Varint(), 0); !at.Bad && t.After(e.Stored) {
			return Stale{e, t}, err
		}
		return Stale{e, e.Stored}, err
	}
	for page, err := range scan(ctx, d.index, bucketObjects, "", read) {
		if err != nil {
			return Backlog{}, fmt.Errorf("reading the timestamps of %s: %w", bucket, err)
		}
		for _, s := range page {
			if s.Checked.Before(before) && match(s.Name) {
				b.Objects, b.Bytes = b.Objects+1, b.Bytes+s.Size
				b.Oldest = append(b.Oldest, s)
			}
		}
		if len(b.Oldest) > limit+scanPage {
			trim()
		}
	}
	trim()
	return b, nil
}

// Checked keeps that Check has found these objects good at a time. A disk that takes
// nothing forgets it.
func (d *Disk) Checked(at time.Time, names ...string) error {
	return d.saveTimes(bucketChecks, at, names)
}

func (d *Disk) saveTimes(bucket string, at time.Time, names []string) error {
	if d.ReadOnly() != nil {
		return nil //nolint:nilerr // as said above
	}
	value := binary.AppendVarint(nil, at.Unix())
	writes := make([]*indexWrite, len(names))
	for i, name := range names {
		writes[i] = &indexWrite{bucket: bucket, name: name, value: seal(bucket, name, bytes.Clone(value))}
	}
	return d.checkWriteError(d.index.submit(writes...))
}

// Check reads an object and compares all of it with its entry: size, the CRC-32C of
// each chunk, SHA-256. After each chunk it calls pace with the bytes and how long they took; an
// error of pace ends it. The object can be read, replaced and evicted meanwhile.
//
// A bad copy is looked at a second time, with its name locked, and set aside: a
// *CorruptError. What is not there is fs.ErrNotExist, and its entry is dropped; neither says
// anything about when Check ran.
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

// compare returns a *badCopyError for a file that is not what its entry says.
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
	defer f.Close() //nolint:errcheck // only read
	readOnce(f)
	sum, start := sha256.New(), time.Now()
	err = d.buffers.check(ctx, f, r, func(chunk []byte) error {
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

// SetAside puts the copy of an object into the quarantine whose bytes are those of its
// entry, and whose entry has proven wrong. Nothing is remembered of it. An absent one is
// no error.
func (d *Disk) SetAside(ctx context.Context, name string, cause error) error {
	path, release, err := d.lockPath(ctx, "check", name)
	if err != nil {
		return err
	}
	defer release()
	if _, err := os.Lstat(path); isMissing(err) {
		return nil
	}
	_ = d.quarantineObject(ctx, name, path, cause) // a *CorruptError always
	return d.Forget(name)
}
