package modcache

import (
	"archive/zip"
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"github.com/klauspost/compress/flate"
	"golang.org/x/mod/module"
	modzip "golang.org/x/mod/zip"
	"golang.org/x/sync/errgroup"

	"github.com/ringmod/ringmod/internal/modules/modhash"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
)

// A batch of entries is one worker's task. It ends at either limit, so that a large module uses all CPUs.
const (
	batchFiles = 64
	batchBytes = 4 << 20
)

// InvalidZipError reports a zip that is corrupt or breaks the rules of golang.org/x/mod/zip.
type InvalidZipError struct{ Err error }

func (e *InvalidZipError) Error() string { return "invalid zip: " + textfmt.Line(e.Err.Error(), 500) }
func (e *InvalidZipError) Unwrap() error { return e.Err }

// classify returns an *InvalidZipError, unless err is a local failure.
func classify(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if _, local := errors.AsType[*fs.PathError](err); local {
		return err
	}
	return &InvalidZipError{err}
}

// entry is a file of a zip and its digest.
type entry struct {
	*zip.File

	sum [sha256.Size]byte
}

// extract checks the zip of m, writes its files to the new directory dir and returns its h1 hash.
// Each file is inflated once, for both the hash and the disk.
func (c *Cache) extract(ctx context.Context, m module.Version, zipFile, dir string) (string, error) {
	c.zips <- struct{}{}
	defer func() { <-c.zips }()
	f, err := os.Open(zipFile)
	if err != nil {
		return "", err
	}
	defer f.Close() //nolint:errcheck // only read
	entries, err := readDirectory(m, f)
	if err != nil {
		return "", classify(ctx, err)
	}
	prefix := m.Path + "@" + m.Version + "/"
	subdirs, err := makeDirectories(dir, prefix, entries)
	if err != nil {
		return "", err
	}
	if err := c.writeAll(ctx, dir, prefix, entries); err != nil {
		return "", classify(ctx, err)
	}
	for _, subdir := range subdirs {
		if err := c.protect(subdir); err != nil {
			return "", err
		}
	}
	sums := sliceutil.Map(entries, func(e entry) modhash.File { return modhash.File{Name: e.Name, Sum: e.sum} })
	return modhash.Files(sums), nil
}

// readDirectory returns the entries of a zip whose names and sizes are valid for m.
func readDirectory(m module.Version, f *os.File) ([]entry, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	z, err := verify.Directory(f, info.Size()) // bounded, unlike CheckZip
	if err != nil {
		return nil, err
	}
	if _, err := modzip.CheckZip(m, f.Name()); err != nil {
		return nil, err
	}
	z.RegisterDecompressor(zip.Deflate, newInflater)
	entries := make([]entry, len(z.File))
	for i, file := range z.File {
		entries[i].File = file
	}
	return entries, nil
}

// makeDirectories creates root and the directories that contain files, and returns those below root.
func makeDirectories(root, prefix string, entries []entry) (subdirs []string, err error) {
	made := map[string]bool{".": true}
	var mkdir func(name string) error
	mkdir = func(name string) error {
		if made[name] {
			return nil
		}
		if err := mkdir(path.Dir(name)); err != nil {
			return err
		}
		made[name], subdirs = true, append(subdirs, filepath.Join(root, name))
		return os.Mkdir(filepath.Join(root, name), 0o777)
	}
	err = os.Mkdir(root, 0o777)
	for _, e := range entries {
		if err == nil && !strings.HasSuffix(e.Name, "/") {
			err = mkdir(path.Dir(e.Name[len(prefix):]))
		}
	}
	return subdirs, err
}

func (c *Cache) writeAll(ctx context.Context, dir, prefix string, entries []entry) error {
	group, running := errgroup.WithContext(ctx)
	for len(entries) > 0 && running.Err() == nil {
		n, size := 0, uint64(0)
		for ; n < min(len(entries), batchFiles) && size < batchBytes; n++ {
			size += entries[n].UncompressedSize64
		}
		batch := entries[:n]
		entries = entries[n:]
		c.workers <- struct{}{}
		group.Go(func() error {
			defer func() { <-c.workers }()
			buf := buffers.Get().(*[bufferSize]byte) //nolint:errcheck // the pool has nothing else
			defer buffers.Put(buf)
			for i := range batch {
				if err := batch[i].write(filepath.Join(dir, batch[i].Name[len(prefix):]), buf[:]); err != nil {
					return fmt.Errorf("%s: %w", batch[i].Name[len(prefix):], err)
				}
			}
			return nil
		})
	}
	return cmp.Or(group.Wait(), ctx.Err())
}

// write extracts the entry to the file name and sets its digest. Package zip checks its size and CRC.
func (e *entry) write(name string, buf []byte) (err error) {
	r, err := e.Open()
	if err != nil {
		return err
	}
	defer r.Close()
	digest := sha256.New()
	to := io.Writer(digest)
	if !strings.HasSuffix(e.Name, "/") { // a directory entry counts in the hash, but is not created
		// O_NONBLOCK has no effect on a regular file, but saves package os four system calls.
		f, openErr := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL|syscall.O_NONBLOCK, 0o444)
		if openErr != nil {
			return openErr
		}
		defer func() { err = cmp.Or(err, f.Close()) }()
		to = io.MultiWriter(digest, f)
	}
	_, err = io.CopyBuffer(to, r, buf)
	digest.Sum(e.sum[:0])
	return err
}

const bufferSize = 64 << 10

var (
	buffers   = sync.Pool{New: func() any { return new([bufferSize]byte) }}
	inflaters = sync.Pool{New: func() any {
		in := bufio.NewReaderSize(nil, bufferSize)
		return &inflater{Reader: flate.NewReader(in), in: in}
	}}
)

// inflater is a reusable decompressor that is faster than the standard library's.
type inflater struct {
	io.Reader

	in *bufio.Reader
}

func newInflater(compressed io.Reader) io.ReadCloser {
	i := inflaters.Get().(*inflater) //nolint:errcheck // the pool has nothing else
	i.in.Reset(compressed)
	_ = i.Reader.(flate.Resetter).Reset(i.in, nil) //nolint:errcheck // NewReader guarantees the interface
	return i
}

// Close returns the inflater to its pool. It must be called once.
func (i *inflater) Close() error {
	i.in.Reset(nil)
	inflaters.Put(i)
	return nil
}
