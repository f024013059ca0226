package document

import (
	"context"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/route"
)

// maxRenewed bounds Documents.renewed. A full map is cleared, costing one fetch per document.
const maxRenewed = 64 << 10

// isFresh reports whether doc is younger than FreshFor and postdates the latest refresh order.
func (d *Documents) isFresh(t target.Target, doc document) bool {
	if age := time.Since(doc.Fetched); doc.origin != fromSource || age < 0 || age >= FreshFor {
		return false
	}
	number := d.Jobs.Orders.Latest(t.Path).Number
	if number == 0 {
		return true
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.renewed[t.String()] >= number
}

// markRenewed records that a document postdates the given refresh order. d.mu must be held.
func (d *Documents) markRenewed(name string, number uint64) {
	if number <= d.renewed[name] {
		return
	}
	if len(d.renewed) >= maxRenewed {
		clear(d.renewed)
	}
	d.renewed[name] = number
}

type getter func(context.Context, cacheapi.Request) (*cacheapi.Object, error)

// Renew makes t's coordinator fetch t again; see node.Node.Renew for the results. If this node is
// the coordinator, the requests are passed to the self callback.
func (d *Documents) Renew(ctx context.Context, t target.Target, number uint64, self getter) (body []byte, changed bool, err error) {
	failover := d.Routes.Failover()
	err = failover.Run(ctx, t, failover.First(t), func(ctx context.Context, c route.Coordinator) (err error) {
		get := self
		if !c.Self {
			get = func(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
				return d.Routes.Peers.Coordinate(ctx, c.ID, req)
			}
		}
		body, changed, err = renewAt(ctx, t, number, get)
		return err
	})
	return body, changed, err
}

// renewAt makes a coordinator fetch t again, and compares its copies from before and after.
func renewAt(ctx context.Context, t target.Target, number uint64, get getter) (body []byte, changed bool, err error) {
	old, err := get(ctx, cacheapi.Request{Target: t, Mode: cacheapi.Peek, Hops: 1})
	before, err := cacheapi.ReadAtMost(old, err, upstream.Limit(t.Kind))
	had := err == nil
	if !had && t.Kind == target.Latest {
		return nil, false, nil // an @latest that the coordinator has not cached needs no refresh
	}
	obj, err := get(ctx, cacheapi.Request{Target: t, Mode: cacheapi.Coordinate, Hops: 1, Refresh: number})
	if isPurgedLatest(t, err) { // not an error: a replacement for the purged version is chosen when a client requests @latest
		return nil, false, nil
	}
	switch body, err = cacheapi.ReadAtMost(obj, err, upstream.Limit(t.Kind)); {
	case err != nil:
		return nil, false, err
	case obj.Stale:
		return body, false, errStillStale
	default:
		return body, !had || string(before) != string(body), nil
	}
}

var errStillStale = &cacheapi.Error{Reason: cacheapi.Broken, Text: "failed to refresh from upstream; the cached data is kept and the next request will retry (see 'ringmod explain')"}
