package modindex

import (
	"errors"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/store"
)

// Versions are shown once they have been here for a while, so that what other nodes had before them has come
// as well. What comes later still gets a new time. Both are counted in ticks of the process: one that was
// stopped has missed what came meanwhile.
const (
	tickInterval = 500 * time.Millisecond
	closeAfter   = 10 // ticks: from then on nothing is put in front of a version
	showAfter    = 20 // ticks: readers see it
)

const (
	pageSize        = 1024    // versions that are read or sent at once
	maxFeed         = 1 << 16 // versions that followers may be behind
	startupHoldback = 10 * time.Second

	addTimeout = 100 * time.Millisecond // a client waits for it
)

// Disk keeps the times of versions; *store.Disk is one.
type Disk interface {
	FirstTimes(versions ...string) ([]int64, error)
	Firsts(from int64, limit int) (all []store.First, next int64, err error)
	PutFirsts(all ...store.First) error
}

// span is the first and the last time of some versions; zero without any.
type span struct{ from, to int64 }

func (s *span) add(t int64) {
	if s.from == 0 || t < s.from {
		s.from = t
	}
	s.to = max(s.to, t)
}

// index is the order of versions as one node has it.
type index struct {
	disk      Disk
	lastPurge func(m module.Version) time.Time
	changed   work.Broadcast
	saves     work.Signal   // there is something to save
	writing   chan struct{} // of one: held while versions are added
	saving    chan struct{} // of one: held while they are saved

	mu      sync.Mutex // guards what follows
	latest  int64
	closed  int64           // nothing new is put before it
	ages    [showAfter]span // of what came in each of the last ticks, the youngest first
	hours   map[uint32]hourSum
	unsaved map[string]int64 // times that the disk lacks
	feed    []store.First    // what came last
	seq     int              // how many have come in all
}

func newIndex(disk Disk, lastPurge func(m module.Version) time.Time) *index {
	if lastPurge == nil {
		lastPurge = func(module.Version) time.Time { return time.Time{} }
	}
	return &index{disk: disk, lastPurge: lastPurge, saves: work.NewSignal(), writing: make(chan struct{}, 1), saving: make(chan struct{}, 1), unsaved: map[string]int64{}}
}

var errUnsaved = errors.New("too many module index entries are waiting to be saved")

// hour sums up the versions of an hour, so that two nodes can compare them.
type hourSum struct {
	versions int
	sum      uint64
}

func hourOf(t int64) uint32 { return uint32(t / time.Hour.Microseconds()) }

func startOf(hour uint32) int64 { return max(1, int64(hour)*time.Hour.Microseconds()) }

// load reads what the disk has. The last versions are shown when others have had time to tell what this node
// has missed.
func (x *index) load() error {
	x.writing <- struct{}{}
	defer func() { <-x.writing }()
	if err := x.save(); err != nil {
		return err
	}
	hours := make(map[uint32]hourSum)
	var latest int64
	for from, more := int64(0), true; more; more = from != 0 {
		var batch []store.First
		var err error
		if batch, from, err = x.disk.Firsts(from, pageSize); err != nil {
			return err
		}
		for _, f := range batch {
			latest = f.Time
			countIn(hours, f, 1)
		}
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.hours == nil && latest > 0 {
		x.ages[0].add(latest - startupHoldback.Microseconds())
	}
	x.hours, x.latest = hours, max(x.latest, latest)
	return nil
}

// countIn adds a version to its hour, or takes it out by -1.
func countIn(hours map[uint32]hourSum, f store.First, delta int) {
	h := hours[hourOf(f.Time)]
	h.versions += delta
	h.sum ^= xxhash.Sum64String(f.Version) * uint64(f.Time|1)
	if hours[hourOf(f.Time)] = h; h.versions == 0 {
		delete(hours, hourOf(f.Time))
	}
}

// age says that a tick is over.
func (x *index) advanceTick() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.closed = max(x.closed, x.ages[closeAfter-1].to)
	copy(x.ages[1:], x.ages[:])
	x.ages[0] = span{}
}

