package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"

	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/work/task"
)

// The store's own buckets. keyComplete is set in bucketState once a rebuild has finished. Its value
// is the table.Damage that the rebuild has repaired.
const (
	bucketObjects   = table.Objects
	bucketDocuments = "documents"
	bucketUses      = "uses"
	bucketKeys      = "keys"
	bucketChecks    = "checks"    // when objects were last scrubbed
	bucketLost      = "lost"      // objects that were quarantined and await repair
	bucketAudits    = "audits"    // when objects were last compared with upstream
	bucketArchived  = "archived"  // objects that are in the archive
	bucketKeeps     = "keeps"     // see keepRow
	bucketKeepSums  = "keep-sums" // Sum.Kept by partition
	bucketRechecks  = "rechecks"  // when to check whether a kept version can be released
	bucketState     = "state"
	keyComplete     = "complete"
)

// ownBuckets exist in every intact index. Any other bucket is a table, created when first written.
var ownBuckets = []string{
	bucketObjects, bucketDocuments, bucketUses, bucketKeys, bucketChecks, bucketLost, bucketAudits, bucketArchived,
	bucketKeeps, bucketKeepSums, bucketRechecks, bucketState,
}

// index stores sealed values by bucket and name in one bbolt file. A corrupt file is renamed and
// replaced by an empty one, which loses all of its contents.
//
// A single writer goroutine combines the writes that queue up during one transaction into the next.
// bbolt's Batch is not used, because it commits on its own goroutine, where a panic caused by a
// corrupt page would crash the process.
type index struct {
	path      string
	partition Place
	logger    *slog.Logger
	damage    *damageLog
	stamp     stamp

	writes  chan *indexBatch
	stop    chan struct{}
	stopped chan struct{} // closed when writeLoop has exited

	mu     sync.RWMutex
	file   *indexFile // nil if the file could not be reopened
	closed bool
}

type indexWrite struct {
	bucket, name string
	value        []byte // as returned by seal; nil deletes the key
	keyOnly      bool   // leave the object's entry unchanged and only rewrite its row in bucketKeys
	ifCorrupt    bool   // leave an intact row unchanged
}

type indexBatch struct {
	writes []*indexWrite
	done   []chan<- error
}

// maxBatch is the number of writes at which a transaction stops accepting more.
const maxBatch = 512

// openIndex opens or creates the index at path, replacing it if it is corrupt.
func openIndex(path string, partition Place, logger *slog.Logger, damage *damageLog) (*index, error) {
	ix := &index{
		path: path, partition: partition, logger: logger, damage: damage,
		writes: make(chan *indexBatch), stop: make(chan struct{}), stopped: make(chan struct{}),
	}
	if err := ix.openLocked(); err != nil {
		return nil, err
	}
	ix.checkStamp()
	go task.Run(context.Background(), "index-writer", func(context.Context) { ix.writeLoop() })
	return ix, nil
}

// checkStamp opens the stamp, and records damage if the index is behind the other files.
func (ix *index) checkStamp() {
	dir := filepath.Dir(ix.path)
	stamp, transaction, copiedInUse := openStamp(dir)
	switch ix.stamp = stamp; {
	case ix.file.created && ix.damage.of(allBuckets) != 0: // it has just been replaced
	case transaction > ix.file.lastID, ix.file.created && hasObjects(dir):
		ix.damage.add(allBuckets, errOutdated)
	case copiedInUse:
		ix.damage.add(bucketObjects, errCopiedInUse)
	}
}

// close waits for running transactions. Later reads and writes return fs.ErrClosed.
func (ix *index) close() error {
	close(ix.stop)
	<-ix.stopped
	ix.mu.Lock()
	defer ix.mu.Unlock()
	ix.closed = true
	if ix.file == nil {
		return nil
	}
	return guard(ix.file.bolt.Close)
}

// readOne reads and decodes one value. It returns fs.ErrNotExist if that is missing or corrupt.
func readOne[T any](ix *index, bucket, name string, decode func(name string, payload []byte) (T, error)) (value T, err error) {
	err = ix.view(func(s *snapshot) (err error) {
		payload := s.get(bucket, name)
		if payload != nil {
			value, err = decode(name, payload)
		}
		if payload == nil || err != nil {
			return fs.ErrNotExist
		}
		return nil
	})
	return value, err
}

// put appends a checksum to payload and stores it durably.
func (ix *index) put(bucket, name string, payload []byte) error {
	return ix.submit(&indexWrite{bucket: bucket, name: name, value: seal(bucket, name, payload)})
}

// remove durably deletes an object's records from the given buckets.
func (ix *index) remove(name string, buckets ...string) error {
	return ix.submit(deleteWrites(name, buckets)...)
}

