package verify

import (
	"errors"
	"io"
	"math"
)

const (
	// windowSize limits how many bytes of a zip a window caches. A typical entry takes about 3 KB.
	windowSize = 256 << 10
	// descriptorSize is how many bytes checkDescriptor reads after an entry's data.
	descriptorSize = 8
)

// window caches a range of a zip in memory. Reads outside the range go to src.
type window struct {
	src  io.ReaderAt
	at   int64
	data []byte // reused across loads
}

// load caches the data of items, unless it exceeds windowSize. The items must be sorted by offset.
func (w *window) load(src *source, items []*item) error {
	w.src, w.at, w.data = src, items[0].offset, w.data[:0]
	last := items[len(items)-1]
	if w.at < 0 || !last.fits(w.at) {
		return nil
	}
	if w.data == nil {
		w.data = make([]byte, 0, windowSize)
	}
	// If entries overlap, an earlier entry may extend past the window and is then read from src.
	end := min(last.end(), src.size)
	n, err := src.ReadAt(w.data[:max(0, end-w.at)], w.at)
	w.data = w.data[:n]
	if errors.Is(err, io.EOF) { // reading the affected entry reports the error later
		err = nil
	}
	return err
}

// slice returns size bytes at offset at, or nil if they are not all in the window.
func (w *window) slice(at int64, size uint64) []byte {
	from := at - w.at
	if from < 0 || from > int64(len(w.data)) || size > uint64(int64(len(w.data))-from) {
		return nil
	}
	return w.data[from:][:size]
}

// ReadAt implements io.ReaderAt.
func (w *window) ReadAt(p []byte, off int64) (int, error) {
	if data := w.slice(off, uint64(len(p))); data != nil {
		return copy(p, data), nil
	}
	return w.src.ReadAt(p, off)
}

// end returns the offset after the item's data and descriptor, or math.MaxInt64 on overflow.
func (it *item) end() int64 {
	const maxEnd = math.MaxInt64 - descriptorSize
	if it.CompressedSize64 > uint64(maxEnd-max(0, it.offset)) {
		return math.MaxInt64
	}
	return it.offset + int64(it.CompressedSize64) + descriptorSize
}

// fits reports whether the item ends within windowSize bytes after the given offset.
func (it *item) fits(from int64) bool { return from >= 0 && it.end()-from <= windowSize }
