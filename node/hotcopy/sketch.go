package hotcopy

import (
	"hash/maphash"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"
)

const (
	period = 2 * time.Second // length of a counting window
	rows   = 3               // counters per version
	width  = 1 << 12         // counters per row; must be a power of two
)

// A counter holds requests in its upper bits and bytes in its lower bits, so that one atomic
// addition updates both.
const (
	requestShift = 44
	bytesMask    = 1<<requestShift - 1
)

// sketch is a count-min sketch of the requests and bytes per version. The smallest of a version's
// counters is its estimate, which collisions can only inflate.
type sketch struct {
	start   time.Time
	seed    maphash.Seed
	current atomic.Int64 // number of the current window
	// windows holds the previous, current and (empty) next windows, indexed by number modulo 3.
	windows [3]window
}

type window struct {
	counts [rows][width]atomic.Uint64
	sent   atomic.Int64 // total bytes, set when the window closes
}

func newSketch(now time.Time) *sketch { return &sketch{start: now, seed: maphash.MakeSeed()} }

// usage is the estimated traffic of one version.
type usage struct {
	requests, bytes float64 // over the last period, as a sliding window
	share           float64 // fraction of all bytes sent in the previous window
}

// load returns u relative to the thresholds. A version with a load above 1 is hot.
func (u usage) load() float64 {
	seconds := period.Seconds()
	load := u.requests / seconds / maxRate
	if u.requests/seconds >= minRate && u.bytes/seconds >= minBytes {
		load = max(load, u.share/maxShare)
	}
	return load
}

// add counts a response of size bytes and returns the version's usage.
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
	prevWeight := 1 - float64(elapsed%period)/float64(period) // fraction of the previous window that lies within the last period
	u := usage{
		requests: float64(curMin>>requestShift) + prevWeight*float64(prevMin>>requestShift),
		bytes:    float64(curMin&bytesMask) + prevWeight*float64(prevMin&bytesMask),
	}
	if total := prev.sent.Load(); total > 0 {
		u.share = float64(prevMin&bytesMask) / float64(total)
	}
	return u
}

// roll makes the given time window current, unless it or a later one already is.
func (s *sketch) roll(number int64) {
	for prev := s.current.Load(); prev < number; prev = s.current.Load() {
		if !s.current.CompareAndSwap(prev, number) {
			continue
		}
		if number == prev+1 {
			s.windows[prev%3].close()
		} else { // no requests for a whole period
			s.windows[number%3].clear()
			s.windows[(number+2)%3].clear()
		}
		s.windows[(number+1)%3].clear()
	}
}

// close computes the total of a finished window. It may miss concurrent additions.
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
