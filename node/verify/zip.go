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
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/klauspost/compress/flate"
	"golang.org/x/mod/module"
	modzip "golang.org/x/mod/zip"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/plain"
	"github.com/ringmod/ringmod/node/internal/gate"
)

const (
	// maxDirectory bounds the zip's own table of contents, bytes, and by that the
	// memory for it. The largest public modules have 3 MiB for 18,000 files.
	maxDirectory = 32 << 20
	bufferSize   = 32 << 10
	rawSize      = 64 << 10
)

var (
	errDirectory = fmt.Errorf("central directory is larger than %d bytes", maxDirectory)
	errOffset    = errors.New("offset is outside the zip file")
)

// Verifier checks module zips. Its calls share a fixed number of workers, so
// that many fills at once do not take more processors than were granted. Those come first that
// clients wait for (gate.Ahead). All methods may be called concurrently.
type Verifier struct {
	workers int
	slots   gate.Gate // being in allows to compute
	pool    sync.Pool // of *scratch
}

// scratch is what one worker needs.
type scratch struct {
	buf     [bufferSize]byte
	sum     hash.Hash
	window  window
	cached  *bytes.Reader // of a part of window
	raw     *bufio.Reader
	inflate io.Reader // from memory or raw
}

// New returns a Verifier that computes on at most workers goroutines at a time,
// one fewer than GOMAXPROCS when workers is 0 or less: while all are busy one processor
// still polls the network, so that verifying never slows a hit.
func New(workers int) *Verifier {
	if workers <= 0 {
		workers = max(1, runtime.GOMAXPROCS(0)-1)
	}
	v := &Verifier{workers: workers, slots: gate.Gate{Limit: func() int { return workers }, FIFO: true, ShortJobs: true}}
	v.pool.New = func() any {
		raw := bufio.NewReaderSize(nil, rawSize)
		return &scratch{sum: sha256.New(), cached: bytes.NewReader(nil), raw: raw, inflate: flate.NewReader(raw)}
	}
	return v
}

// Zip checks that f, size bytes long, is a zip of m by the rules of
// golang.org/x/mod/zip, reads every entry to its end (length and CRC) and
// returns the h1: hash of the content, equal to that of
// golang.org/x/mod/sumdb/dirhash.HashZip.
//
// An *os.File, or what has a name like one, is read in place while that name leads to
// it; anything else is copied to a temporary file first, because those rules exist for
// named files only.
//
// Errors: ctx's own, or a *cache.Error with the reason Broken (the zip is bad),
// Malformed (m names no version) or Internal (f cannot be read).
func (v *Verifier) Zip(ctx context.Context, m module.Version, f io.ReaderAt, size int64) (h1 string, err error) {
	d := v.Follow(ctx, f)
	defer d.Close()
	return d.Zip(m, size)
}

// Zip does what Verifier.Zip does for the file that was followed, when size bytes
// are all of it, under the context of Follow. It is called once.
func (d *Download) Zip(m module.Version, size int64) (h1 string, err error) {
	if err := module.Check(m.Path, m.Version); err != nil {
		return "", &cache.Error{Reason: cache.Malformed, Text: plain.Line(err.Error(), maxText), Err: err}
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
	files, err := d.v.open(ctx, m, src, name)
	if err != nil {
		return "", src.classify(ctx, m, err)
	}
	h1, err = d.hash(ctx, src, files)
	if err != nil {
		return "", src.classify(ctx, m, err)
	}
	return h1, nil
}

// open reads the directory of the zip, once for us within a bound and then for
// CheckZip, which has none. It holds a slot: a directory costs memory.
func (v *Verifier) open(ctx context.Context, m module.Version, src *source, name string) ([]*zip.File, error) {
	release, err := v.slots.Enter(ctx, false)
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

func (v *Verifier) getScratch() *scratch { return v.pool.Get().(*scratch) } //nolint:errcheck // it has nothing else

// tidy takes tools back. They keep nothing of the zip alive.
func (v *Verifier) putScratch(s *scratch) {
	s.raw.Reset(nil)
	s.cached.Reset(nil)
	s.window.src, s.window.data = nil, s.window.data[:0]
	v.pool.Put(s)
}

// source is the zip's bytes. It bounds what is read while limit is set, and
// remembers that reading failed here, which is not the zip's fault; reading
// where the zip has no bytes is.
type source struct {
	r      io.ReaderAt
	size   int64
	limit  int64 // bytes that may still be read; 0 for no limit. Set while only one goroutine reads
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

// Directory returns what a zip has, unless its table of contents is larger than any module's.
func Directory(r io.ReaderAt, size int64) (*zip.Reader, error) {
	return (&source{r: r, size: size}).directory()
}

func (s *source) directory() (*zip.Reader, error) {
	s.limit = maxDirectory
	z, err := zip.NewReader(s, s.size)
	s.limit = 0
	return z, err
}

// explain turns err into what Zip returns.
func (s *source) classify(ctx context.Context, m module.Version, err error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if failed := s.failed.Load(); failed != nil {
		err = *failed
	}
	if _, ok := errors.AsType[*fs.PathError](err); ok || s.failed.Load() != nil {
		return &cache.Error{Reason: cache.Internal, Text: "failed to read the local copy of the zip for " + m.String(), Err: err}
	}
	return broken(err, "zip for %s is invalid: %v", m, err)
}

// named returns the name of a file with the first size bytes of r.
func ensureFile(r io.ReaderAt, size int64) (name string, remove func(), err error) {
	if f, ok := r.(namedFile); ok && isAt(f, f.Name(), size) {
		return f.Name(), func() {}, nil
	}
	f, err := os.CreateTemp("", "ringmod-verify-*.zip")
	if err != nil {
		return "", nil, copyError(err)
	}
	remove = func() { os.Remove(f.Name()) } //nolint:errcheck // a leftover in the temporary folder does no harm
	_, err = io.Copy(f, io.NewSectionReader(r, 0, size))
	if err = errors.Join(err, f.Close()); err != nil {
		remove()
		return "", nil, copyError(err)
	}
	return f.Name(), remove, nil
}

// namedFile is an *os.File or leads to one.
type namedFile interface {
	Name() string
	Stat() (fs.FileInfo, error)
}

// isAt reports whether f is still what name names, size bytes long.
func isAt(f namedFile, name string, size int64) bool {
	opened, err := f.Stat()
	if err != nil || opened.Size() != size {
		return false
	}
	atPath, err := os.Stat(name)
	return err == nil && os.SameFile(opened, atPath)
}

func copyError(err error) error {
	return &cache.Error{Reason: cache.Internal, Text: "failed to copy the zip to a temporary file", Err: err}
}