func deleteWrites(name string, buckets []string) (writes []*indexWrite) {
	for _, bucket := range buckets {
		w := &indexWrite{bucket: bucket, name: name}
		if bucket == bucketUses {
			w.name = versionOf(name)
		}
		writes = append(writes, w)
	}
	return writes
}

// submit applies writes durably, in chunks of maxBatch. It is not atomic across chunks.
func (ix *index) submit(writes ...*indexWrite) error {
	for chunk := range slices.Chunk(writes, maxBatch) {
		if err := ix.transact(chunk); err != nil {
			return err
		}
	}
	return nil
}

// transact applies writes durably in one transaction, which other writers may share.
func (ix *index) transact(writes []*indexWrite) error {
	done := make(chan error, 1)
	select {
	case ix.writes <- &indexBatch{writes, []chan<- error{done}}:
		return <-done
	case <-ix.stop:
		return fs.ErrClosed
	}
}

// view runs fn in a read transaction. If the file proves corrupt, fn runs again on its replacement.
func (ix *index) view(fn func(*snapshot) error) error {
	return ix.withFile(func(f *indexFile) error { return f.view(fn) })
}

// withFile calls fn with the index file, converting panics to errors (see guard). If the file
// proves corrupt or has just been replaced, it retries with the new file, for up to three attempts.
func (ix *index) withFile(fn func(*indexFile) error) error {
	var err error
	for range 3 {
		var f *indexFile
		if f, err = ix.current(); err != nil {
			return err
		}
		err = guard(func() error { return fn(f) })
		switch {
		case isBroken(err):
			ix.replace(f, err)
		case errors.Is(err, bolterrors.ErrDatabaseNotOpen): // replaced or closed concurrently
		default:
			return err
		}
	}
	return err
}

func (ix *index) current() (*indexFile, error) {
	ix.mu.RLock()
	f, closed := ix.file, ix.closed
	ix.mu.RUnlock()
	if f != nil && !closed {
		return f, nil
	}
	ix.mu.Lock()
	defer ix.mu.Unlock()
	if ix.closed {
		return nil, fs.ErrClosed
	}
	if ix.file == nil {
		if err := ix.openLocked(); err != nil {
			return nil, err
		}
	}
	return ix.file, nil
}

func (ix *index) openLocked() (err error) {
	ix.file, err = openIndexFile(ix.path, ix.partition, ix.damage)
	if isBroken(err) {
		if err = ix.renameCorrupt(err); err == nil {
			ix.file, err = openIndexFile(ix.path, ix.partition, ix.damage)
		}
	}
	return err
}

// replace swaps the corrupt file f for an empty one, unless another goroutine already has.
func (ix *index) replace(f *indexFile, cause error) {
	ix.mu.Lock()
	defer ix.mu.Unlock()
	if ix.file != f || ix.closed {
		return
	}
	ix.file = nil
	// Close the file in the background, because bbolt's Close waits for readers of the mapped
	// memory, and blocks forever if a panic inside bbolt left a lock held.
	go guard(f.bolt.Close) //nolint:errcheck // the file is no longer used
	err := ix.renameCorrupt(cause)
	if err == nil {
		err = ix.openLocked()
	}
	if err != nil {
		ix.logger.Error("failed to replace corrupt index", "path", ix.path, "err", err)
	}
}

func (ix *index) renameCorrupt(cause error) error {
	aside := ix.path + ".broken"
	ix.logger.Error("index is corrupt, rebuilding it", "path", ix.path, "aside", aside, "err", cause)
	ix.damage.add(allBuckets, cause)
	if err := sysfile.Rename(ix.path, aside); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("renaming the corrupt index: %w", err)
	}
	return nil
}

func (ix *index) writeLoop() {
	defer close(ix.stopped)
	defer ix.stamp.file.Close() //nolint:errcheck // see stamp
	var last uint64
	for {
		select {
		case <-ix.stop:
			if last != 0 { // otherwise, the next start may have to find the damage again
				stamp{file: ix.stamp.file}.write(last)
			}
			return
		case batch := <-ix.writes:
			ix.gather(batch)
			err := ix.withFile(func(f *indexFile) error {
				err := f.apply(batch.writes)
				if err == nil {
					last = f.lastID
					ix.stamp.write(last)
				}
				return err
			})
			for _, done := range batch.done {
				done <- err
			}
		}
	}
}

func (ix *index) gather(batch *indexBatch) {
	for len(batch.writes) < maxBatch {
		select {
		case more := <-ix.writes:
			batch.writes, batch.done = append(batch.writes, more.writes...), append(batch.done, more.done...)
		default:
			return
		}
	}
}

func isBroken(err error) bool {
	_, ok := errors.AsType[*brokenError](err)
	return ok
}
