package gateway

import (
	"context"
	"path"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/work"
)

// A request waits for a recheck for at most recheckWait, because the nodes may be down.
const recheckInterval, recheckWait, recheckTimeout = time.Minute, 250 * time.Millisecond, 10 * time.Second

// recheck reports whether e may still be served. The nodes replace a file that no checksum database
// covers if it loses a conflict, and its version then leaves the memory.
func (g *Gateway) recheck(x *exchange, e *entry) bool {
	if e.recheckAt == nil {
		return true
	}
	if due := e.recheckAt.Load(); x.start.Before(*due) || !e.recheckAt.CompareAndSwap(due, new(x.start.Add(recheckInterval))) {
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
