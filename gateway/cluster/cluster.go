// Package cluster routes a gateway's requests to nodes, with failover, hedging and resumption.
// The go command never retries, so one failed request would fail a build.
//
// A request tries, in order:
//  1. A replica in the gateway's zone, or else its region, for a cached copy. Lists, @latest and queries skip
//     this step, because the coordinator's copy is the freshest.
//  2. The coordinator, which fills the object if necessary.
//  3. After a failure, the next node by rank, and then the next region.
//  4. For a public module, Config.Upstream.
//
// The nodes may only be restarting, so the client is kept waiting while they are retried (wait.go).
//
// The package guarantees:
//   - A request allows only one node at a time to fill its object, even with hedging.
//   - If a fill fails, even in mid-transfer, the replicas of all regions are searched for a copy.
//     Exceptions include a purged object and a missing list, which fail immediately.
//   - Requests wait up to 5 s for the first node to be discovered; see also Config.Restored.
//   - Config.Upstream is used only if all candidate nodes fail, normally after 2 s of retries. Busy
//     nodes yield cacheapi.Busy instead, so that overload does not shift to upstream.
//   - A download survives the loss of its node. It resumes from any copy with the same SHA-256 or,
//     during a fill, on the next coordinator if its content starts with the bytes already sent. If
//     the content differs or no node is left, Read returns an error other than io.EOF.
//   - With Request.Whole, a body of known size and digest is seekable.
//
// The limits on requests that wait for a node or fall back to upstream are here. Package conns decides
// whether a node is usable, and package fallback performs the upstream requests.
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

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/spool"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/rpc/conns"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work/lru"
	"github.com/ringmod/ringmod/internal/work/queuing"
	"github.com/ringmod/ringmod/ring"
)

// smallTimeout limits the total time for any request other than a zip, apart from its time in queues. Nodes have
// shorter timeouts for each step, but a pseudo-version may have to wait for the history of a large repository.
const smallTimeout = 30 * time.Minute

// Peers sends requests to nodes and reports their health. *conns.Set implements it.
type Peers interface {
	Get(ctx context.Context, id string, req cacheapi.Request, o wire.Options) (*cacheapi.Object, error)
	// Usable reports whether a node is up according to gossip and its circuit breaker is not open.
	Usable(id string) bool
	Stats(id string) conns.Stats
	TryLane(ctx context.Context, id string, req cacheapi.Request, limit time.Duration) conns.LaneResult
	// Answers reports whether a node passes a quick health check.
	Answers(ctx context.Context, id string) bool
}

// View provides the placement of objects on nodes. Its method returns nil until that is known.
type View interface {
	View() *ring.View
}

// Upstream fetches public modules directly, as a last resort when no node is reachable. Its errors
// are *cacheapi.Error.
type Upstream interface {
	Get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error)
}

// Config configures a Cluster.
type Config struct {
	Cluster      string // cluster name, for error messages
	Region, Zone string // location of this gateway
	Peers        Peers  // required
	View         View   // required
	// Conns is needed for publishing, refreshes and the module index, and enables read repair.
	Conns Conns
	// Upstream, if set, is used when no node is reachable.
	Upstream Upstream
	// Restored allows the use of Upstream if no node is known 5 s after New. Set it if the purges
	// and private patterns were restored from an earlier run.
	Restored bool
	// Private lists GOPRIVATE patterns of modules that are never requested from Upstream.
	Private string
	// IsPrivate reports whether a module is private on any member. If it is nil, only Private counts.
	IsPrivate func(path string) bool
	// CheckPublisher, if set, fails if a version of the module must not be published through the node.
	CheckPublisher func(ctx context.Context, node, path string) error
	// SpoolDir holds the spool files. If empty, the system's temporary directory is used.
	SpoolDir string
	// SpoolLimit is the maximum total bytes spooled. Zero means 1 GiB; negative disables spooling.
	SpoolLimit int64
	Pool       *wire.Pool            // if nil, the Cluster creates its own
	Metrics    prometheus.Registerer // optional
	Logger     *slog.Logger          // optional
}

