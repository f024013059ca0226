package verify

import (
	"archive/zip"
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"math"

	"github.com/klauspost/compress/flate"

	"github.com/ringmod/ringmod/internal/work"
)

// errStopStreaming ends streaming; the remaining entries are hashed after the download.
var errStopStreaming = errors.New("zip cannot be hashed sequentially")

// streamReader hashes the entries of a zip in file order, using their local headers.
type streamReader struct {
	d         *Download
	scratch   *scratch
	off       int64  // offset in the zip at which Read continues; scratch.raw has read everything before it
	remaining uint64 // uncompressed bytes still allowed for the whole zip
	release   func() // releases the worker slot; nil if none is held
}

// Read returns bytes that have arrived. It releases the worker slot while it waits for more.
func (s *streamReader) Read(p []byte) (int, error) {
	for {
		complete := s.d.complete.Load() // load complete before available: if complete is true, available already has its final value
		n := s.d.available.Load() - s.off
		if n > 0 {
			got, err := s.d.r.ReadAt(p[:min(int64(len(p)), n)], s.off)
			s.off += int64(got)
			if got > 0 {
				err = nil
			}
			return got, err
		}
		if complete {
			return 0, io.EOF
		}
		if err := s.pause(s.d.wake); err != nil {
			return 0, err
		}
	}
}

// pause releases the worker slot, waits for a signal on c if c is not nil, and reacquires a slot.
func (s *streamReader) pause(c <-chan struct{}) error {
	s.release()
	s.release = nil
	if c != nil && !work.Await(s.d.ctx, c) {
		return s.d.ctx.Err()
	}
	release, err := s.d.acquire(s.d.ctx)
	s.release = release
	return err
}

// offset returns the position of the next unconsumed byte in the zip.
func (s *streamReader) offset() int64 { return s.off - int64(s.scratch.raw.Buffered()) }

// Constants for the local file header (APPNOTE.TXT 4.3.7).
const (
	localSignature = 0x04034b50
	localSize      = 30
	encryptedFlag  = 0x1
	zip64Extra     = 0x0001
)

// next reads and hashes the entry at the current offset.
func (s *streamReader) next() (e streamedEntry, err error) {
	header, err := s.scratch.raw.Peek(localSize)
	if err != nil {
		return e, err
	}
	le := binary.LittleEndian
	flags := le.Uint16(header[6:])
	if le.Uint32(header) != localSignature || flags&encryptedFlag != 0 {
		return e, errStopStreaming
	}
	e.method = le.Uint16(header[8:])
	e.compressedSize, e.size = uint64(le.Uint32(header[18:])), uint64(le.Uint32(header[22:]))
	e.hasDescriptor = flags&descriptorFlag != 0
	nameSize, extraSize := int(le.Uint16(header[26:])), int(le.Uint16(header[28:]))
	if _, err := s.scratch.raw.Discard(localSize + nameSize); err != nil {
		return e, err
	}
	extra, err := s.scratch.raw.Peek(extraSize)
	if err != nil {
		return e, err
	}
	e.readZip64Sizes(extra)
	if _, err := s.scratch.raw.Discard(extraSize); err != nil {
		return e, err
	}
	e.offset = s.offset()
	if s.d.stopStreaming.Load() {
		return e, errStopStreaming
	}
	return e, s.content(&e)
}

// readZip64Sizes replaces each size marked as too large with its zip64 value (APPNOTE.TXT 4.5.3).
func (e *streamedEntry) readZip64Sizes(extra []byte) {
	const zip64Marker = math.MaxUint32
	if e.compressedSize != zip64Marker && e.size != zip64Marker {
		return
	}
	le := binary.LittleEndian
	for len(extra) >= 4 {
		id, n := le.Uint16(extra), int(le.Uint16(extra[2:]))
		if extra = extra[4:]; n > len(extra) {
			return
		}
		if id != zip64Extra {
			extra = extra[n:]
			continue
		}
		field := extra[:n]
		for _, length := range []*uint64{&e.size, &e.compressedSize} {
			if *length == zip64Marker && len(field) >= 8 {
				*length, field = le.Uint64(field), field[8:]
			}
		}
		return
	}
}

// content hashes e's data and replaces the sizes from the local header with the actual ones.
func (s *streamReader) content(e *streamedEntry) error {
	sc := s.scratch
	var r io.Reader
	switch {
	case e.method == zip.Store && e.compressedSize <= s.remaining:
		r = io.LimitReader(sc.raw, int64(e.compressedSize))
	case e.method == zip.Deflate:
		if err := sc.inflate.(flate.Resetter).Reset(sc.raw, nil); err != nil { //nolint:errcheck // flate.NewReader documents that its result is a Resetter
			return err
		}
		r = sc.inflate
	default:
		return errStopStreaming
	}
	if err := s.sum(r, e); err != nil {
		return err
	}
	e.compressedSize = uint64(s.offset() - e.offset)
	if e.hasDescriptor {
		return e.skipDescriptor(sc.raw)
	}
	return nil
}

// sum sets e's size, CRC and hash from r. It enforces the declared size and the whole zip's limit.
func (s *streamReader) sum(r io.Reader, e *streamedEntry) error {
	limit := s.remaining
	if !e.hasDescriptor {
		limit = min(limit, e.size)
	}
	w := s.scratch.sink(s.d.ctx, limit)
	if _, err := io.CopyBuffer(w, r, s.scratch.buf[:]); err != nil {
		return err
	}
	e.size, e.crc = limit-w.remaining, w.crc
	s.remaining -= e.size
	s.scratch.sum.Sum(e.sum[:0])
	return nil
}

// skipDescriptor checks and skips the data descriptor that follows an entry: an optional signature,
// the CRC and two sizes of 4 or 8 bytes each (APPNOTE.TXT 4.3.9).
func (e *streamedEntry) skipDescriptor(r *bufio.Reader) error {
	b, err := r.Peek(24) // the size of the longest descriptor; a shorter one is always followed by enough other bytes
	if err != nil {
		return err
	}
	crc, n := descriptorCRC(b)
	le := binary.LittleEndian
	switch {
	case crc != e.crc:
		return errStopStreaming
	case le.Uint64(b[n:]) == e.compressedSize && le.Uint64(b[n+8:]) == e.size: // try 8-byte sizes first, because an empty file's zip64 descriptor also matches the 4-byte form
		n += 16
	case uint64(le.Uint32(b[n:])) == e.compressedSize && uint64(le.Uint32(b[n+4:])) == e.size:
		n += 8
	default:
		return errStopStreaming
	}
	_, err = r.Discard(n)
	return err
}
