package store

import (
	"errors"
	"math"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/work"
)

var (
	// ErrFull says that an object has no room within the limit.
	ErrFull = errors.New("disk limit reached")
	// ErrReadOnly says that the disk takes nothing new for now: it is full or failing.
	ErrReadOnly = errors.New("the disk is not writable")
)

const (
	// Eviction begins above highMark of the limit and goes on until lowMark.
	highWatermark = 0.90
	lowWatermark  = 0.85
	// spareMark is how far what no client has asked for may fill the disk. It lies below highMark, as more is
	// written at the same time.
	spareWatermark = 0.88
	// overhead is what an object takes beyond its bytes: the rest of its last block
	// and its entry.
	overhead = 4 << 10
	// reserveStep is how much is reserved at a time for what has no known length.
	reserveStep = 4 << 20
	// roomWait is how long a writer waits for eviction to make room.
	reserveTimeout = 5 * time.Second
	// crowdedPart of a file system is the least that others should leave.
	crowdedDivisor = 10
)

// charge is what an object of size bytes counts as.
func charge(size int64) int64 { return size + overhead }

// budget holds the disk to its limit: what will be written is reserved before,
// so that the sum of what is there and what is reserved never exceeds it.
type budget struct {
	limit Limit
	used  func() int64          // bytes on the disk without what is reserved
	space func() (space, error) // of the file system
	evict func()                // asks for eviction; must not block

	mu             sync.Mutex
	reserved       int64          // for objects being written
	written        int64          // of these bytes, what is on the disk already
	committing     int64          // of the reserved bytes, those that held may already include
	requested      int64          // by writers that wait for room
	nothingToEvict bool           // nothing could be evicted when there was need
	changed        work.Broadcast // there may be more room
}

func newBudget(limit Limit, used func() int64, space func() (space, error), evict func()) *budget {
	return &budget{limit: limit, used: used, space: space, evict: evict}
}

// capacity is how much of the file system may be ours at the moment.
func (b *budget) capacity() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.capacityLocked(b.used())
}

func (b *budget) capacityLocked(used int64) int64 {
	if b.limit.Percent == 0 {
		if b.limit.Bytes == 0 {
			return math.MaxInt64
		}
		return b.limit.Bytes
	}
	s, err := b.space()
	if err != nil {
		return math.MaxInt64 // the system does not tell what the share would be of
	}
	return int64(b.limit.Percent / 100 * float64(s.available(used+b.written)))
}

// crowded tells, for a share, whether others have taken most of the file system.
func (b *budget) crowded() (s space, left int64, crowded bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	s, err := b.space()
	if b.limit.Percent == 0 || err != nil {
		return s, 0, false
	}
	left = s.available(b.used() + b.written)
	return s, left, left < s.total()/crowdedDivisor
}

// share is the limit whatever others use.
func (b *budget) configuredLimit() int64 {
	s, err := b.space()
	if b.limit.Percent == 0 || err != nil {
		return b.limit.Bytes
	}
	return int64(b.limit.Percent / 100 * float64(s.total()))
}

// taken returns what counts against the limit.
func (b *budget) taken() (taken, reserved int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used() + b.reserved, b.reserved
}

// reserve takes n bytes, and waits for them while eviction may make room. Else it
// returns ErrFull.
func (b *budget) reserve(n int64) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.nothingToEvict = false
	var deadline <-chan time.Time
	for {
		used := b.used()
		capacity := b.capacityLocked(used)
		if used+b.reserved+n <= capacity {
			b.reserved += n
			if float64(used+b.reserved) > highWatermark*float64(capacity) {
				b.evict()
			}
			return nil
		}
		if n > capacity || b.nothingToEvict && b.reserved == 0 {
			return ErrFull
		}
		if deadline == nil {
			deadline = time.After(reserveTimeout)
		}
		if !b.waitLocked(n, deadline) {
			return ErrFull
		}
	}
}

// reserveSpare takes n bytes if nothing has to be evicted for them.
func (b *budget) reserveSpare(n int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	used := b.used()
	spare := float64(used+b.reserved+n) <= highWatermark*float64(b.capacityLocked(used))
	if spare {
		b.reserved += n
	}
	return spare
}

// waitLocked waits for a change, and reports whether one came before the deadline.
func (b *budget) waitLocked(n int64, deadline <-chan time.Time) bool {
	b.requested += n
	changed := b.changed.Wait()
	if !b.nothingToEvict { // else eviction and we would wake each other until the deadline
		b.evict()
	}
	b.mu.Unlock()
	defer func() {
		b.mu.Lock()
		b.requested -= n
	}()
	select {
	case <-changed:
		return true
	case <-deadline:
		return false
	}
}

// wrote notes that n reserved bytes are on the disk.
func (b *budget) wrote(n int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.written += n
}

// release gives back what was reserved, of which written bytes are on the disk:
// they are an object by now, or gone.
func (b *budget) release(reserved, written int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.reserved -= reserved
	b.written -= written
	b.nothingToEvict = false // what was being written may be an object by now
	b.changed.Notify()
}

// commit marks n reserved bytes as being committed, until done is called after their release. They
// count twice for a moment, which must not start an eviction.
func (b *budget) beginCommit(n int64) (done func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.committing += n
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.committing -= n
		if used := b.used(); float64(used+b.reserved) > highWatermark*float64(b.capacityLocked(used)) {
			b.evict()
		}
	}
}

// evicted says that something was, or that nothing is left to be.
func (b *budget) evicted(freed bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.nothingToEvict = !freed
	b.changed.Notify()
}

// short returns how many bytes must be evicted for the limit to be kept, or for writers that
// wait, and a little more, so that not each of them has to; 0 where there is room.
func (b *budget) shortfall() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	used := b.used()
	capacity := b.capacityLocked(used)
	if over := used + b.reserved + b.requested - capacity; over > 0 {
		return over + capacity/100
	}
	return 0
}

// excess returns how many bytes should be evicted.
func (b *budget) excess() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	used := b.used()
	capacity := b.capacityLocked(used)
	taken := used + b.reserved
	if float64(taken-b.committing) <= highWatermark*float64(capacity) && taken+b.requested <= capacity {
		return 0
	}
	return max(0, taken-min(int64(lowWatermark*float64(capacity)), capacity-b.requested))
}