// Cluster is a gateway.Cache. It is safe for concurrent use.
type Cluster struct {
	cfg            Config
	started        time.Time
	log            *slog.Logger
	metrics        *metrics
	selector       selector
	budget         *budget
	lastOutage     atomic.Pointer[time.Time] // when a request last failed on all nodes; nil once a node responds again
	noNodeSince    atomic.Pointer[time.Time] // when requests began waiting for the first node; nil once one is known
	outages        outages
	waiting        chan struct{} // semaphore for requests that wait for nodes
	hotVersions    hotVersions
	spools         *spool.Spools
	repairs        *repairs
	permits        chan struct{} // semaphore for direct upstream fetches
	permitsGranted atomic.Uint64
	outageCache    outageCache // recent direct upstream responses
	zips           pkgpath.Zips
}

// New returns a Cluster without contacting any node. It panics if metrics are already registered.
func New(cfg Config) *Cluster {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	cfg.Pool = cmp.Or(cfg.Pool, new(wire.Pool))
	if cfg.IsPrivate == nil {
		cfg.IsPrivate = privacy.Patterns(cfg.Private).Match
	}
	c := &Cluster{
		cfg: cfg, started: time.Now(), log: cfg.Logger, budget: newBudget(),
		selector:    selector{region: cfg.Region, zone: cfg.Zone, peers: cfg.Peers},
		hotVersions: hotVersions{lru.New[module.Version, hotVersion](maxHotVersions)},
		spools:      spool.New(cfg.SpoolDir, cfg.SpoolLimit, cfg.Logger),
		waiting:     make(chan struct{}, maxWaiting),
		permits:     make(chan struct{}, maxLastResorts),
	}
	c.repairs = newRepairs(c)
	c.metrics = newMetrics(cfg.Metrics, c.spools)
	return c
}

// Run announces objects to replicas that lack them (read repair) until ctx is done. It then aborts
// and frees all spools. Get also works before and after Run, but does not spool afterward.
func (c *Cluster) Run(ctx context.Context) error {
	c.repairs.run(ctx)
	c.spools.Close()
	return nil
}

// Drop discards the spools and cached upstream responses for which purged(name) is true.
func (c *Cluster) Drop(purged func(name string) bool) {
	c.spools.Purge(purged)
	c.outageCache.drop(purged)
}

// Get returns an object, a *cacheapi.Error or ctx's error. Canceling ctx aborts a streamed body.
func (c *Cluster) Get(ctx context.Context, req cacheapi.Request) (obj *cacheapi.Object, err error) {
	if req.Confirm != nil {
		return c.confirm(ctx, req)
	}
	switch {
	case req.Target.Kind != target.Zip:
		obj, err = c.getSmall(ctx, req)
	case req.IsHeaderOnly(): // nodes do not send the bytes of a prefetched zip
		obj, err = withoutBody(c.findOrFetch(ctx, query{req: req, slow: true}))
	default:
		obj, err = c.getZip(ctx, req)
	}
	c.metrics.request(obj, err)
	return obj, err
}

// confirm resumes a transfer at its end, which succeeds only on a node with the same content.
func (c *Cluster) confirm(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	return withoutBody(c.find(ctx, query{req: req, resume: &wire.Resume{Offset: req.Confirm.Size, SHA256: req.Confirm.SHA256}}))
}

// withoutBody closes r, and returns its object with an empty body.
func withoutBody(r reply, err error) (*cacheapi.Object, error) {
	if err != nil {
		return nil, err
	}
	defer r.close()
	obj := *r.Object
	obj.Body = &spool.MemoryBody{ReadSeeker: bytes.NewReader(nil)}
	return &obj, nil
}

// getSmall serves any object other than a zip, within smallTimeout.
func (c *Cluster) getSmall(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	obj, first := c.tryLane(ctx, req)
	if obj != nil {
		return obj, nil
	}
	if first.sent != nil {
		defer first.sent.Abandon()
	}
	limited, cancel := queuing.WithTimeout(ctx, smallTimeout)
	obj, err := c.getSmallWithRetry(limited, query{req: req, first: first})
	if err != nil {
		defer cancel()
		if limited.Err() != nil && ctx.Err() == nil {
			err = &cacheapi.Error{Reason: cacheapi.Slow, Text: "no response within " + smallTimeout.String(), Err: err}
		}
		return nil, err
	}
	if _, buffered := obj.Body.(*spool.MemoryBody); buffered {
		cancel()
		return obj, nil
	}
	obj.Body = &cacheapi.ReleasingBody{ReadCloser: obj.Body, Done: cancel}
	return obj, nil
}

