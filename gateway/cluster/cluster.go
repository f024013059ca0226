// Package cluster routes a gateway's requests to nodes, with failover, hedging and resumed downloads.
//
// docs/design/reads.md describes the read path. The package guarantees the following:
//
//   - Two nodes are never allowed to fetch the same object concurrently, even with hedging.
//   - If a coordinator fails or reports an object as missing, even during a fetch, every node that
//     may have a copy is tried first. A missing list is reported immediately.
//   - A request that arrives before any node is known waits for one for up to 5 s. With
//     Config.Restored, it then uses Config.Upstream, and later requests do not wait.
//   - Config.Upstream is used only if all nodes have been unreachable for 2 s, or were just found
//     to be. Busy nodes yield cache.Busy instead, so that overload does not shift to the upstream.
//     Upstream responses are reused for a minute while no node is reachable.
//   - A request that only unresponsive nodes can serve waits until they have been unresponsive for
//     15 s. At most 1024 requests wait at a time.
//   - A download survives the loss of its node. It resumes at the same offset on any node with the
//     same SHA-256 or, during a fetch, on the next coordinator if its content starts with the bytes
//     already sent. That coordinator ignores its negative cache. If the content differs or no node
//     is left, Read returns an error other than io.EOF.
//   - With Request.Whole, a body of known size and digest is seekable and is requested on demand.
package cluster

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"sync/atomic"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/internal/spool"
	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/rpc/conns"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/ring"
)

// smallLimit is how long anything but a zip may take. Nodes have their own,
// shorter limits for each thing that they do; this is for what adds up.
const smallTimeout = 5 * time.Minute

// Peers are the nodes; *conns.Set is.
type Peers interface {
	Get(ctx context.Context, id string, req cache.Request, o wire.Options) (*cache.Object, error)
	Usable(id string) bool
	Stats(id string) conns.Stats
	// Answers reports whether a node says at once that it is well.
	Answers(ctx context.Context, id string) bool
}

// View is the placement of objects on nodes; nil while none is known.
type View interface {
	View() *ring.View
}

// Upstream is the last resort: it fetches public modules without any node. Its
// errors are *cache.Error.
type Upstream interface {
	Get(ctx context.Context, req cache.Request) (*cache.Object, error)
}

// Config says where a Cluster is and how it reaches the nodes.
type Config struct {
	Cluster      string // its name, for messages
	Region, Zone string // our own
	Peers        Peers  // required
	View         View   // required
	// Conns connects to nodes that lack a copy. nil: none is told.
	Conns Conns
	// Upstream is asked when no node can be reached. nil: there is none.
	Upstream Upstream
	// Restored lets Upstream be used while no node is known, from 5 s after New. Set it if the
	// purges and private patterns were restored from an earlier run.
	Restored bool
	// Private are patterns of modules (as in GOPRIVATE) that Upstream is never
	// asked for.
	Private string
	// SpoolDir is the folder for spools. Empty: the system's for temporary files.
	SpoolDir string
	// SpoolLimit is how many bytes of spools there may be. 0 means 1 GiB; less:
	// nothing is spooled.
	SpoolLimit int64
	Pool       *wire.Pool            // of buffers; nil = one of its own
	Metrics    prometheus.Registerer // nil = none
	Logger     *slog.Logger          // nil = silent
}

// Cluster is a gateway.Cache. It is safe for concurrent use.
type Cluster struct {
	cfg         Config
	started     time.Time
	log         *slog.Logger
	metrics     *metrics
	selector    selector
	budget      *budget
	lastOutage  atomic.Pointer[time.Time] // when it was noticed last that no node can be reached; nil = some can
	noNodeSince atomic.Pointer[time.Time] // since when requests wait for the first node; nil = one is known
	outages     outages
	waiting     chan struct{} // slots of requests that wait for nodes
	fanouts     fanouts
	spools      *spool.Spools
	repairs     *repairs
	permits     chan struct{} // of last resorts
	outageCache outageCache   // what these have brought
}

// New returns a Cluster that has asked no node yet. It panics when the metrics are
// registered already.
func New(cfg Config) *Cluster {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	cfg.Pool = cmp.Or(cfg.Pool, new(wire.Pool))
	hot, _ := lru.New[module.Version, hotVersion](maxFanouts)
	c := &Cluster{
		cfg: cfg, started: time.Now(), log: cfg.Logger, budget: newBudget(),
		selector: selector{region: cfg.Region, zone: cfg.Zone, peers: cfg.Peers},
		fanouts:  fanouts{hot},
		spools:   spool.New(cfg.SpoolDir, cfg.SpoolLimit, cfg.Logger),
		waiting:  make(chan struct{}, maxWaiting),
		permits:  make(chan struct{}, maxLastResorts),
	}
	c.repairs = newRepairs(c)
	c.metrics = newMetrics(cfg.Metrics, c.spools)
	return c
}

// Run makes repairs until the end of ctx, then ends what is spooled and gives the
// disk back. Get works before and after, but spools nothing after.
func (c *Cluster) Run(ctx context.Context) error {
	c.repairs.run(ctx)
	c.spools.Close()
	return nil
}

