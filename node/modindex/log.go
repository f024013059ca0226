package modindex

import (
	"errors"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/indexorder"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/work"
)

// Readers see an entry only after a delay, so that earlier entries from other nodes can arrive
// first. Entries that arrive too late get a new time. The delays are counted in ticks rather than
// clock time, so that they do not elapse while the process is suspended and receives nothing.
const (
	tickInterval = 500 * time.Millisecond
	closeAfter   = 10 // age of an entry, in ticks, after which no new version may be inserted before it
	showAfter    = 20 // age of an entry, in ticks, after which readers see it
)

const (
	pageSize        = 1024    // maximum entries per disk read, disk write or message
	maxFeed         = 1 << 16 // limits how many entries another node's stream may lag behind, and how many may be unsaved
	startupHoldback = 10 * time.Second

	addTimeout = 100 * time.Millisecond // short, because a client is waiting
)

// Disk persists the index entries. It is implemented by *store.Disk.
type Disk interface {
	FirstTimes(versions ...string) ([]int64, error)
	Firsts(from int64, limit int) (all []store.First, next int64, err error)
	PutFirsts(all ...store.First) error
	Tables() table.DB
}

// span is the earliest and latest time of a group of entries. It is zero for an empty group.
type span struct{ from, to int64 }

func (s *span) add(t int64) {
	if s.from == 0 || t < s.from {
		s.from = t
	}
	s.to = max(s.to, t)
}

// index is one node's copy of the module index.
type index struct {
	disk      Disk
	tables    table.DB // of disk
	lastPurge func(m module.Version) time.Time
	changed   work.Broadcast
	saves     work.Signal   // notified when there are entries to save
	writing   chan struct{} // semaphore held while adding entries or loading the index
	saving    chan struct{} // semaphore held while saving entries

	mu      sync.Mutex // guards the fields below
	latest  int64
	closed  int64           // new versions may not be inserted at or before this time
	ages    [showAfter]span // time range of the entries added in each recent tick, newest tick first
	hours   indexorder.Hours
	unsaved map[string]int64 // times not yet written to disk, by version
	feed    []store.First    // the most recently added entries
	seq     int              // total number of entries ever added to x.feed
}

func newIndex(disk Disk, lastPurge func(m module.Version) time.Time) *index {
	if lastPurge == nil {
		lastPurge = func(module.Version) time.Time { return time.Time{} }
	}
	return &index{disk: disk, tables: disk.Tables(), lastPurge: lastPurge, saves: work.NewSignal(), writing: make(chan struct{}, 1), saving: make(chan struct{}, 1), unsaved: map[string]int64{}}
}

var errUnsaved = errors.New("too many module index entries are waiting to be saved")

func startOf(hour uint32) int64 { return max(1, int64(hour)*time.Hour.Microseconds()) }

func (x *index) advanceTick() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.closed = max(x.closed, x.ages[closeAfter-1].to)
	copy(x.ages[1:], x.ages[:])
	x.ages[0] = span{}
}

// add appends locally stored versions in the given order, at the times that localTime chooses.
func (x *index) add(all []store.First) error {
	return x.put(all, x.localTime)
}

// localTime returns the index time for a locally stored version: f.Time if that is later than all
// entries, or else a new time. It returns 0 if the version is already indexed (known != 0) and has
// not been purged since then. x.mu must be held.
func (x *index) localTime(f store.First, known int64) int64 {
	switch {
	case x.isCurrent(f.Version, known):
		return 0
	case f.Time > x.latest:
		return f.Time
	default:
		return x.next()
	}
}

// isCurrent reports whether a version with an indexed time, which may be 0, needs no new entry.
func (x *index) isCurrent(version string, known int64) bool {
	return known != 0 && known >= x.lastPurge(parse(version)).UnixMicro()
}

// tryAdd is like add, but gives up and returns false on an error or after waiting addTimeout.
func (x *index) tryAdd(f store.First) bool {
	select {
	case x.writing <- struct{}{}:
		defer func() { <-x.writing }()
		return x.putLocked([]store.First{f}, x.localTime) == nil
	case <-time.After(addTimeout):
		return false
	}
}

// merge adds entries from another node. If a version is already indexed, the later time wins. A new
// version gets a new time if readers may already have read past its original one.
func (x *index) merge(all []store.First) error {
	return x.put(all, func(f store.First, known int64) int64 {
		switch {
		case f.Time <= known:
			return 0
		case known == 0 && f.Time <= x.closed:
			return x.next()
		default:
			return f.Time
		}
	})
}

// next returns the current time, advanced if necessary past all entries. x.mu must be held.
func (x *index) next() int64 { return max(time.Now().UnixMicro(), x.latest+1) }

// put adds each entry at the time returned by the decide callback, or skips it if that is 0. The
// callback runs with x.mu held and receives the version's indexed time, or 0 if it has none.
func (x *index) put(all []store.First, decide func(f store.First, known int64) int64) error {
	x.writing <- struct{}{}
	defer func() { <-x.writing }()
	return x.putLocked(newest(all), decide)
}

