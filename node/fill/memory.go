package fill

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io/fs"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/crcfile"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/fault"
)

const (
	// DefaultSpool is the default total memory, in bytes, for zips that cannot be written to disk.
	// It also limits the size of one such zip.
	DefaultSpool = 256 << 20
	spoolStep    = 4 << 20          // reservation increment for a zip of unknown length
	memoryWait   = 30 * time.Second // limited, because zips of unknown length can wait for each other
)

type memoryBudget struct {
	limit    int64
	budget   *semaphore.Weighted
	unstored unstoredZips
}

func newMemoryBudget(limit int64) *memoryBudget {
	return &memoryBudget{limit: limit, budget: semaphore.NewWeighted(limit), unstored: unstoredZips{zips: map[string]*flight{}}}
}

// acquire reserves size bytes. If too few are free, it drops the zips in m.unstored and waits.
func (m *memoryBudget) acquire(ctx context.Context, size int64) error {
	if m.budget.TryAcquire(size) {
		return nil
	}
	m.unstored.dropAll()
	return m.budget.Acquire(ctx, size)
}

// memoryZip is a store.Pending that buffers a zip in memory when it cannot be written to disk. The
// fill, which is the only writer, holds a reference until Commit or Abort, and each open reader
// holds another. The buffer is an operating system file, because zips are verified by file name.
type memoryZip struct {
	ctx      context.Context //nolint:containedctx // the fill's context
	memory   *memoryBudget
	file     *os.File
	remove   func()
	sum      hash.Hash
	chunks   crcfile.Growing
	reserved int64
	size     atomic.Int64
	aborted  sync.Once

	mu   sync.Mutex
	refs int // number of open readers, plus one for the fill; the memory is freed at 0
}

// newMemoryZip returns a memoryZip with size bytes reserved (none if size is -1). It may wait for memory.
func newMemoryZip(ctx context.Context, m *memoryBudget, size int64) (*memoryZip, error) {
	file, remove, err := memoryFile()
	if err != nil {
		return nil, err
	}
	s := &memoryZip{ctx: ctx, memory: m, file: file, remove: remove, sum: sha256.New(), refs: 1}
	if err := s.Reserve(size); err != nil { //nolint:contextcheck // the memoryZip stores ctx
		s.Abort()
		return nil, err
	}
	return s, nil
}

// memoryFile returns a file that is backed by memory. If that fails, it returns a temporary file.
func memoryFile() (f *os.File, remove func(), err error) {
	if f, err = sysfile.CreateMemory("ringmod-spool"); err == nil {
		return f, func() {}, nil
	}
	f, err = sysfile.CreateTemp("", "ringmod-spool-*.zip")
	if err != nil {
		return nil, nil, sysfile.TempDirError(err)
	}
	return f, func() { sysfile.Remove(f.Name()) }, nil //nolint:errcheck // a leftover temporary file is harmless
}

var errSpoolTooLarge = errors.New("too large to buffer in memory while the disk is unwritable")

// memoryError returns the error for a zip that can be written neither to disk nor to memory.
func memoryError(t target.Target, err error) error {
	if !errors.Is(err, errSpoolTooLarge) {
		return fault.Disk(err)
	}
	return &cacheapi.Error{
		Reason: cacheapi.Busy, Text: "the cache cannot write to its disk, and " + t.Describe() + " is too large to serve from memory",
		RetryAfter: fault.DiskRetry, Err: fmt.Errorf("%w: %w", fault.ErrDisk, err),
	}
}

// Reserve implements store.Pending.
func (s *memoryZip) Reserve(size int64) error {
	if size <= s.reserved {
		return nil
	}
	if size > s.memory.limit {
		return errSpoolTooLarge
	}
	ctx, cancel := context.WithTimeout(s.ctx, memoryWait)
	defer cancel()
	if err := s.memory.acquire(ctx, size-s.reserved); err != nil {
		return fmt.Errorf("waiting for memory: %w", err)
	}
	s.reserved = size
	return nil
}

func (s *memoryZip) Write(b []byte) (int, error) {
	if size := s.size.Load() + int64(len(b)); size > s.reserved {
		if err := s.Reserve(min(size+spoolStep, max(size, s.memory.limit))); err != nil {
			return 0, err
		}
	}
	n, err := s.file.Write(b)
	s.sum.Write(b[:n])
	s.chunks.Add(b[:n])
	s.size.Add(int64(n))
	return n, err
}

// Open implements store.Pending.
func (s *memoryZip) Open() (store.File, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.refs == 0 {
		return nil, fs.ErrClosed
	}
	file, err := sysfile.Open(s.file.Name())
	if err != nil {
		return nil, err
	}
	s.refs++
	corrupt := func(error) { s.memory.unstored.dropAll() } // so that the next request fetches the zip again
	return &memoryReader{Reader: crcfile.NewReader(file, &s.chunks, corrupt), file: file, release: sync.OnceFunc(s.release)}, nil
}

// Commit implements store.Pending. It stores nothing; the content lasts until its readers close.
func (s *memoryZip) Commit(p store.Proof) (store.Entry, error) {
	defer s.Abort()
	entry := store.Entry{Size: s.size.Load(), Proof: p}
	s.sum.Sum(entry.SHA256[:0])
	return entry, nil
}

// Abort implements store.Pending. Open readers remain valid.
func (s *memoryZip) Abort() { s.aborted.Do(s.release) }

func (s *memoryZip) release() {
	s.mu.Lock()
	s.refs--
	last := s.refs == 0
	s.mu.Unlock()
	if last {
		s.file.Close() //nolint:errcheck // the content is being discarded
		s.remove()
		s.memory.budget.Release(s.reserved)
	}
}

type memoryReader struct {
	*crcfile.Reader

	file    *os.File
	release func()
}

// Name and Stat let the zip verifier read the file directly, without making a copy.
func (f *memoryReader) Name() string               { return f.file.Name() }
func (f *memoryReader) Stat() (fs.FileInfo, error) { return f.file.Stat() }

// Close closes the file, and frees the memoryZip's memory if this was the last reference.
func (f *memoryReader) Close() error {
	defer f.release()
	defer f.Release()
	return f.file.Close()
}
