package store

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"sync"

	"github.com/ringmod/ringmod/internal/cache"
)

// checksums describes the expected content of a file, which may still be growing.
type checksums interface {
	// at returns the file's size and, if off is within it, the CRC-32C of the chunk at off.
	at(off int64) (size int64, sum uint32)
}

func (r *record) at(off int64) (size int64, sum uint32) { return r.Size, sumAt(r.sums, r.Size, off) }

func (p *pending) at(off int64) (size int64, sum uint32) {
	p.sumMu.Lock()
	defer p.sumMu.Unlock()
	return p.sum.size, sumAt(p.sum.sums, p.sum.size, off)
}

func sumAt(sums []uint32, size, off int64) uint32 {
	if off >= size {
		return 0
	}
	return sums[off/chunkSize]
}

// verifiedFile is a File that returns only bytes that match the checksum of their chunk. Whole
// chunks are read directly into the caller's buffer; other reads go through a buffer of one chunk.
type verifiedFile struct {
	file    *os.File
	want    checksums
	buffers *buffers
	corrupt func(cause error) // called before a read fails with cache.ErrCorrupt
	offset  int64             // position for Read and Seek

	mu    sync.Mutex
	buf   *[chunkSize]byte // nil until needed
	start int64            // offset of the chunk in buf
	valid int              // number of verified bytes in buf
	sum   uint32           // CRC-32C of buf[:valid]
}

func (d *Disk) verified(name string, f *os.File, want checksums) *verifiedFile {
	return &verifiedFile{file: f, want: want, buffers: &d.buffers, corrupt: func(cause error) { d.quarantineOpen(name, f, cause) }}
}

// quarantineOpen quarantines the object whose open file f failed verification, unless the object
// has been replaced or removed, or is not committed yet.
//
//nolint:contextcheck,nolintlint // reads have no context, and the quarantine must outlive a canceled request
func (d *Disk) quarantineOpen(name string, f *os.File, cause error) {
	d.checked.Remove(name) // if the name cannot be locked in time, the next Open detects the corruption
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	path, release, err := d.lockPath(ctx, "read", name)
	if err != nil {
		return
	}
	defer release()
	opened, err := f.Stat()
	if err != nil {
		return
	}
	if stored, err := os.Stat(path); err == nil && os.SameFile(opened, stored) {
		_ = d.handleVerifyError(ctx, name, path, &badCopyError{cause}) // it logs the outcome
	}
}

// Name and Stat let the zip verifier read the file directly, without making a copy.
func (f *verifiedFile) Name() string               { return f.file.Name() }
func (f *verifiedFile) Stat() (fs.FileInfo, error) { return f.file.Stat() }

func (f *verifiedFile) Read(p []byte) (int, error) {
	n, err := f.ReadAt(p, f.offset)
	f.offset += int64(n)
	if n > 0 && errors.Is(err, io.EOF) {
		err = nil
	}
	return n, err
}

func (f *verifiedFile) Seek(offset int64, whence int) (int64, error) {
	switch whence {
	case io.SeekCurrent:
		offset += f.offset
	case io.SeekEnd:
		size, _ := f.want.at(0)
		offset += size
	}
	if offset < 0 {
		return 0, &fs.PathError{Op: "seek", Path: f.Name(), Err: fs.ErrInvalid}
	}
	f.offset = offset
	return offset, nil
}

func (f *verifiedFile) ReadAt(p []byte, off int64) (n int, err error) {
	if off < 0 {
		return 0, &fs.PathError{Op: "read", Path: f.Name(), Err: fs.ErrInvalid}
	}
	for n < len(p) && err == nil {
		var m int
		m, err = f.readChunk(p[n:], off+int64(n))
		n += m
	}
	if err == nil || errors.Is(err, io.EOF) || errors.Is(err, fs.ErrClosed) {
		return n, err
	}
	f.corrupt(err)
	// Do not return a *CorruptError: it matches fs.ErrNotExist, so a caller in the middle of a read
	// would treat the object as missing.
	return n, &fs.PathError{Op: "read", Path: f.Name(), Err: fmt.Errorf("%w: %w", cache.ErrCorrupt, err)}
}

// readChunk reads from off up to the end of p or of the chunk, whichever comes first.
func (f *verifiedFile) readChunk(p []byte, off int64) (int, error) {
	size, sum := f.want.at(off)
	if off >= size {
		return 0, io.EOF
	}
	skip := int(off % chunkSize)
	start := off - int64(skip)
	length := int(min(chunkSize, size-start))
	if skip == 0 && len(p) >= length {
		if err := f.load(p[:length], start, 0, sum); err != nil {
			return 0, err
		}
		return length, nil
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	if f.buf == nil {
		f.buf = f.buffers.get()
	}
	if f.start != start {
		f.start, f.valid, f.sum = start, 0, 0
	}
	if f.valid < length { // load any bytes not yet buffered; the last chunk of a pending file can grow
		if err := f.load(f.buf[f.valid:length], start+int64(f.valid), f.sum, sum); err != nil {
			return 0, err
		}
		f.valid, f.sum = length, sum
	}
	return copy(p, f.buf[skip:f.valid]), nil
}

// load fills p from offset off and verifies it. prefix is the CRC-32C of the chunk's bytes before
// off, and want is the expected CRC-32C of those bytes followed by p.
func (f *verifiedFile) load(p []byte, off int64, prefix, want uint32) error {
	_, err := f.file.ReadAt(p, off)
	switch {
	case err == io.EOF:
		err = errSize
	case err == nil && crc32.Update(prefix, castagnoli(), p) != want:
		err = errSum
	case err == nil:
		return nil
	}
	return fmt.Errorf("chunk %d: %w", off/chunkSize, err)
}

func (f *verifiedFile) Close() error {
	err := f.file.Close()
	if f.mu.TryLock() { // do not wait for a read from a hung disk
		defer f.mu.Unlock()
		if f.buf != nil {
			f.buffers.pool.Put(f.buf)
		}
		f.buf, f.valid, f.sum = nil, 0, 0
	}
	return err
}