// putLocked is like put, but the caller must hold x.writing, and versions must be distinct.
func (x *index) putLocked(all []store.First, decide func(f store.First, known int64) int64) error {
	known, err := x.times(all)
	if err != nil {
		return err
	}
	var added, old []store.First
	x.mu.Lock()
	defer x.mu.Unlock()
	if len(x.unsaved) > maxFeed {
		return errUnsaved
	}
	for i, f := range all {
		if f.Time = decide(f, known[i]); f.Time == 0 {
			continue
		}
		x.latest = max(x.latest, f.Time)
		added = append(added, f)
		if known[i] != 0 {
			old = append(old, store.First{Version: f.Version, Time: known[i]})
		}
	}
	x.commit(added, old)
	return nil
}

// times returns the indexed time of each version, or 0 if it has none.
func (x *index) times(all []store.First) ([]int64, error) {
	versions, unsaved := make([]string, len(all)), make([]int64, len(all))
	x.mu.Lock() // read x.unsaved before the disk, so that a concurrent save cannot hide an entry
	for i, f := range all {
		versions[i], unsaved[i] = f.Version, x.unsaved[f.Version]
	}
	x.mu.Unlock()
	times, err := x.disk.FirstTimes(versions...)
	for i := range times {
		times[i] = max(times[i], unsaved[i])
	}
	return times, err
}

func (x *index) save() error {
	x.saving <- struct{}{}
	defer func() { <-x.saving }()
	for {
		x.mu.Lock()
		var batch []store.First
		for version, at := range x.unsaved {
			if batch = append(batch, store.First{Version: version, Time: at}); len(batch) == pageSize {
				break
			}
		}
		x.mu.Unlock()
		if len(batch) == 0 {
			return nil
		}
		if err := x.disk.PutFirsts(batch...); err != nil {
			return err
		}
		x.mu.Lock()
		for _, f := range batch {
			if x.unsaved[f.Version] == f.Time {
				delete(x.unsaved, f.Version)
			}
		}
		x.mu.Unlock()
	}
}

// newest removes duplicate versions, keeping the latest time of each.
func newest(all []store.First) []store.First {
	times := make(map[string]int64, len(all))
	for _, f := range all {
		times[f.Version] = max(times[f.Version], f.Time)
	}
	return slices.DeleteFunc(slices.Clone(all), func(f store.First) bool {
		if times[f.Version] != f.Time {
			return true
		}
		delete(times, f.Version)
		return false
	})
}

// commit records the added entries, which replace the old ones, and schedules a save. Streams to
// other nodes are notified immediately, without waiting for the disk. x.mu must be held.
func (x *index) commit(added, old []store.First) {
	if len(added) == 0 {
		return
	}
	for _, f := range old {
		x.hours.Count(f, -1)
	}
	for _, f := range added {
		x.hours.Count(f, 1)
		x.ages[0].add(f.Time)
		x.unsaved[f.Version] = f.Time
	}
	x.saves.Notify()
	x.seq += len(added)
	if x.feed = append(x.feed, added...); len(x.feed) > 2*maxFeed {
		x.feed = slices.Clone(x.feed[len(x.feed)-maxFeed:])
	}
	x.changed.Notify()
}

// since returns the entries added after sequence number n, and a channel that is closed when more
// are added. ok is false if x.feed no longer has all of those entries.
func (x *index) since(n int) (added []store.First, more <-chan struct{}, ok bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	behind := x.seq - n
	if behind > len(x.feed) {
		return nil, nil, false
	}
	return x.feed[len(x.feed)-behind:], x.changed.Wait(), true
}

// sums returns a consistent snapshot of the sequence number, hourly sums and unsaved entries.
func (x *index) sums() (seq int, hours indexorder.Hours, unsaved []store.First) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for version, at := range x.unsaved {
		unsaved = append(unsaved, store.First{Version: version, Time: at})
	}
	return x.seq, maps.Clone(x.hours), unsaved
}

// visibleEnd returns the time from which entries are hidden from readers, because they are too
// recent or not yet saved.
func (x *index) visibleEnd() int64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	end := int64(math.MaxInt64)
	for _, s := range x.ages {
		if s.from != 0 {
			end = min(end, s.from)
		}
	}
	for _, at := range x.unsaved {
		end = min(end, at)
	}
	return end
}

func (x *index) count() int {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.hours.Versions()
}

// read returns a page of saved entries with times in [from, end). next is 0 on the last page.
func (x *index) read(from, end int64) (batch []store.First, next int64, err error) {
	batch, next, err = x.disk.Firsts(from, pageSize)
	if i := slices.IndexFunc(batch, func(f store.First) bool { return f.Time >= end }); i >= 0 {
		return batch[:i], 0, err
	}
	return batch, next, err
}
