package verify

import (
	"cmp"
	"context"
	"crypto/sha256"
	"io"
	"slices"
	"sync/atomic"

	modzip "golang.org/x/mod/zip"

	"github.com/ringmod/ringmod/internal/work"
)

const (
	// batch is how many new bytes are worth waking up for.
	wakeThreshold = 64 << 10
	// maxAhead bounds the memory for what is known ahead, 5 MiB. The largest public
	// modules have 18,000 files; what comes behind is hashed at the end.
	maxStreamedEntries = 1 << 16
)

// Download hashes a zip while it arrives, so that little is left to do when its
// last byte is there. It only saves time: Zip judges by the zip's directory alone
// and takes a sum from here for those entries whose place, method, lengths and CRC
// in the directory are what was met there. Everything else it hashes itself.
//
// Advance, Zip and Close are for one goroutine.
type Download struct {
	v      *Verifier
	r      io.ReaderAt
	ctx    context.Context //nolint:containedctx // of Follow, ended by Close
	cancel context.CancelFunc

	started    bool
	lastWake   int64         // what was there at the last wake
	wake       work.Signal   // for the reader
	done       chan struct{} // closed when the reading ahead has ended
	panicValue any           // what the reading ahead panicked with; read behind over

	available atomic.Int64 // bytes that may be read
	complete  atomic.Bool  // there is the size

	stopStreaming atomic.Bool     // the entry that is being read ahead is the last
	entries       []streamedEntry // by offset; read behind over
}

// ahead is an entry that was hashed before the directory was there.
type streamedEntry struct {
	offset               int64 // of its data
	compressedSize, size uint64
	crc                  uint32
	method               uint16
	hasDescriptor        bool // a descriptor with this CRC follows
	sum                  [sha256.Size]byte
}

// Follow begins to hash the zip that is being written to r. Advance tells how
// far r has come. The caller must end it with Close, before it closes r.
func (v *Verifier) Follow(ctx context.Context, r io.ReaderAt) *Download {
	ctx, cancel := context.WithCancel(ctx)
	return &Download{v: v, r: r, ctx: ctx, cancel: cancel, wake: work.NewSignal(), done: make(chan struct{})}
}

// Advance says that the first n bytes are there. It never waits.
func (d *Download) Advance(n int64) {
	d.available.Store(n)
	if n-d.lastWake < wakeThreshold {
		return
	}
	d.lastWake = n
	d.startOrWake()
}

// Close stops the hashing at once and returns when nothing reads any more.
func (d *Download) Close() {
	d.cancel()
	if d.started {
		<-d.done
	}
}

// rouse starts the reading ahead or tells it of news.
func (d *Download) startOrWake() {
	if !d.started {
		d.started = true
		go d.run()
	}
	d.wake.Notify()
}

// finish says that size bytes are all.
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

// run reads ahead until something does not fit or the zip's directory is there.
func (d *Download) run() {
	defer close(d.done)
	defer func() { d.panicValue = recover() }() // for Zip: the caller knows what to do with a panic
	release, err := d.v.slots.Enter(d.ctx, false)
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

// known copies the sum of a file if it was hashed ahead.
func (d *Download) reuseHash(it *item) bool {
	i, ok := slices.BinarySearchFunc(d.entries, it.offset, func(e streamedEntry, offset int64) int { return cmp.Compare(e.offset, offset) })
	if !ok {
		return false
	}
	e := &d.entries[i]
	if e.method != it.Method || e.compressedSize != it.CompressedSize64 || e.size != it.UncompressedSize64 ||
		e.crc != it.CRC32 || it.Flags&descriptorFlag != 0 && !e.hasDescriptor {
		return false
	}
	it.sum = e.sum
	return true
}