// Drop lets go of what has just been purged.
func (c *Cluster) Drop(purged func(name string) bool) {
	c.spools.Purge(purged)
	c.outageCache.drop(purged)
}

// Get answers req. Its errors are *cache.Error, or that of ctx, which bounds the
// body too.
func (c *Cluster) Get(ctx context.Context, req cache.Request) (*cache.Object, error) {
	var obj *cache.Object
	var err error
	if req.Target.Kind == target.Zip {
		obj, err = c.getZip(ctx, req)
	} else {
		obj, err = c.getSmall(ctx, req)
	}
	c.metrics.request(obj, err)
	return obj, err
}

// small answers what is not a zip: read to its end unless it is surprisingly
// large.
func (c *Cluster) getSmall(ctx context.Context, req cache.Request) (*cache.Object, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, smallTimeout, errSmallTimeout)
	obj, err := c.getSmallWithRetry(ctx, req)
	if err != nil {
		cancel()
		if errors.Is(context.Cause(ctx), errSmallTimeout) {
			err = &cache.Error{Reason: cache.Slow, Text: "no response within " + smallTimeout.String(), Err: err}
		}
		return nil, err
	}
	if _, buffered := obj.Body.(*spool.MemoryBody); buffered {
		cancel()
		return obj, nil
	}
	obj.Body = &spool.ReleasingBody{ReadCloser: obj.Body, Done: cancel}
	return obj, nil
}

var errSmallTimeout = errors.New("request for a small object timed out")

// smallWithin asks anew, once, when a body breaks that cannot be resumed, such as
// a list of which every node has another.
func (c *Cluster) getSmallWithRetry(ctx context.Context, req cache.Request) (*cache.Object, error) {
	q := query{req: req}
	obj, from, err := c.getBuffered(ctx, q, cache.MaxText)
	if from.Object != nil && err != nil && ctx.Err() == nil && canResume(err, true) {
		q.avoid = from.node.id
		obj, _, err = c.getBuffered(ctx, q, cache.MaxText)
	}
	return obj, asError(err)
}

// held finds an object and reads it into memory if it has up to limit bytes. from is what it
// has found, zero where that has failed.
func (c *Cluster) getBuffered(ctx context.Context, q query, limit int64) (obj *cache.Object, from reply, err error) {
	r, err := c.findOrFetch(ctx, q)
	if err != nil {
		return nil, reply{}, err
	}
	obj = c.object(ctx, q, r)
	if _, inMemory := obj.Body.(*spool.MemoryBody); inMemory || obj.Size < 0 || obj.Size > limit {
		return obj, r, nil
	}
	defer obj.Body.Close()
	data, err := obj.ReadAll(limit)
	if err != nil {
		return nil, r, err
	}
	buffered := *obj
	buffered.Body = &spool.MemoryBody{ReadSeeker: bytes.NewReader(data)}
	return &buffered, r, nil
}

// direct answers a zip without a spool. A fill that fails while it is held back, by
// upstream or by its node, is followed by a copy, of whatever size.
func (c *Cluster) getUnspooled(ctx context.Context, q query) (*cache.Object, error) {
	obj, from, err := c.getBuffered(ctx, q, cache.MaxSmallZip)
	if from.Object != nil && err != nil && (isFillFailure(err) || canResume(err, false)) {
		q.copiesOnly, q.avoid = true, from.node.id
		if copied, _, copyErr := c.getBuffered(ctx, q, cache.MaxSmallZip); copyErr == nil {
			return copied, nil
		}
	}
	return obj, asError(err)
}

// zip answers a zip by way of a spool, if there is one or req does not need all of it, and
// there is room.
func (c *Cluster) getZip(ctx context.Context, req cache.Request) (*cache.Object, error) {
	own := query{req: req, slow: true}
	var obj *cache.Object
	var joined bool
	var err error
	if req.Whole {
		obj, err = c.spools.Whole(ctx, req)
	} else {
		obj, joined, err = c.spools.Get(ctx, req, spool.Source{
			Open: func(ctx context.Context, slow bool) (*cache.Object, error) {
				return c.getUnspooled(ctx, query{req: req, slow: slow})
			},
			Rest: func(size int64, at spool.Position) (io.ReadCloser, error) { return c.openAt(ctx, own, size, at) },
		})
	}
	switch {
	case obj == nil && err == nil:
		return c.getUnspooled(ctx, own)
	case joined && req.Mode == cache.AllowFill && isFillFailure(err):
		// A copy may have come after the spool had looked, and before this request.
		req.Mode = cache.OnlyIfCached
		if obj, copyErr := c.getZip(ctx, req); copyErr == nil {
			return obj, nil
		}
	}
	return obj, err
}

// overload is the answer when the nodes that could have answered are busy.
func overloadError(err error) error { return orBusy(err, "the nodes are overloaded") }

// asError returns err as Get's errors are.
func asError(err error) error {
	if err == nil || isContextError(err) {
		return err
	}
	return orBusy(err, "the transfer failed on every node that has a copy")
}

func orBusy(err error, text string) error {
	if e, ok := errors.AsType[*cache.Error](err); ok {
		return e
	}
	return &cache.Error{Reason: cache.Busy, RetryAfter: time.Second, Text: text, Err: err}
}

// isOver reports whether err is the end of a context.
func isContextError(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}
