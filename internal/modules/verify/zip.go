package verify

import (
	"archive/zip"
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"sync"
	"sync/atomic"

	"github.com/klauspost/compress/flate"
	"golang.org/x/mod/module"
	modzip "golang.org/x/mod/zip"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/sys/syscpu"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/work/gate"
)

const (
	// maxDirectory limits the size of a zip's central directory in bytes, and thus the memory
	// needed to parse it. The largest public modules (18,000 files) have a 3 MiB directory.
	maxDirectory = 32 << 20
	bufferSize   = 32 << 10
	rawSize      = 64 << 10
)

var (
	errDirectory = fmt.Errorf("central directory is larger than %d bytes", maxDirectory)
	errOffset    = errors.New("offset is outside the zip file")
)

// Verifier checks module zips. It is safe for concurrent use. All calls share a fixed number of
// worker slots, which bounds their CPU use. Prefetches have low priority.
type Verifier struct {
	workers int
	slots   *gate.Gate // a slot must be held for CPU-intensive work
	pool    *sync.Pool // of *scratch
}

func (d *Download) acquire(ctx context.Context) (release func(), err error) {
	return d.v.slots.Enter(ctx, false, d.options)
}

// scratch holds one worker's reusable buffers and decompressor.
type scratch struct {
	buf     [bufferSize]byte
	sum     hash.Hash
	window  window
	cached  *bytes.Reader // reads an entry's data from window
	raw     *bufio.Reader
	inflate io.Reader // decompresses data from scratch.cached or scratch.raw
}

// New returns a Verifier with the given number of worker slots. If workers is not positive, it uses
// the number of CPUs minus 1, but at least 1, leaving one CPU to poll the network and serve cache hits.
func New(workers int) *Verifier {
	if workers <= 0 {
		workers = max(1, syscpu.Count()-1)
	}
	v := &Verifier{workers: workers, pool: new(sync.Pool), slots: gate.Fixed(gate.Limits{Slots: workers, ShortJobs: true})}
	v.pool.New = func() any {
		raw := bufio.NewReaderSize(nil, rawSize)
		return &scratch{sum: sha256.New(), cached: bytes.NewReader(nil), raw: raw, inflate: flate.NewReader(raw)}
	}
	return v
}

// Zip checks that the first size bytes of f are a valid zip for m by the rules of
// golang.org/x/mod/zip, and verifies the size and CRC of every entry. It returns the same h1: hash
// as golang.org/x/mod/sumdb/dirhash.HashZip.
//
// x/mod/zip checks only named files, so f is first copied to a temporary file. The copy is skipped
// if f has Name and Stat methods (like *os.File), is exactly size bytes long, and has not been
// renamed or removed.
//
// The error is ctx.Err() or a *cacheapi.Error with reason Broken (the zip is invalid), Malformed (m is
// not a valid module version) or Internal (f cannot be read or copied).
func (v *Verifier) Zip(ctx context.Context, m module.Version, f io.ReaderAt, size int64, o cacheapi.Options) (h1 string, err error) {
	d := v.Follow(ctx, f, o)
	defer d.Close()
	return d.Zip(m, size)
}

// Zip is like Verifier.Zip for the completed download of size bytes. It uses the context that was
// passed to Follow, and must be called at most once.
func (d *Download) Zip(m module.Version, size int64) (h1 string, err error) {
	if err := module.Check(m.Path, m.Version); err != nil {
		return "", &cacheapi.Error{Reason: cacheapi.Malformed, Text: textfmt.Line(err.Error(), maxText), Err: err}
	}
	if size > modzip.MaxZipFile {
		return "", broken(nil, "zip for %s is too large (%d bytes, limit %d)", m, size, modzip.MaxZipFile)
	}
	ctx := d.ctx
	name, remove, err := ensureFile(d.r, size)
	if err != nil {
		return "", err
	}
	defer remove()
	if ctx.Err() != nil {
		return "", ctx.Err()
	}
	d.finish(size)
	src := &source{r: d.r, size: size}
	files, err := d.open(ctx, m, src, name)
	if err != nil {
		return "", src.classify(ctx, m, err)
	}
	h1, err = d.hash(ctx, src, files)
	if err != nil {
		return "", src.classify(ctx, m, err)
	}
	return h1, nil
}

