package cluster

import (
	"context"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// reply is an object as a node has answered it.
type reply struct {
	*cache.Object

	node    candidate // zero where it was upstream
	release func()    // to be called when Body is done with
}

// close gives up r.
func (r reply) close() {
	_ = r.Body.Close()
	r.release()
}

// outcome is how a call has ended.
type outcome struct {
	reply

	err error
}

// race is a question to several nodes side by side, of which one wins.
type race struct {
	c        *Cluster
	outcomes chan outcome                  // with room for all
	calls    map[string]context.CancelFunc // by node
	running  int                           // calls whose outcome was not taken
}

func (c *Cluster) race(size int) *race {
	return &race{c: c, outcomes: make(chan outcome, size), calls: make(map[string]context.CancelFunc, size)}
}

// start asks n. The outcome has to be taken, or left to end.
func (r *race) start(ctx context.Context, q query, n candidate, mode cache.Mode) {
	ctx, cancel := context.WithCancel(ctx)
	r.calls[n.id] = cancel
	r.running++
	go func() { r.outcomes <- r.c.call(ctx, cancel, q, n, mode) }()
}

// end cancels all calls but the one to winner, "" for all.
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

// call asks one node. cancel ends ctx, which it does at once after an error.
func (c *Cluster) call(ctx context.Context, cancel context.CancelFunc, q query, n candidate, mode cache.Mode) outcome {
	req := q.req
	req.Mode = mode
	o := wire.Options{
		Pool: c.cfg.Pool, Resume: q.resume, First: firstTimeout(n, mode),
		// A client of a zip hashes what is in it (go.sum).
		CRCOnly:  q.req.Target.Kind == target.Zip,
		Narrow:   q.slow,
		OnHeader: func(h *ringmodv1.Header) { c.fanouts.record(req.Target, h.GetFanout()) },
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

func (c *Cluster) get(ctx context.Context, id string, req cache.Request, o wire.Options) (_ *cache.Object, err error) {
	defer work.Recover(ctx, c.log, "requesting an object", &err)
	return c.cfg.Peers.Get(ctx, id, req, o)
}

// firstLimit is how long n may take for its first message, 0 for as long as
// between two. What it holds comes soon; if it has joined a fill, the first sign
// of life comes after a heartbeat. Where a fill may begin, or the way is long,
// leaving early costs more than waiting; but not where the node is believed to be
// dead.
func firstTimeout(n candidate, mode cache.Mode) time.Duration {
	if n.usable && (n.far || mode == cache.AllowFill) {
		return 0
	}
	return min(wire.Silence, max(4*n.stats.P95, wire.Heartbeat)+wire.Heartbeat/2)
}
