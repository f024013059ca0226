package crcfile

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"sync"

	"github.com/ringmod/ringmod/internal/cacheapi"
)

// Reader returns only bytes that match the checksum of their chunk. Whole chunks are read directly
// into the caller's buffer; other reads go through a buffer of one chunk. It does not use the file's
// own offset, so several Readers can share a file.
type Reader struct {
	file    io.ReaderAt
	name    string
	want    Checksums
	corrupt func(cause error)
	offset  int64 // position for Read and Seek

	mu    sync.Mutex
	buf   *[ChunkSize]byte // nil until needed
	start int64            // offset of the chunk in buf
	valid int              // number of verified bytes in buf
	sum   uint32           // CRC-32C of buf[:valid]
}

// NewReader returns a Reader of file. It calls corrupt, unless nil, before a read fails with
// cacheapi.ErrCorrupt.
func NewReader(file *os.File, want Checksums, corrupt func(cause error)) *Reader {
	return &Reader{file: file, name: file.Name(), want: want, corrupt: corrupt}
}

// Read implements io.Reader.
func (r *Reader) Read(p []byte) (int, error) {
	n, err := r.ReadAt(p, r.offset)
	r.offset += int64(n)
	if n > 0 && errors.Is(err, io.EOF) {
		err = nil
	}
	return n, err
}

// Seek implements io.Seeker.
func (r *Reader) Seek(offset int64, whence int) (int64, error) {
	switch whence {
	case io.SeekCurrent:
		offset += r.offset
	case io.SeekEnd:
		size, _ := r.want.At(0)
		offset += size
	}
	if offset < 0 {
		return 0, &fs.PathError{Op: "seek", Path: r.name, Err: fs.ErrInvalid}
	}
	r.offset = offset
	return offset, nil
}

// ReadAt implements io.ReaderAt. If the file is damaged or unreadable, the error matches cacheapi.ErrCorrupt.
func (r *Reader) ReadAt(p []byte, off int64) (n int, err error) {
	if off < 0 {
		return 0, &fs.PathError{Op: "read", Path: r.name, Err: fs.ErrInvalid}
	}
	for n < len(p) && err == nil {
		var m int
		m, err = r.readChunk(p[n:], off+int64(n))
		n += m
	}
	if err == nil || errors.Is(err, io.EOF) || errors.Is(err, fs.ErrClosed) {
		return n, err
	}
	if r.corrupt != nil {
		r.corrupt(err)
	}
	return n, &fs.PathError{Op: "read", Path: r.name, Err: fmt.Errorf("%w: %w", cacheapi.ErrCorrupt, err)}
}

// readChunk reads from off up to the end of p or of the chunk, whichever comes first.
func (r *Reader) readChunk(p []byte, off int64) (int, error) {
	size, sum := r.want.At(off)
	if off >= size {
		return 0, io.EOF
	}
	skip := int(off % ChunkSize)
	start := off - int64(skip)
	length := int(min(ChunkSize, size-start))
	if skip == 0 && len(p) >= length {
		if err := r.load(p[:length], start, 0, sum); err != nil {
			return 0, err
		}
		return length, nil
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if r.buf == nil {
		r.buf = Buffer()
	}
	if r.start != start {
		r.start, r.valid, r.sum = start, 0, 0
	}
	if r.valid < length { // load any bytes not yet buffered; the last chunk of a file that is being written can grow
		if err := r.load(r.buf[r.valid:length], start+int64(r.valid), r.sum, sum); err != nil {
			return 0, err
		}
		r.valid, r.sum = length, sum
	}
	return copy(p, r.buf[skip:r.valid]), nil
}

// load fills p from offset off and verifies it. prefix is the CRC-32C of the chunk's bytes before
// off, and want is the expected CRC-32C of those bytes followed by p.
func (r *Reader) load(p []byte, off int64, prefix, want uint32) error {
	_, err := r.file.ReadAt(p, off)
	switch {
	case err == io.EOF:
		err = ErrSize
	case err == nil && crc32.Update(prefix, Table(), p) != want:
		err = ErrSum
	case err == nil:
		return nil
	}
	return fmt.Errorf("chunk %d: %w", off/ChunkSize, err)
}

// Release recycles r's buffer. It does not close the file.
func (r *Reader) Release() {
	if r.mu.TryLock() { // do not wait for a read from a hung disk
		defer r.mu.Unlock()
		if r.buf != nil {
			Recycle(r.buf)
		}
		r.buf, r.valid, r.sum = nil, 0, 0
	}
}
