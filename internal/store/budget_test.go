package store

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// fakeDisk supplies the callbacks of a budget.
type fakeDisk struct {
	used          int64
	space         space
	evictRequests int
}

func (f *fakeDisk) budget(limit Limit) *budget {
	return newBudget(limit, func() int64 { return f.used }, func() (space, error) { return f.space, nil }, func() { f.evictRequests++ })
}

func TestPercentageLimitExcludesSpaceUsedByOtherFiles(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name               string
		used, others, free int64
		capacity, excess   int64
	}{
		{"no other files", 500, 0, 500, 900, 0},
		{"above the high watermark", 850, 0, 150, 900, 85},
		{"other files use half", 100, 500, 400, 450, 0},
		{"other files shrink the limit", 450, 500, 50, 450, 68},
		{"other files use nearly all space", 0, 950, 50, 45, 0},
		{"no free space", 100, 900, 0, 90, 24},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			f := &fakeDisk{used: test.used, space: space{used: test.used + test.others, free: test.free}}
			b := f.budget(Limit{Percent: 90})
			if got := b.capacity(); got != test.capacity {
				t.Errorf("capacity %d, want %d", got, test.capacity)
			}
			if got := b.excess(); got != test.excess {
				t.Errorf("excess %d, want %d", got, test.excess)
			}
			if err := b.reserve(max(1, test.capacity+1)); !errors.Is(err, ErrFull) {
				t.Errorf("reserving more than the capacity: %v, want %v", err, ErrFull)
			}
		})
	}
}

// The file system reports the bytes of an unfinished write as used space. The budget must not
// attribute them to other files.
func TestPartialWritesDoNotShrinkAPercentageLimit(t *testing.T) {
	t.Parallel()
	f := &fakeDisk{used: 100, space: space{used: 100, free: 900}}
	b := f.budget(Limit{Percent: 50})
	if err := b.reserve(300); err != nil {
		t.Fatal(err)
	}
	f.space = space{used: 300, free: 700}
	b.wrote(200)
	if got := b.capacity(); got != 500 {
		t.Errorf("capacity %d, want 500", got)
	}
	b.release(300, 200)
	if taken, reserved := b.taken(); taken != 100 || reserved != 0 {
		t.Errorf("%d taken, %d reserved at the end, want 100 and 0", taken, reserved)
	}
}

func TestReserveWaitsForEvictionToFreeSpace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := &fakeDisk{used: 900}
		b := f.budget(Limit{Bytes: 1000})
		time.AfterFunc(time.Second, func() {
			b.mu.Lock()
			f.used = 500
			b.mu.Unlock()
			b.beginEviction()(true)
		})
		start := time.Now()
		if err := b.reserve(200); err != nil || time.Since(start) != time.Second {
			t.Errorf("got %v after %v, want room after 1 s", err, time.Since(start))
		}
		if f.evictRequests == 0 {
			t.Error("eviction was not requested")
		}

		start = time.Now() // the first reservation leaves too little space for the next one
		if err := b.reserve(400); !errors.Is(err, ErrFull) || time.Since(start) != reserveTimeout {
			t.Errorf("got %v after %v, want %v after %v", err, time.Since(start), ErrFull, reserveTimeout)
		}
		if b.requested != 0 {
			t.Errorf("%d bytes are still requested", b.requested)
		}

		b.release(200, 0)
		time.AfterFunc(time.Second, func() { b.beginEviction()(false) })
		start = time.Now() // this time, the eviction pass frees nothing
		if err := b.reserve(600); !errors.Is(err, ErrFull) || time.Since(start) != time.Second {
			t.Errorf("got %v after %v, want %v after 1 s", err, time.Since(start), ErrFull)
		}
		start = time.Now() // the next reservation is larger than the limit
		if err := b.reserve(1001); !errors.Is(err, ErrFull) || time.Since(start) != 0 {
			t.Errorf("got %v after %v, want %v immediately", err, time.Since(start), ErrFull)
		}
	})
}

// Nothing can be evicted, so the second reservation has to wait until the first is released.
func TestWaitingReservationDoesNotRequestEvictionInALoop(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var b *budget
		tries := 0
		evict := func() {
			tries++
			go func() { b.beginEviction()(false) }()
		}
		b = newBudget(Limit{Bytes: 1000}, func() int64 { return 500 }, func() (space, error) { return space{}, nil }, evict)
		if err := b.reserve(300); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(time.Second, func() { b.release(300, 0) })
		start := time.Now()
		if err := b.reserve(400); err != nil || time.Since(start) != time.Second {
			t.Errorf("got %v after %v, want room after 1 s", err, time.Since(start))
		}
		if tries > 3 {
			t.Errorf("eviction was tried %d times", tries)
		}
	})
}

func TestCommitInProgressIsNotCountedTwiceForEviction(t *testing.T) {
	t.Parallel()
	used := int64(600)
	b := newBudget(Limit{Bytes: 1000}, func() int64 { return used }, func() (space, error) { return space{}, nil }, func() {})
	if err := b.reserve(200); err != nil {
		t.Fatal(err)
	}
	done := b.beginCommit(200)
	used += 200 // the object is now indexed, but its space is still reserved
	if excess := b.excess(); excess != 0 {
		t.Errorf("at 80%% of the limit: excess = %d, want 0", excess)
	}
	b.release(200, 0)
	done()
	if used = 950; b.excess() == 0 {
		t.Error("at 95 % of the limit: excess = 0, want more")
	}
}
