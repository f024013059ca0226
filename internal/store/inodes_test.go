package store

import (
	"testing"
)

func TestShortageOfInodesCausesEvictionLikeOneOfBytes(t *testing.T) {
	t.Parallel()
	const used = 10 << 20
	for name, tt := range map[string]struct {
		inodes inodes
		evicts bool
	}{
		"no limit":            {inodes{own: 900}, false},
		"plenty":              {inodes{total: 1e6, free: 9e5, own: 900}, false},
		"half used":           {inodes{total: 1000, free: 450, own: 500}, false},
		"nearly all used":     {inodes{total: 1000, free: 100, own: 800}, true},
		"used by other files": {inodes{total: 1e6, free: 100, own: 800}, true},
	} {
		roomy := space{used: used, free: 1 << 40, inodes: tt.inodes}
		b := newBudget(Limit{Percent: 90}, func() int64 { return used }, func() (space, error) { return roomy, nil }, func() {})
		if excess := b.excess(); (excess > 0) != tt.evicts || excess > used/4 {
			t.Errorf("%s: %d of %d bytes are to be evicted", name, excess, used)
		}
	}
}

func TestInodesAreBlamedOnlyWhileBytesAreFree(t *testing.T) {
	t.Parallel()
	few := inodes{total: 1000, free: 64, own: 800}
	for free, want := range map[int64]bool{32 << 10: false, 1 << 30: true} {
		if got := (space{used: 1 << 30, free: free, inodes: few}).lacksInodes(true); got != want {
			t.Errorf("%d free bytes: got %v, want %v", free, got, want)
		}
	}
}
