package store

import (
	"cmp"
	"errors"
	"math"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/work"
)

var (
	// ErrFull means that an object does not fit within the disk limit.
	ErrFull = errors.New("disk limit reached")
	// ErrReadOnly means that the disk is full or failing and currently refuses writes.
	ErrReadOnly = errors.New("the disk is not writable")
)

const (
	// Eviction starts above highWatermark and stops at lowWatermark, as fractions of the limit.
	highWatermark = 0.90
	lowWatermark  = 0.85
	// spareWatermark is where prefetching normally stops, leaving room before eviction starts.
	spareWatermark = 0.88
	// importWatermark is how much of the limit imports may make unevictable. It leaves a tenth for downloads.
	importWatermark = highWatermark - 0.10
	// overhead estimates an object's extra space: its index entry and the rest of its last block.
	overhead = 4 << 10
	// reserveStep is the reservation increment for objects of unknown length.
	reserveStep = 4 << 20
	// reserveTimeout is how long a writer waits for eviction to free space.
	reserveTimeout = 5 * time.Second
	// crowdedDivisor sets the low-space threshold: a file system is crowded if other files leave
	// less than 1/crowdedDivisor of it for the cache.
	crowdedDivisor = 10
)

// charge returns how many bytes of the disk limit an object of the given size uses.
func charge(size int64) int64 { return size + overhead }

// budget enforces the disk limit. Writers reserve space before they write, and a reservation is
// granted only if used plus reserved bytes stay within the limit.
type budget struct {
	limit Limit
	used  func() int64          // returns the bytes in use, excluding reservations
	space func() (space, error) // returns the file system's used and free space
	evict func()                // requests an eviction pass; must not block

	mu             sync.Mutex
	reserved       int64          // bytes reserved for writes in progress
	written        int64          // reserved bytes that are already on disk
	committing     int64          // reserved bytes that are being committed; b.used may already include them
	requested      int64          // bytes that blocked writers are waiting for
	nothingToEvict bool           // the last eviction pass needed space but freed none
	generation     uint64         // incremented when an eviction pass in progress becomes outdated
	changed        work.Broadcast // notified when space may have become available
}

func newBudget(limit Limit, used func() int64, space func() (space, error), evict func()) *budget {
	return &budget{limit: limit, used: used, space: space, evict: evict}
}

// capacity returns the current limit in bytes, or math.MaxInt64 if there is none.
func (b *budget) capacity() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.capacityLocked(b.used())
}

func (b *budget) capacityLocked(used int64) int64 {
	if b.limit.Percent == 0 {
		return cmp.Or(b.limit.Bytes, math.MaxInt64)
	}
	s, err := b.space()
	if err != nil {
		return math.MaxInt64 // the file system's size is unknown
	}
	taken := used + b.written
	return int64(b.limit.Percent / 100 * float64(min(s.available(taken), s.inodes.available(taken))))
}

// crowded reports whether a percentage limit is set and other files use most of the file system.
// left is the space that they do not use.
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

// configuredLimit returns the limit in bytes as it would be with no other files on the file system.
func (b *budget) configuredLimit() int64 {
	s, err := b.space()
	if b.limit.Percent == 0 || err != nil {
		return b.limit.Bytes
	}
	return int64(b.limit.Percent / 100 * float64(s.total()))
}

// taken returns the bytes that count against the limit, and how many of them are reservations.
func (b *budget) taken() (taken, reserved int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used() + b.reserved, b.reserved
}

// reserve reserves n bytes, waiting up to reserveTimeout for space, or returns ErrFull.
func (b *budget) reserve(n int64) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.reconsiderLocked()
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
		nothingToFree := b.nothingToEvict && b.reserved == 0
		if n > capacity || nothingToFree {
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

// reserveSpare reserves n bytes and returns true, unless reserving would trigger eviction.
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

// waitLocked requests eviction and waits for space with b.mu unlocked. It returns false on timeout.
func (b *budget) waitLocked(n int64, deadline <-chan time.Time) bool {
	b.requested += n
	changed := b.changed.Wait()
	if !b.nothingToEvict { // otherwise this writer and the evictor would wake each other until the deadline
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

// wrote records that n reserved bytes have been written to disk.
func (b *budget) wrote(n int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.written += n
}

// release ends a reservation. The written argument is the total that was passed to b.wrote.
func (b *budget) release(reserved, written int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.reserved -= reserved
	b.written -= written
	b.reconsiderLocked() // a newly committed object may be evictable
	b.changed.Notify()
}

// beginCommit marks n reserved bytes as being committed. They briefly count as both used and
// reserved, which must not trigger eviction. Call done after releasing the reservation.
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

// beginEviction starts an eviction pass. Calling done wakes blocked writers; freed is false if
// nothing could be evicted. That result fails the writers only if the pass is not outdated.
// Otherwise they request another pass.
func (b *budget) beginEviction() (done func(freed bool)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	generation := b.generation
	return func(freed bool) {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.nothingToEvict = !freed && generation == b.generation
		b.changed.Notify()
	}
}

// reconsider records that another eviction pass may free space, whatever the last one found and the
// one in progress finds.
func (b *budget) reconsider() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.reconsiderLocked()
}

func (b *budget) reconsiderLocked() {
	b.nothingToEvict = false
	b.generation++
}

// shortfall returns how many bytes to evict to stay within the limit and satisfy blocked writers,
// plus 1% of the limit so that the next writers do not block too. It is 0 if there is enough space.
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

// excess returns how many bytes to evict to get down to lowWatermark and make room for blocked
// writers. It is 0 while usage is within highWatermark and those writers fit within the limit.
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

// hasWaiter reports whether a write is waiting for room.
func (b *budget) hasWaiter() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.requested > 0
}

// Overhead is the number of bytes that each object counts against the limit in addition to its size.
const Overhead = overhead
