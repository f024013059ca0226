package cluster

import (
	"context"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// reply is a successful response and the node that sent it.
type reply struct {
	*cacheapi.Object

	node    candidate // zero for a direct upstream fetch
	release func()    // must be called when Body is no longer needed
}

func (r reply) close() {
	_ = r.Body.Close()
	r.release()
}

// outcome is the result of one call to a node.
type outcome struct {
	reply

	err error
}

// race is a set of concurrent calls, of which at most one result is used.
type race struct {
	c        *Cluster
	outcomes chan outcome                  // buffered, so that no call blocks
	calls    map[string]context.CancelFunc // by node ID
	running  int                           // calls whose outcome has not been received
}

func (c *Cluster) race(size int) *race {
	return &race{c: c, outcomes: make(chan outcome, size), calls: make(map[string]context.CancelFunc, size)}
}

// start calls n in a new goroutine. The caller must either receive from r.outcomes and decrement
// r.running, or call r.end.
func (r *race) start(ctx context.Context, q query, n candidate, mode cacheapi.Mode) {
	ctx, cancel := context.WithCancel(ctx)
	r.calls[n.id] = cancel
	r.running++
	go func() { r.outcomes <- r.c.call(ctx, cancel, q, n, mode) }()
}

// end cancels all calls except the winner's, if any, and closes the replies not yet received.
func (r *race) end(winner string) {
	for id, cancel := range r.calls {
		if id != winner {
			cancel()
		}
	}
	if r.running == 0 {
		return
	}
	go func() {
		for range r.running {
			if o := <-r.outcomes; o.err == nil {
				o.close()
			}
		}
	}()
}

// call sends q to node n. The cancel function must cancel ctx; it is called immediately on error,
// and otherwise when the reply is closed.
func (c *Cluster) call(ctx context.Context, cancel context.CancelFunc, q query, n candidate, mode cacheapi.Mode) outcome {
	req := q.req
	req.Mode = mode
	o := wire.Options{
		Pool: c.cfg.Pool, Resume: q.resume, First: firstTimeout(n, mode),
		// CRCs are enough for a zip, because the go command verifies it against go.sum anyway.
		CRCOnly:  q.req.Target.Kind == target.Zip,
		Narrow:   q.slow,
		Started:  q.first.sentTo(n.id),
		OnHeader: func(h *ringmodv1.Header) { c.hotVersions.record(req.Target, h.GetFanout()) },
	}
	if !n.replica && n.rank < q.spread {
		o.Fanout = q.spread
	}
	obj, err := c.get(ctx, n.id, req, o)
	if o.Fanout > 0 {
		c.metrics.spread(err)
	}
	if ctx.Err() == nil && !unresponsive(err) {
		c.outages.end(n.id)
	}
	if err != nil {
		cancel()
	}
	return outcome{reply{obj, n, cancel}, err}
}

func (c *Cluster) get(ctx context.Context, id string, req cacheapi.Request, o wire.Options) (_ *cacheapi.Object, err error) {
	defer work.Recover(ctx, c.log, "requesting an object", &err)
	return c.cfg.Peers.Get(ctx, id, req, o)
}

// firstTimeout returns the timeout for n's first message, or 0 for the default, wire.Silence. The
// default applies if n is believed to be up and the call may start a fill or goes to another
// region, because failing over early then costs more than waiting. Other calls get a shorter
// timeout, which still outlasts one heartbeat in case the call joins a running fill.
func firstTimeout(n candidate, mode cacheapi.Mode) time.Duration {
	if n.usable && (n.far || mode == cacheapi.AllowFill) {
		return 0
	}
	return min(wire.Silence, max(4*n.stats.P95, wire.Heartbeat)+wire.Heartbeat/2)
}
