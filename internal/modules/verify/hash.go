package verify

import (
	"archive/zip"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"slices"

	"github.com/klauspost/compress/flate"
	"golang.org/x/sync/errgroup"

	"github.com/ringmod/ringmod/internal/modules/modhash"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/work"
)

// item is a file from the central directory, with its hash once that is computed.
type item struct {
	*zip.File

	offset int64 // offset of the file's data in the zip; -1 if its local header is unreadable
	sum    [sha256.Size]byte
}

// hash stops streaming, hashes the remaining files and returns the zip's h1: hash.
func (d *Download) hash(ctx context.Context, src *source, files []*zip.File) (string, error) {
	d.stopStreaming.Store(true)
	if !work.Await(ctx, d.done) {
		return "", ctx.Err()
	}
	if d.panicValue != nil {
		panic(d.panicValue)
	}
	items := make([]*item, len(files))
	for i, file := range files {
		offset, err := file.DataOffset()
		if err != nil {
			offset = -1 // scratch.content reports the error later
		}
		items[i] = &item{File: file, offset: offset}
	}
	if err := d.hashAll(ctx, src, slices.DeleteFunc(slices.Clone(items), d.reuseHash)); err != nil {
		return "", err
	}
	sums := sliceutil.Map(items, func(it *item) modhash.File { return modhash.File{Name: it.Name, Sum: it.sum} })
	return modhash.Files(sums), nil
}

// hashAll hashes items in parallel, in groups of adjacent items that fit in windowSize bytes.
func (d *Download) hashAll(ctx context.Context, src *source, items []*item) error {
	slices.SortFunc(items, func(a, b *item) int { return cmp.Compare(a.offset, b.offset) })
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(d.v.workers)
	for len(items) > 0 {
		n := 1
		for n < len(items) && items[n].fits(items[0].offset) {
			n++
		}
		batch := items[:n]
		items = items[n:]
		group.Go(func() error { return d.hashEntries(ctx, src, batch) })
	}
	return group.Wait()
}

// hashEntries hashes one group of items. It holds a worker slot for just this group, so that
// concurrent fills take turns.
func (d *Download) hashEntries(ctx context.Context, src *source, items []*item) error {
	release, err := d.acquire(ctx)
	if err != nil {
		return err
	}
	defer release()
	s := d.v.getScratch()
	defer d.v.putScratch(s)
	if err := s.window.load(src, items); err != nil {
		return err
	}
	for _, it := range items {
		if err := s.digest(ctx, it); err != nil {
			return fmt.Errorf("reading file %q: %w", it.Name, err)
		}
	}
	return nil
}

// digest computes the item's SHA-256 and checks its content against the declared size and CRC.
func (s *scratch) digest(ctx context.Context, it *item) error {
	r, err := s.content(it)
	if err != nil {
		return err
	}
	w := s.sink(ctx, it.UncompressedSize64)
	_, err = io.CopyBuffer(w, r, s.buf[:])
	switch {
	case err != nil:
		return err
	case w.remaining > 0:
		return io.ErrUnexpectedEOF
	case w.crc != it.CRC32 && it.CRC32 != 0: // 0 means that no CRC is declared
		return zip.ErrChecksum
	}
	s.sum.Sum(it.sum[:0])
	return it.checkDescriptor(&s.window)
}

var errTooLong = errors.New("content is longer than its declared size")

// sink computes the SHA-256 and CRC of the data written to it, and enforces a size limit.
type sink struct {
	ctx       context.Context //nolint:containedctx // a sink lasts for one entry
	sum       hash.Hash
	crc       uint32
	remaining uint64 // bytes allowed before Write fails
}

// sink resets s.sum and returns a sink that writes up to size bytes to it.
func (s *scratch) sink(ctx context.Context, size uint64) *sink {
	s.sum.Reset()
	return &sink{ctx: ctx, sum: s.sum, remaining: size}
}

func (s *sink) Write(p []byte) (int, error) {
	if err := s.ctx.Err(); err != nil {
		return 0, err
	}
	if uint64(len(p)) > s.remaining {
		return 0, errTooLong
	}
	s.remaining -= uint64(len(p))
	s.sum.Write(p)
	s.crc = crc32.Update(s.crc, crc32.IEEETable, p)
	return len(p), nil
}

// content returns a reader of the item's uncompressed content. It takes about 25% less time than
// zip.File.Open, because it reuses the decompressor and reads from s.window if possible.
func (s *scratch) content(it *item) (io.Reader, error) {
	if it.offset < 0 {
		_, err := it.DataOffset()
		return nil, cmp.Or(err, zip.ErrFormat)
	}
	var compressed flate.Reader = s.raw
	if data := s.window.slice(it.offset, it.CompressedSize64); data != nil {
		s.cached.Reset(data)
		compressed = s.cached
	} else {
		s.raw.Reset(io.NewSectionReader(s.window.src, it.offset, int64(it.CompressedSize64)))
	}
	switch it.Method {
	case zip.Store:
		return compressed, nil
	case zip.Deflate:
		return s.inflate, s.inflate.(flate.Resetter).Reset(compressed, nil) //nolint:errcheck // flate.NewReader documents that its result is a Resetter
	default:
		return nil, zip.ErrAlgorithm
	}
}

// descriptorFlag marks an entry whose data is followed by a data descriptor (APPNOTE.TXT 4.4.4).
const descriptorFlag = 0x8

// checkDescriptor compares the CRCs of the data descriptor and the directory, as archive/zip does.
func (it *item) checkDescriptor(src io.ReaderAt) error {
	if it.Flags&descriptorFlag == 0 {
		return nil
	}
	var b [descriptorSize]byte
	if _, err := src.ReadAt(b[:], it.offset+int64(it.CompressedSize64)); err != nil {
		return zip.ErrFormat
	}
	if crc, _ := descriptorCRC(b[:]); crc != it.CRC32 {
		return zip.ErrChecksum
	}
	return nil
}

// descriptorCRC returns the CRC in the data descriptor at the start of b, and the offset just after
// the CRC. The descriptor may begin with a signature (APPNOTE.TXT 4.3.9.3).
func descriptorCRC(b []byte) (crc uint32, end int) {
	const signature = 0x08074b50
	if crc := binary.LittleEndian.Uint32(b); crc != signature {
		return crc, 4
	}
	return binary.LittleEndian.Uint32(b[4:]), 8
}
