package hook

import (
	"context"
	"crypto/sha256"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/sync/singleflight"
	"golang.org/x/time/rate"

	"github.com/ringmod/ringmod/internal/cluster/refresh"
)

const (
	refreshInterval = time.Second // minimum time between refreshes of one path
	maxLimiters     = 1024        // maximum paths whose rate limiter is kept

	maxSeen = 4096
	seenTTL = 24 * time.Hour
)

type throttle struct {
	pending  singleflight.Group                // refreshes that are waiting for their limiter, by path
	limiters *lru.Cache[string, *rate.Limiter] // by path
}

// do refreshes path, or joins a refresh that is still waiting for its limiter, and returns the
// result. Either way, the refresh starts after do is called, so it covers the caller's push.
func (t *throttle) do(ctx context.Context, path string, send func(context.Context, refresh.Subject) error) error {
	_, err, _ := t.pending.Do(path, func() (any, error) {
		ctx := context.WithoutCancel(ctx) // other callers share this refresh
		limiter := rate.NewLimiter(rate.Every(refreshInterval), 1)
		if existing, ok, _ := t.limiters.PeekOrAdd(path, limiter); ok {
			limiter = existing
		}
		_ = limiter.Wait(ctx) // cannot fail, because ctx is never canceled
		t.pending.Forget(path)
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return nil, send(ctx, refresh.Subject{Path: path, Below: true})
	})
	return err
}

type deliveries struct {
	mu  sync.Mutex
	all *lru.Cache[[sha256.Size]byte, time.Time] // when each delivery was seen, by the hash of its ID or body
}

// add records a delivery and returns a function that removes the record. If the ID or body was seen
// within seenTTL, it reports a replay instead.
func (d *deliveries) add(id string, body []byte) (forget func(), replayed bool) {
	keys := [][sha256.Size]byte{sha256.Sum256(append([]byte("body:"), body...))}
	if id != "" {
		keys = append(keys, sha256.Sum256([]byte("id:"+id)))
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, key := range keys {
		if at, seen := d.all.Peek(key); seen && time.Since(at) < seenTTL {
			return nil, true
		}
	}
	for _, key := range keys {
		d.all.Add(key, time.Now())
	}
	return func() {
		for _, key := range keys {
			d.all.Remove(key)
		}
	}, false
}
