package store

import (
	"bytes"
	"errors"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

type indexFile struct {
	bolt       *bolt.DB
	file       *os.File              // opened and closed by bolt
	total      atomic.Pointer[total] // number and size of the objects in bucketObjects
	partitions partitionSums
	damage     *damageLog
	created    bool         // the file was empty when it was opened
	lastID     uint64       // of the last transaction; used only by the writer
	size       atomic.Int64 // allocated size of the file in bytes
	rowsRead   atomic.Int64 // see table.Stats
	pagesRead  atomic.Int64 // by validation; tests use it as the cost of an operation
}

// lockTimeout is how long to wait for another process to release the index.
const lockTimeout = time.Second

func openIndexFile(path string, partition Place, damage *damageLog) (*indexFile, error) {
	f := &indexFile{partitions: partitionSums{partition: partition}, damage: damage}
	options := &bolt.Options{
		Timeout: lockTimeout, FreelistType: bolt.FreelistMapType, NoStatistics: true,
		OpenFile: func(path string, flag int, mode os.FileMode) (_ *os.File, err error) {
			f.file, err = sysfile.OpenFile(path, flag, mode)
			return f.file, err
		},
	}
	err := guard(func() (err error) {
		f.bolt, err = bolt.Open(path, fileMode, options)
		if err != nil {
			return err
		}
		return f.prepare()
	})
	if err == nil {
		f.updateSize()
		return f, nil
	}
	if f.bolt != nil {
		go guard(f.bolt.Close) //nolint:errcheck // the file is not used
	} else if f.file != nil {
		f.file.Close() // release the file lock, even after a panic in bolt.Open
	}
	return nil, indexError(err)
}

// indexError classifies a failure to open the index. Lock timeouts and system errors other than EIO
// are returned unchanged. Any other error counts as corruption.
func indexError(err error) error {
	errno, ok := errors.AsType[syscall.Errno](err)
	isSystemError := ok && errno != syscall.EIO
	if isBroken(err) || errors.Is(err, bolterrors.ErrTimeout) || isSystemError {
		return err
	}
	return &brokenError{err}
}

// prepare creates missing buckets and loads the totals and the damage.
func (f *indexFile) prepare() error {
	complete := true
	err := f.bolt.View(func(tx *bolt.Tx) error {
		f.lastID, f.created = uint64(tx.ID()), tx.Bucket([]byte(bucketObjects)) == nil
		f.damage.load(f.snapshot(tx))
		for _, name := range ownBuckets {
			complete = complete && tx.Bucket([]byte(name)) != nil
		}
		if complete = complete && f.loadTotal(f.snapshot(tx)); complete {
			f.loadSums(f.snapshot(tx))
		}
		return nil
	})
	if err != nil || complete {
		return err
	}
	return f.bolt.Update(func(tx *bolt.Tx) error {
		for _, name := range ownBuckets {
			if _, err := tx.CreateBucketIfNotExists([]byte(name)); err != nil {
				return err
			}
		}
		s := f.snapshot(tx)
		f.loadTotal(s)
		return s.saveTotal(*f.total.Load())
	})
}

// updateSize caches the file's size, so that reporting usage never blocks on a hung disk.
func (f *indexFile) updateSize() {
	if info, err := f.file.Stat(); err == nil {
		f.size.Store(allocated(info))
	}
}

func (f *indexFile) view(fn func(*snapshot) error) error {
	return f.bolt.View(func(tx *bolt.Tx) error {
		s := f.snapshot(tx)
		defer s.release()
		return fn(s)
	})
}

// apply performs all writes in one transaction and then reads them back, because a write to a tree
// with a corrupt page can succeed but leave the value unreachable.
func (f *indexFile) apply(batch []*indexWrite) error {
	if !f.partitions.counted.Load() {
		f.partitions.countMu.Lock()
		defer f.partitions.countMu.Unlock()
	}
	last := make(map[rowID]*indexWrite, len(batch))
	entries := entryChanges{total: *f.total.Load()}
	savesSums := f.savesSums()
	repairs, repaired := f.damage.unsaved()
	batch = append(repairs, batch...)
	var id int
	err := f.bolt.Update(func(tx *bolt.Tx) error {
		id = tx.ID()
		if err := createTables(tx, batch...); err != nil {
			return err
		}
		s := f.snapshot(tx)
		defer s.release()
		for _, w := range batch {
			b := s.bucket(w.bucket, w.name)
			if w.ifCorrupt && s.get(w.bucket, w.name) != nil {
				continue
			}
			if w.bucket == bucketObjects {
				if err := entries.add(s, w, b.Get([]byte(w.name))); err != nil {
					return err
				}
			}
			if w.keyOnly {
				continue
			}
			if !w.ifCorrupt && !followsEntries(w.bucket) { // the transaction may write those rows again
				last[rowID{w.bucket, w.name}] = w
			}
			if err := s.updateKeeps(w, func() error { return putOrDelete(b, []byte(w.name), w.value) }); err != nil {
				return err
			}
		}
		return errors.Join(f.saveSums(s, savesSums, entries.deltas), s.saveTotal(entries.total), s.logChanges(entries.names, entries.total.objects))
	})
	if err != nil {
		return err
	}
	repaired()
	f.lastID = uint64(id)
	f.total.Store(new(entries.total))
	f.partitions.apply(entries.deltas)
	f.partitions.saved = savesSums
	f.updateSize()
	return f.view(func(s *snapshot) error {
		for _, w := range last {
			if !bytes.Equal(s.bucket(w.bucket, w.name).Get([]byte(w.name)), w.value) {
				return &brokenError{errTree}
			}
		}
		return nil
	})
}

// entryChanges is the effect of a transaction's writes to bucketObjects.
type entryChanges struct {
	total  total
	deltas []sumDelta
	names  []string // for the log of changes
}

// add accounts for a write that replaces the sealed entry old, and updates the object's key.
func (c *entryChanges) add(s *snapshot, w *indexWrite, old []byte) error {
	value := w.value
	if w.keyOnly {
		value = old
	} else if !w.ifCorrupt && (old != nil || value != nil) { // a corrupt row may have an invalid name
		c.names = append(c.names, w.name)
	}
	delta, err := s.file.partitions.updateKey(s, w.name, old, value)
	c.total, c.deltas = c.total.replace(old, value), append(c.deltas, delta)
	return err
}

// isNewTable reports whether bucket is a table (not one of ownBuckets) that does not exist yet.
func isNewTable(tx *bolt.Tx, bucket string) bool {
	return !slices.Contains(ownBuckets, bucket) && tx.Bucket([]byte(bucket)) == nil
}

func createTables(tx *bolt.Tx, batch ...*indexWrite) error {
	for _, w := range batch {
		if isNewTable(tx, w.bucket) {
			if _, err := tx.CreateBucket([]byte(w.bucket)); err != nil {
				return &brokenError{err} // the name is valid, so the root page is corrupt
			}
		}
	}
	return nil
}

func putOrDelete(b *bolt.Bucket, key, value []byte) error {
	if value == nil {
		return b.Delete(key)
	}
	return b.Put(key, value)
}
