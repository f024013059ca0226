package verify

import (
	"cmp"
	"context"
	"crypto/sha256"
	"io"
	"slices"
	"sync/atomic"

	modzip "golang.org/x/mod/zip"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	// wakeThreshold is how many new bytes must arrive before the streaming goroutine is woken.
	wakeThreshold = 64 << 10
	// maxStreamedEntries limits the memory for streamed entries to about 5 MiB. The largest public
	// modules have 18,000 files. Entries beyond the limit are hashed after the download.
	maxStreamedEntries = 1 << 16
)

// Download hashes a zip's entries while the zip arrives (streaming), so that little work remains
// after the last byte. Download.Zip trusts only the central directory, and reuses a streamed hash
// only if the entry's offset, method, sizes and CRC match the directory.
//
// Advance, Zip and Close must be called from a single goroutine.
type Download struct {
	v       *Verifier
	options cacheapi.Options
	r       io.ReaderAt
	ctx     context.Context //nolint:containedctx // derived from Follow's context; canceled by Close
	cancel  context.CancelFunc

	started    bool
	lastWake   int64         // value of d.available when the streaming goroutine was last woken
	wake       work.Signal   // wakes the streaming goroutine
	done       chan struct{} // closed when streaming has stopped
	panicValue any           // recovered from the streaming goroutine; valid once done is closed

	available atomic.Int64 // number of bytes that can be read
	complete  atomic.Bool  // set once d.available is the zip's final size

	stopStreaming atomic.Bool     // set to end streaming after the current entry; Zip hashes the rest in parallel
	entries       []streamedEntry // sorted by offset; valid once done is closed
}

// streamedEntry is an entry that was hashed before the central directory was available.
type streamedEntry struct {
	offset               int64 // offset of the entry's data in the zip
	compressedSize, size uint64
	crc                  uint32
	method               uint16
	hasDescriptor        bool // a data descriptor with a matching CRC follows the data
	sum                  [sha256.Size]byte
}

// Follow returns a Download that hashes the zip being written to r. The caller reports progress
// with Advance, and must close the Download before closing r.
func (v *Verifier) Follow(ctx context.Context, r io.ReaderAt, o cacheapi.Options) *Download {
	ctx, cancel := context.WithCancel(ctx)
	return &Download{v: v, options: o, r: r, ctx: ctx, cancel: cancel, wake: work.NewSignal(), done: make(chan struct{})}
}

// Advance records that the first n bytes of the zip can be read. It never blocks.
func (d *Download) Advance(n int64) {
	d.available.Store(n)
	if n-d.lastWake < wakeThreshold {
		return
	}
	d.lastWake = n
	d.startOrWake()
}

// Close cancels hashing and waits until the Download has stopped reading.
func (d *Download) Close() {
	d.cancel()
	if d.started {
		<-d.done
	}
}

func (d *Download) startOrWake() {
	if !d.started {
		d.started = true
		go d.run()
	}
	d.wake.Notify()
}

// finish marks the download as complete at size bytes.
func (d *Download) finish(size int64) {
	d.available.Store(size)
	d.complete.Store(true)
	if d.started {
		d.startOrWake()
		return
	}
	d.started = true
	close(d.done)
}

// run hashes entries in file order, up to the central directory or an entry it cannot stream.
func (d *Download) run() {
	defer close(d.done)
	defer func() { d.panicValue = recover() }() // Download.Zip rethrows the panic on the caller's goroutine, where it can be handled
	release, err := d.acquire(d.ctx)
	if err != nil {
		return
	}
	s := &streamReader{d: d, remaining: modzip.MaxZipFile, release: release}
	s.scratch = d.v.getScratch()
	s.scratch.raw.Reset(s)
	defer func() {
		d.v.putScratch(s.scratch)
		if s.release != nil {
			s.release()
		}
	}()
	for range maxStreamedEntries {
		e, err := s.next()
		if err != nil {
			return
		}
		d.entries = append(d.entries, e)
		if s.pause(nil) != nil {
			return
		}
	}
}

// reuseHash sets the item's hash from a matching streamed entry, and reports whether one exists.
func (d *Download) reuseHash(it *item) bool {
	i, ok := slices.BinarySearchFunc(d.entries, it.offset, func(e streamedEntry, offset int64) int { return cmp.Compare(e.offset, offset) })
	if !ok {
		return false
	}
	e := &d.entries[i]
	sameEncoding := e.method == it.Method && e.compressedSize == it.CompressedSize64
	sameContent := e.size == it.UncompressedSize64 && e.crc == it.CRC32
	lacksDescriptor := it.Flags&descriptorFlag != 0 && !e.hasDescriptor
	if !sameEncoding || !sameContent || lacksDescriptor {
		return false
	}
	it.sum = e.sum
	return true
}
