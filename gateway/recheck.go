package gateway

import (
	"context"
	"path"
	"strings"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

// A request waits for a recheck for at most recheckWait, because the nodes may be down.
const recheckInterval, recheckWait, recheckTimeout = time.Minute, 250 * time.Millisecond, 10 * time.Second

// maxPendingUses limits the rechecks that no request waits for.
const maxPendingUses = 1 << 14

// recheck reports whether e may still be served. At most once per recheckInterval, it reads e from a node, which counts
// that as a use for eviction.
//
// The request waits only for a file that no checksum database covers. The nodes replace such a file if it loses a conflict,
// and its version then leaves the memory.
func (g *Gateway) recheck(x *exchange, e *entry) bool {
	if e.recheckAt == nil {
		return true
	}
	if due := e.recheckAt.Load(); x.start.Before(*due) || !e.recheckAt.CompareAndSwap(due, new(x.start.Add(recheckInterval))) {
		return true
	}
	if !e.replaceable {
		g.queueUse(e.target)
		return true
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(x.r.Context()), recheckTimeout)
	changed, _ := work.Within(recheckWait, func() (changed bool, _ error) {
		defer cancel()
		defer work.Recover(ctx, g.log, "comparing a file with the nodes' copy", nil)
		obj, err := g.get(ctx, cacheapi.Request{Target: e.target, Mode: cacheapi.OnlyIfCached, Whole: true})
		if err != nil {
			return false, err
		}
		if changed = obj.SHA256 != [32]byte{} && obj.SHA256 != e.sha256; changed {
			prefix := strings.TrimSuffix(e.target.String(), path.Ext(e.target.String()))
			g.Drop(func(name string) bool { return strings.TrimSuffix(name, path.Ext(name)) == prefix })
		}
		return changed, obj.Body.Close()
	}, func(bool, error) {})
	return !changed
}

// pendingUses is the queue of the files to read from the nodes, one at a time. It has no goroutine while it is empty.
type pendingUses struct {
	mu    sync.Mutex
	files []target.Target // the first is in progress
}

func (g *Gateway) queueUse(t target.Target) {
	g.uses.mu.Lock()
	defer g.uses.mu.Unlock()
	if len(g.uses.files) < maxPendingUses {
		g.uses.files = append(g.uses.files, t)
	}
	if len(g.uses.files) == 1 {
		go g.reportUses(t)
	}
}

// reportUses empties the queue, whose first file is t.
func (g *Gateway) reportUses(t target.Target) {
	for more := true; more; {
		err := g.reportUse(t)
		g.uses.mu.Lock()
		g.uses.files = g.uses.files[1:]
		if cacheapi.IsOutage(err) { // later hits repeat them
			g.uses.files = nil
		}
		if more = len(g.uses.files) > 0; more {
			t = g.uses.files[0]
		}
		g.uses.mu.Unlock()
	}
}

func (g *Gateway) reportUse(t target.Target) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), recheckTimeout)
	defer cancel()
	defer work.Recover(ctx, g.log, "reporting the use of a file", &err)
	return cacheapi.Discard(g.cfg.Cache.Get(ctx, cacheapi.Request{Target: t, Mode: cacheapi.OnlyIfCached, Whole: true}))
}