// open parses and validates the central directory, holding a worker slot to bound the memory used.
// It first reads the directory with a size limit, because modzip.CheckZip has none.
func (d *Download) open(ctx context.Context, m module.Version, src *source, name string) ([]*zip.File, error) {
	release, err := d.acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	z, err := src.directory()
	if err != nil {
		return nil, err
	}
	checked, err := modzip.CheckZip(m, name)
	if n := len(checked.Invalid); n > 0 {
		return nil, fmt.Errorf("unexpected file %q (%w); %d invalid files in total", checked.Invalid[0].Path, checked.Invalid[0].Err, n)
	}
	return z.File, err
}

func (v *Verifier) getScratch() *scratch { return v.pool.Get().(*scratch) } //nolint:errcheck // the pool has one type

func (v *Verifier) putScratch(s *scratch) {
	s.raw.Reset(nil)
	s.cached.Reset(nil)
	s.window.src, s.window.data = nil, s.window.data[:0]
	v.pool.Put(s)
}

// source reads a zip, with an optional limit on the bytes read. It records I/O errors, so that they
// are not mistaken for an invalid zip. An out-of-range offset is not an I/O error.
type source struct {
	r      io.ReaderAt
	size   int64
	limit  int64 // bytes that may still be read, or 0 for no limit; set only while a single goroutine reads
	failed atomic.Pointer[error]
}

// ReadAt implements io.ReaderAt.
func (s *source) ReadAt(p []byte, off int64) (int, error) {
	if s.limit > 0 {
		if s.limit -= int64(len(p)); s.limit <= 0 {
			s.limit = 1
			return 0, errDirectory
		}
	}
	if off < 0 || off > s.size {
		return 0, errOffset
	}
	n, err := s.r.ReadAt(p, off)
	if err != nil && err != io.EOF {
		s.failed.CompareAndSwap(nil, &err)
	}
	return n, err
}

// Directory is like zip.NewReader, but fails if the central directory is larger than 32 MiB.
func Directory(r io.ReaderAt, size int64) (*zip.Reader, error) {
	return (&source{r: r, size: size}).directory()
}

func (s *source) directory() (*zip.Reader, error) {
	s.limit = maxDirectory
	z, err := zip.NewReader(s, s.size)
	s.limit = 0
	return z, err
}

// classify converts err to one of the errors documented for Verifier.Zip.
func (s *source) classify(ctx context.Context, m module.Version, err error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if failed := s.failed.Load(); failed != nil {
		err = *failed
	}
	if _, ok := errors.AsType[*fs.PathError](err); ok || s.failed.Load() != nil {
		return &cacheapi.Error{Reason: cacheapi.Internal, Text: "failed to read the local copy of the zip for " + m.String(), Err: err}
	}
	return broken(err, "zip for %s is invalid: %v", m, err)
}

// ensureFile returns the path of a file that contains exactly the first size bytes of r, making a
// temporary copy if necessary. The caller must call remove.
func ensureFile(r io.ReaderAt, size int64) (name string, remove func(), err error) {
	if f, ok := r.(namedFile); ok && isAt(f, f.Name(), size) {
		return f.Name(), func() {}, nil
	}
	f, err := os.CreateTemp("", "ringmod-verify-*.zip")
	if err != nil {
		return "", nil, tempDirError(err)
	}
	remove = func() { os.Remove(f.Name()) } //nolint:errcheck // a leftover temporary file is harmless
	_, err = io.Copy(f, io.NewSectionReader(r, 0, size))
	if err = errors.Join(err, f.Close()); err != nil {
		remove()
		return "", nil, copyError(err, f.Name())
	}
	return f.Name(), remove, nil
}

type namedFile interface {
	Name() string
	Stat() (fs.FileInfo, error)
}

// isAt reports whether name still refers to f and the file has the given size.
func isAt(f namedFile, name string, size int64) bool {
	opened, err := f.Stat()
	if err != nil || opened.Size() != size {
		return false
	}
	atPath, err := os.Stat(name)
	return err == nil && os.SameFile(opened, atPath)
}

func tempDirError(err error) error {
	return &cacheapi.Error{Reason: cacheapi.Internal, Text: "on the node, " + sysfile.ErrTempDir.Error(), Err: err}
}

// copyError returns the error for a failed copy to the named temporary file.
func copyError(err error, name string) error {
	if e, ok := errors.AsType[*fs.PathError](err); ok && e.Path == name {
		return tempDirError(err)
	}
	return &cacheapi.Error{Reason: cacheapi.Internal, Text: "failed to copy the zip to a temporary file", Err: err}
}