// getSmallWithRetry requests an object, and starts over once if reading its body fails. This covers
// bodies that cannot be resumed, such as a version list, which may differ between nodes.
func (c *Cluster) getSmallWithRetry(ctx context.Context, q query) (*cacheapi.Object, error) {
	obj, from, err := c.getBuffered(ctx, q, cacheapi.MaxText)
	bodyFailed := from.Object != nil && err != nil
	if bodyFailed && ctx.Err() == nil && canResume(err, true) {
		q.avoid = from.node.id
		q.first = firstCall{}
		obj, _, err = c.getBuffered(ctx, q, cacheapi.MaxText)
	}
	return obj, asError(err)
}

// getBuffered finds an object and reads it into memory if its size is known and at most limit
// bytes. It also returns the reply, even if reading failed; the reply is zero if none was found.
func (c *Cluster) getBuffered(ctx context.Context, q query, limit int64) (obj *cacheapi.Object, from reply, err error) {
	r, err := c.findOrFetch(ctx, q)
	if err != nil {
		return nil, reply{}, err
	}
	obj = c.object(ctx, q, r)
	if _, inMemory := obj.Body.(*spool.MemoryBody); inMemory || obj.Size < 0 || obj.Size > limit {
		return obj, r, nil
	}
	data, err := cacheapi.ReadAtMost(obj, nil, limit)
	if err != nil {
		return nil, r, err
	}
	buffered := *obj
	buffered.Body = &spool.MemoryBody{ReadSeeker: bytes.NewReader(data)}
	return &buffered, r, nil
}

// getUnspooled serves a zip without a spool. If a small zip fails while it is being buffered, the
// client has seen nothing yet, so a cached copy of any size can replace it.
func (c *Cluster) getUnspooled(ctx context.Context, q query) (*cacheapi.Object, error) {
	obj, from, err := c.getBuffered(ctx, q, cacheapi.MaxSmallZip)
	bodyFailed := from.Object != nil && err != nil
	if bodyFailed && (isFillFailure(err) || canResume(err, false)) {
		q.copiesOnly = true
		q.avoid = from.node.id
		if copied, _, copyErr := c.getBuffered(ctx, q, cacheapi.MaxSmallZip); copyErr == nil {
			return copied, nil
		}
	}
	return obj, asError(err)
}

// getZip serves a zip through a spool if possible, and otherwise streams it from a node. A request
// with Whole set joins an existing spool but does not start one.
func (c *Cluster) getZip(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	own := query{req: req, slow: true}
	var obj *cacheapi.Object
	var joined bool
	var err error
	src := spool.Source{
		Open: func(ctx context.Context, slow bool) (*cacheapi.Object, error) {
			return c.getUnspooled(ctx, query{req: req, slow: slow})
		},
		Rest: func(size int64, at spool.Position) (io.ReadCloser, error) { return c.openAt(ctx, own, size, at) },
	}
	if req.Whole {
		obj, err = c.spools.Whole(ctx, req, src)
	} else {
		obj, joined, err = c.spools.Get(ctx, req, src)
	}
	switch {
	case obj == nil && err == nil:
		return c.getUnspooled(ctx, own)
	case joined && req.Mode == cacheapi.AllowFill && isFillFailure(err):
		// The shared download failed, but a replica may have received a copy in the meantime.
		req.Mode = cacheapi.OnlyIfCached
		if obj, copyErr := c.getZip(ctx, req); copyErr == nil {
			return obj, nil
		}
	}
	return obj, err
}

func overloadError(err error) error { return orBusy(err, "the nodes are overloaded") }

// asError returns nil, context errors and *cacheapi.Error as they are, and turns others into Busy.
func asError(err error) error {
	if err == nil || isContextError(err) {
		return err
	}
	return orBusy(err, "the transfer failed on every node that has a copy")
}

func orBusy(err error, text string) error {
	if e, ok := errors.AsType[*cacheapi.Error](err); ok {
		return e
	}
	return &cacheapi.Error{Reason: cacheapi.Busy, RetryAfter: time.Second, Text: text, Err: err}
}

func isContextError(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}
