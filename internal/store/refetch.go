package store

import (
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/ringmod/ringmod/internal/work/lru"
)

const (
	// earlyEviction is the time after its last use in which a version is still in use.
	earlyEviction = 24 * time.Hour
	// refetchWindow is the period of Usage.Refetched.
	refetchWindow = time.Hour
	maxRefetches  = 4096
)

// refetches counts the zips that clients request again after their eviction. Only those show that a disk is too
// small: a scan or an import also causes evictions, but of files that nobody needs again.
type refetches struct {
	requested lru.Cache[uint64, time.Time] // by version; unlike its uses, they exclude imports and replication
	evicted   lru.Cache[uint64, time.Time] // those that were in use

	mu    sync.Mutex
	times []time.Time
}

func newRefetches() *refetches {
	requested := lru.New[uint64, time.Time](maxEvictedNames)
	evicted := lru.New[uint64, time.Time](maxEvictedNames)
	return &refetches{requested: requested, evicted: evicted}
}

func (r *refetches) noteEviction(v *version) {
	key := xxhash.Sum64String(v.name)
	requested, _ := r.requested.Peek(key)
	if time.Since(requested) < earlyEviction && slices.Contains(v.suffixes, "zip") {
		r.evicted.Add(key, time.Now())
	}
}

// count returns the number in the last refetchWindow.
func (r *refetches) count() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.times = slices.DeleteFunc(r.times, func(t time.Time) bool { return time.Since(t) > refetchWindow })
	return len(r.times)
}

// NoteRequest records that a client has requested a zip, which need not be stored. See Usage.Refetched.
func (d *Disk) NoteRequest(name string) {
	r, key := d.refetches, xxhash.Sum64String(versionOf(name))
	r.requested.Add(key, time.Now())
	at, _ := r.evicted.Peek(key)
	if r.evicted.Remove(key) && time.Since(at) < evictedNameTTL {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.times = append(r.times[max(0, len(r.times)-maxRefetches+1):], time.Now())
	}
}
