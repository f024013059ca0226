package hot

import (
	"hash/maphash"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"
)

const (
	period = 2 * time.Second // over which is counted
	rows   = 3               // places of a version
	width  = 1 << 12         // places in a row; a power of two
)

// A place counts requests in its upper bits and bytes in the lower ones, so that
// both cost one addition.
const (
	requestShift = 44
	bytesMask    = 1<<requestShift - 1
)

// sketch counts requests and bytes of versions, of which it knows none by name: the
// least of a version's places is what it has, or a little more.
type sketch struct {
	start   time.Time
	seed    maphash.Seed
	current atomic.Int64 // number of the window that counts
	// windows are this one, the one before and the next one, which is empty.
	windows [3]window
}

type window struct {
	counts [rows][width]atomic.Uint64
	sent   atomic.Int64 // bytes of all, once the window is over
}

func newSketch(now time.Time) *sketch { return &sketch{start: now, seed: maphash.MakeSeed()} }

// use is how much a version was asked for within a period.
type usage struct {
	requests, bytes float64 // within the last period
	share           float64 // of all bytes of the period before
}

// load returns how much that is of what makes a version hot.
func (u usage) load() float64 {
	seconds := period.Seconds()
	load := u.requests / seconds / maxRate
	if u.requests/seconds >= minRate && u.bytes/seconds >= minBytes {
		load = max(load, u.share/maxShare)
	}
	return load
}

// add counts a request for a version, of size bytes.
func (s *sketch) add(key module.Version, size int64, at time.Time) usage {
	elapsed := at.Sub(s.start)
	number := int64(elapsed / period)
	s.roll(number)
	cur, prev := &s.windows[number%3], &s.windows[(number+2)%3]
	delta := 1<<requestShift | uint64(max(size, 0))&bytesMask
	h := maphash.Comparable(s.seed, key)
	pos, step := uint32(h), uint32(h>>32)|1
	curMin, prevMin := ^uint64(0), ^uint64(0)
	for row := range rows {
		col := pos & (width - 1)
		curMin = min(curMin, cur.counts[row][col].Add(delta))
		prevMin = min(prevMin, prev.counts[row][col].Load())
		pos += step
	}
	prevWeight := 1 - float64(elapsed%period)/float64(period) // of the window before that still counts
	u := usage{
		requests: float64(curMin>>requestShift) + prevWeight*float64(prevMin>>requestShift),
		bytes:    float64(curMin&bytesMask) + prevWeight*float64(prevMin&bytesMask),
	}
	if total := prev.sent.Load(); total > 0 {
		u.share = float64(prevMin&bytesMask) / float64(total)
	}
	return u
}

// roll begins the window of that number, if it has not begun.
func (s *sketch) roll(number int64) {
	for prev := s.current.Load(); prev < number; prev = s.current.Load() {
		if !s.current.CompareAndSwap(prev, number) {
			continue
		}
		if number == prev+1 {
			s.windows[prev%3].close()
		} else { // nothing was asked for a whole period
			s.windows[number%3].clear()
			s.windows[(number+2)%3].clear()
		}
		s.windows[(number+1)%3].clear()
	}
}

// close sums up a window that is over. What is counted meanwhile may be missing.
func (w *window) close() {
	var sum int64
	for i := range w.counts[0] {
		sum += int64(w.counts[0][i].Load() & bytesMask)
	}
	w.sent.Store(sum)
}

func (w *window) clear() {
	w.sent.Store(0)
	for row := range w.counts {
		for i := range w.counts[row] {
			w.counts[row][i].Store(0)
		}
	}
}
