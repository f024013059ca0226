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

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/hashicorp/golang-lru/v2/simplelru"
)

// badCopyError says that a file is not the object it should be.
type badCopyError struct{ err error }

func (e *badCopyError) Error() string { return e.err.Error() }
func (e *badCopyError) Unwrap() error { return e.err }

var (
	errChanging = errors.New("file is being modified by another process")
	errSize     = errors.New("wrong size")
	errSum      = errors.New("wrong checksum")
)

// summer computes size, SHA-256 and chunk sums of what is added to it.
type hasher struct {
	size   int64
	sha256 hash.Hash
	sums   []uint32
}

func newHasher() *hasher { return &hasher{sha256: sha256.New()} }

func (s *hasher) add(p []byte) {
	s.sha256.Write(p)
	for rest := p; len(rest) > 0; {
		at := int(s.size % chunkSize)
		if at == 0 {
			s.sums = append(s.sums, 0)
		}
		n := min(len(rest), chunkSize-at)
		last := &s.sums[len(s.sums)-1]
		*last = crc32.Update(*last, castagnoli(), rest[:n])
		s.size += int64(n)
		rest = rest[n:]
	}
}

// record describes what has been added, stored now.
func (s *hasher) record(name string, proof Proof) *record {
	r := &record{Entry: Entry{Name: name, Size: s.size, Proof: proof, Stored: time.Now().UTC()}, sums: s.sums}
	s.sha256.Sum(r.SHA256[:0])
	return r
}

// buffers holds *[chunkSize]byte.
type buffers struct{ pool sync.Pool }

func (b *buffers) get() *[chunkSize]byte {
	if p, ok := b.pool.Get().(*[chunkSize]byte); ok {
		return p
	}
	return new([chunkSize]byte)
}

// read hands the file to visit, chunk by chunk. A file that cannot be read is a
// bad copy.
func (b *buffers) read(ctx context.Context, f *os.File, size int64, visit func(i int, chunk []byte) error) error {
	buf := b.get()
	defer b.pool.Put(buf)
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

// check reads the file and compares it with its record. visit is called with each good chunk; nil =
// nothing is.
func (b *buffers) check(ctx context.Context, f *os.File, r *record, visit func(chunk []byte) error) error {
	id, err := stat(f)
	if err == nil && id.size != r.Size {
		err = &badCopyError{fmt.Errorf("%w: %d bytes, want %d", errSize, id.size, r.Size)}
	}
	if err != nil {
		return err
	}
	return b.read(ctx, f, r.Size, func(i int, chunk []byte) error {
		if crc32.Checksum(chunk, castagnoli()) != r.sums[i] {
			return &badCopyError{fmt.Errorf("chunk %d: %w", i, errSum)}
		}
		if visit == nil {
			return nil
		}
		return visit(chunk)
	})
}

// identity changes whenever the bytes of a file do.
type identity struct {
	inode   uint64
	size    int64
	changed time.Time // the file's ctime
}

// clockStep is longer than the steps of a file system's clock. A file that was
// changed within clockStep of its check may be changed again without a new ctime.
const ctimeGranularity = 25 * time.Millisecond

// checkedFile is a file whose content was found to be its record's.
type checkedFile struct {
	*record

	id identity
	at time.Time
}

const (
	checkTTL   = 24 * time.Hour // a check counts that long
	maxChecked = 1 << 16        // about 300 bytes each, plus 4 per chunk
)

// checkedFiles remembers by name which files were checked, the most recently used ones.
type checkedFiles struct {
	*lru.Cache[string, checkedFile]
}

func newCheckedFiles() checkedFiles {
	c, _ := lru.New[string, checkedFile](maxChecked)
	return checkedFiles{c}
}

// remember keeps a check that began or, for a new file, whose writing ended at c.at.
func (f checkedFiles) remember(c checkedFile) {
	if c.at.Sub(c.id.changed) < ctimeGranularity {
		f.Remove(c.Name)
	} else {
		f.Add(c.Name, c)
	}
}

// lookup returns the check of that name if it still counts.
func (f checkedFiles) lookup(name string) (c checkedFile, ok bool) {
	c, ok = f.Get(name)
	return c, ok && time.Since(c.at) < checkTTL
}

const (
	maxSmall      = 16 << 10 // bytes of a small file: nearly every .info and .mod
	maxSmallBytes = 32 << 20 // of all that are kept, beside about 300 bytes for each
)

// smallFiles holds the bytes of small files, those read last: reading one again costs a
// stat. Bytes count for the very file that they were read from, so that changes and
// removals need not be told.
type smallFiles struct {
	mu    sync.Mutex
	files *simplelru.LRU[string, smallFile]
	bytes int
}

type smallFile struct {
	id   identity
	data []byte
}

func newSmallFiles() *smallFiles {
	s := &smallFiles{}
	s.files, _ = simplelru.NewLRU(maxChecked, func(_ string, f smallFile) { s.bytes -= len(f.data) })
	return s
}

// get returns the bytes of that file, nil when they are not held.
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
