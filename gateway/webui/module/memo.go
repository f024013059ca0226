package module

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/lru"
)

// entryOverhead approximates the memory of an entry beyond its key and value.
const entryOverhead = 256

type memoValue interface {
	size() int64
	// lifetime returns how long the value may be reused, or 0 for no limit.
	lifetime() time.Duration
}

type memoEntry[V any] struct {
	value V
	size  int64
	added time.Time
}

// memo is an LRU cache with a size limit that computes each missing value once at a time.
type memo[V memoValue] struct {
	limit     int64
	computing work.KeyLock

	mu      sync.Mutex
	entries lru.Unlocked[string, memoEntry[V]]
	size    int64
}

func newMemo[V memoValue](limit int64) *memo[V] {
	m := &memo[V]{limit: limit}
	m.entries = lru.NewUnlocked(math.MaxInt, func(_ string, e memoEntry[V]) { m.size -= e.size })
	return m
}

// get returns the cached value, or the result of compute. Errors are not cached.
func (m *memo[V]) get(ctx context.Context, key string, compute func() (V, error)) (value V, err error) {
	release, err := m.computing.Lock(ctx, key)
	if err != nil {
		return value, err
	}
	defer release()
	m.mu.Lock()
	e, ok := m.entries.Get(key)
	m.mu.Unlock()
	if ok && (e.value.lifetime() == 0 || time.Since(e.added) < e.value.lifetime()) {
		return e.value, nil
	}
	if value, err = compute(); err == nil {
		m.add(key, memoEntry[V]{value, value.size() + int64(len(key)) + entryOverhead, time.Now()})
	}
	return value, err
}

func (m *memo[V]) add(key string, e memoEntry[V]) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.entries.Remove(key)
	if e.size > m.limit {
		return
	}
	m.entries.Add(key, e)
	for m.size += e.size; m.size > m.limit; {
		m.entries.RemoveOldest()
	}
}
