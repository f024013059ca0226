package hook

import (
	"context"
	"crypto/sha256"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/sync/singleflight"
	"golang.org/x/time/rate"

	"github.com/ringmod/ringmod/internal/refresh"
)

const (
	refreshInterval = time.Second // between orders for one path
	maxLimiters     = 1024        // paths with a pause of their own

	maxSeen = 4096
	seenTTL = 24 * time.Hour
)

// turns give orders for each path one after the other, with a pause in between.
type throttle struct {
	pending  singleflight.Group                // by path: orders that wait for the pause to end
	limiters *lru.Cache[string, *rate.Limiter] // by path
}

// take returns when an order for a path was given that began after the call: its own, or
// one that was waiting.
func (t *throttle) do(ctx context.Context, path string, send func(context.Context, refresh.Subject) error) error {
	_, err, _ := t.pending.Do(path, func() (any, error) {
		ctx := context.WithoutCancel(ctx) // others wait for this turn, too
		limiter := rate.NewLimiter(rate.Every(refreshInterval), 1)
		if existing, ok, _ := t.limiters.PeekOrAdd(path, limiter); ok {
			limiter = existing
		}
		_ = limiter.Wait(ctx) // fails only with ctx
		t.pending.Forget(path)
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return nil, send(ctx, refresh.Subject{Path: path, Below: true})
	})
	return err
}

// deliveries are those that were seen.
type deliveries struct {
	mu  sync.Mutex
	all *lru.Cache[[sha256.Size]byte, time.Time] // ids and bodies, hashed
}

// add notes a delivery, and reports whether its id or its body was seen before. forget takes
// that back.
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
