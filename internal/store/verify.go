package store

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"os"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/store/crcfile"
	"github.com/ringmod/ringmod/internal/work/lru"
)

// badCopyError means that a file failed verification or could not be read.
type badCopyError struct{ err error }

func (e *badCopyError) Error() string { return e.err.Error() }
func (e *badCopyError) Unwrap() error { return e.err }

var (
	errChanging = errors.New("file is being modified by another process")
	errSize     = crcfile.ErrSize
	errSum      = crcfile.ErrSum
)

type hasher struct {
	size   int64
	sha256 hash.Hash
	chunks crcfile.Growing
}

func newHasher() *hasher { return &hasher{sha256: sha256.New()} }

func (s *hasher) add(p []byte) {
	s.sha256.Write(p)
	s.chunks.Add(p)
	s.size += int64(len(p))
}

// record returns an index record for the data added so far, with the current time as Stored.
func (s *hasher) record(name string, proof Proof) *record {
	size, sums := s.chunks.Result()
	r := &record{Entry: Entry{Name: name, Size: size, Proof: proof, Stored: time.Now().UTC()}, sums: sums}
	s.sha256.Sum(r.SHA256[:0])
	return r
}

// readChunks calls visit for each chunk of f's first size bytes. Read errors become a *badCopyError.
func readChunks(ctx context.Context, f *os.File, size int64, visit func(i int, chunk []byte) error) error {
	buf := crcfile.Buffer()
	defer crcfile.Recycle(buf)
	progress := Progress(ctx)
	for i := range int(chunks(size)) {
		if err := ctx.Err(); err != nil {
			return context.Cause(ctx)
		}
		off := int64(i) * chunkSize
		chunk := buf[:min(chunkSize, size-off)]
		if _, err := f.ReadAt(chunk, off); err != nil {
			if err == io.EOF {
				err = errSize
			}
			return &badCopyError{fmt.Errorf("reading at %d: %w", off, err)}
		}
		progress()
		if err := visit(i, chunk); err != nil {
			return err
		}
	}
	return nil
}

// checkChunks verifies f's size and chunk checksums against r. If visit is not nil, it gets each chunk.
func checkChunks(ctx context.Context, f *os.File, r *record, visit func(chunk []byte) error) error {
	id, err := stat(f)
	if err == nil && id.size != r.Size {
		err = &badCopyError{fmt.Errorf("%w: %d bytes, want %d", errSize, id.size, r.Size)}
	}
	if err != nil {
		return err
	}
	return readChunks(ctx, f, r.Size, func(i int, chunk []byte) error {
		if crc32.Checksum(chunk, castagnoli()) != r.sums[i] {
			return &badCopyError{fmt.Errorf("chunk %d: %w", i, errSum)}
		}
		if visit == nil {
			return nil
		}
		return visit(chunk)
	})
}

// identity is the file metadata used to detect that a file was modified or replaced.
type identity struct {
	inode   uint64
	size    int64
	changed time.Time // the file's ctime on Linux and macOS; elsewhere, its modification time
}

// ctimeGranularity is the assumed coarsest resolution of file timestamps. A file verified within
// this time of its last change could change again without getting a new ctime.
const ctimeGranularity = 25 * time.Millisecond

// checkedFile is a cached verification: it records when a file was found to match its index entry.
type checkedFile struct {
	*record

	id identity
	at time.Time
}

const (
	checkTTL   = 24 * time.Hour // how long a cached verification is valid
	maxChecked = 1 << 16        // maximum number of cached verifications; each takes about 300 bytes, plus 4 per chunk
)

type checkedFiles struct {
	lru.Cache[string, checkedFile]
}

func newCheckedFiles() checkedFiles {
	return checkedFiles{lru.New[string, checkedFile](maxChecked)}
}

// remember caches the verification c, unless the file changed within ctimeGranularity of c.at,
// which is when the verification started or, for a new file, when it was committed.
func (f checkedFiles) remember(c checkedFile) {
	if c.at.Sub(c.id.changed) < ctimeGranularity {
		f.Remove(c.Name)
	} else {
		f.Add(c.Name, c)
	}
}

func (f checkedFiles) lookup(name string) (c checkedFile, ok bool) {
	c, ok = f.Get(name)
	return c, ok && time.Since(c.at) < checkTTL
}

const (
	maxSmall      = 16 << 10 // size limit of a small file; covers nearly every .info and .mod
	maxSmallBytes = 32 << 20 // limit on the total content in smallFiles, excluding about 300 bytes of overhead per file
)

// smallFiles is an LRU cache of the content of small files, so that rereading one costs only a
// stat. Entries are tied to the file's identity, so changes and removals need no invalidation.
type smallFiles struct {
	mu    sync.Mutex
	files lru.Unlocked[string, smallFile]
	bytes int
}

type smallFile struct {
	id   identity
	data []byte
}

func newSmallFiles() *smallFiles {
	s := &smallFiles{}
	s.files = lru.NewUnlocked(maxChecked, func(_ string, f smallFile) { s.bytes -= len(f.data) })
	return s
}

func (s *smallFiles) get(name string, id identity) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	if f, ok := s.files.Get(name); ok && f.id == id {
		return f.data
	}
	return nil
}

func (s *smallFiles) add(name string, f smallFile) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.files.Remove(name)
	s.files.Add(name, f)
	for s.bytes += len(f.data); s.bytes > maxSmallBytes; {
		s.files.RemoveOldest()
	}
}