// add puts versions that this node has stored behind all that it knows, in their order, with the time at which they came
// where that is later.
func (x *index) add(all []store.First) error {
	return x.put(all, x.localTime)
}

// behind returns the time of a version that has come to this node: a new one where it was purged since. x.mu is held.
func (x *index) localTime(f store.First, known int64) int64 {
	switch {
	case known != 0 && known >= x.lastPurge(parse(f.Version)).UnixMicro():
		return 0
	case f.Time > x.latest:
		return f.Time
	default:
		return x.next()
	}
}

// tryAdd is add for one version, which does not wait for long for others that are added.
func (x *index) tryAdd(f store.First) bool {
	timer := time.NewTimer(addTimeout)
	defer timer.Stop()
	select {
	case x.writing <- struct{}{}:
		defer func() { <-x.writing }()
		return x.putLocked([]store.First{f}, x.localTime) == nil
	case <-timer.C:
		return false
	}
}

// merge takes in what another node has. The later time of a version counts. One that would come where readers may have been
// gets a new time.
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

// next returns the time for a version that comes now. x.mu is held.
func (x *index) next() int64 { return max(time.Now().UnixMicro(), x.latest+1) }

// put keeps versions at the times that decide returns, called with x.mu held; 0: it is known.
func (x *index) put(all []store.First, decide func(f store.First, known int64) int64) error {
	x.writing <- struct{}{}
	defer func() { <-x.writing }()
	return x.putLocked(newest(all), decide)
}

// putNow is put for the holder of x.writing, and versions that are there once.
func (x *index) putLocked(all []store.First, decide func(f store.First, known int64) int64) error {
	names := make([]string, len(all))
	for i, f := range all {
		names[i] = f.Version
	}
	known, err := x.times(names)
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

// times returns the times of versions, 0 for those that are not known.
func (x *index) times(versions []string) ([]int64, error) {
	unsaved := make([]int64, len(versions))
	x.mu.Lock() // before the disk is read, where they go
	for i, v := range versions {
		unsaved[i] = x.unsaved[v]
	}
	x.mu.Unlock()
	times, err := x.disk.FirstTimes(versions...)
	for i := range times {
		times[i] = max(times[i], unsaved[i])
	}
	return times, err
}

// save writes what the disk lacks.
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

// newest returns each version once, with its latest time.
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

// note has what has come, in place of old, saved, and tells followers, which need not wait for this disk. x.mu is held.
func (x *index) commit(added, old []store.First) {
	if len(added) == 0 {
		return
	}
	for _, f := range old {
		countIn(x.hours, f, -1)
	}
	for _, f := range added {
		countIn(x.hours, f, 1)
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

// since returns what has come after the first n versions, and a channel that is closed when more comes. It reports
// false when that is no longer known.
func (x *index) since(n int) (added []store.First, more <-chan struct{}, ok bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	behind := x.seq - n
	if behind > len(x.feed) {
		return nil, nil, false
	}
	return x.feed[len(x.feed)-behind:], x.changed.Wait(), true
}

// sums returns how many versions have come, a copy of the sums of all hours, and what the disk lacks of these.
func (x *index) sums() (seq int, hours map[uint32]hourSum, unsaved []store.First) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for version, at := range x.unsaved {
		unsaved = append(unsaved, store.First{Version: version, Time: at})
	}
	return x.seq, maps.Clone(x.hours), unsaved
}

// end returns the time at which what readers may see ends.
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

// count returns how many versions there are.
func (x *index) count() (n int) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, h := range x.hours {
		n += h.versions
	}
	return n
}

// read returns the next versions from a time on that are older than end, and the time to go on from; 0 = there are no more.
func (x *index) read(from, end int64) (batch []store.First, next int64, err error) {
	batch, next, err = x.disk.Firsts(from, pageSize)
	if i := slices.IndexFunc(batch, func(f store.First) bool { return f.Time >= end }); i >= 0 {
		return batch[:i], 0, err
	}
	return batch, next, err
}
