// Package readahead predicts and prefetches the objects that go commands are about to request.
//
// The go command limits its concurrent requests to the number of CPUs, and sends them in a
// predictable order (see docs/design/readahead.md). A run is a burst of requests from one client,
// starting at its first miss. Each run has a prefetch window per kind of object, which grows while
// predictions are correct and shrinks to zero when they are not.
//
// The package guarantees the following:
//
//   - Prefetching pauses when unused bytes exceed 5% of all bytes fetched in an hour, plus 4 MiB.
//   - A run waits a second before it retries a prefetch that a node refused.
//   - A memory hit for a client without a run costs one atomic load.
package readahead

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/target"
)

const (
	idleTimeout      = 10 * time.Second // without a request ends a run
	backoff          = time.Second      // after a node has refused something
	maxRuns          = 512
	maxTotalNames    = 1 << 19 // names that all runs remember, some 60 MB
	maxFetchesPerRun = 40      // objects that are fetched ahead at the same time for a run
	maxFetches       = 256     // and for all runs
)

// Object is what was fetched ahead.
type Object struct {
	Text    []byte // of anything but a zip
	Size    int64
	Fetched bool // from upstream; else the cluster had it
}

// Config says what a Reader works with.
type Config struct {
	// Fetch has the cluster fetch t after all that clients wait for. Required.
	Fetch func(ctx context.Context, t target.Target) (Object, error)
	// Skip reports whether t need not or must not be fetched ahead. Required.
	Skip    func(t target.Target) bool
	Metrics prometheus.Registerer // nil: not measured
}

// Reader reads ahead for all clients of a gateway. A nil Reader does nothing.
type Reader struct {
	cfg     Config
	metrics *metrics

	ctx     context.Context //nolint:containedctx // of all fetches, ended by Close
	cancel  context.CancelFunc
	fetches sync.WaitGroup
	active  atomic.Int32 // runs

	mu      sync.Mutex
	closed  bool
	runs    map[uint64]*run
	swept   time.Time
	names   int // that they remembered then
	running int // fetches
	ledger  ledger
}

// New returns a Reader that has seen no request.
func New(cfg Config) *Reader {
	ctx, cancel := context.WithCancel(context.Background())
	r := &Reader{cfg: cfg, ctx: ctx, cancel: cancel, runs: make(map[uint64]*run)}
	r.metrics = newMetrics(cfg.Metrics, r)
	r.ledger.metrics = r.metrics
	return r
}

// Close ends all fetches.
func (r *Reader) Close() {
	if r == nil {
		return
	}
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	r.cancel()
	r.fetches.Wait()
}

// Client identifies a go command. Requests of the zero Client use prefetched objects and add to the
// fetched bytes, but never start or steer a run.
type Client struct {
	ID   uint64 // of all its requests
	Conn uint64 // of those on the same connection, one after the other; 0: not known
}

// Question is a request of a client. A nil Question is not followed.
type Question struct {
	reader *Reader
	client Client
	target target.Target
	run    *run // that knows of it
	done   bool // Answer has been called

	// Ahead reports that the object was fetched ahead, and is asked for the first time.
	Ahead bool
}

// Ask notes that a client asks for t, of a kind that Follows has confirmed with the same held. It
// returns nil where that tells nothing new.
func (r *Reader) Ask(client Client, t target.Target, inMemory bool) *Question {
	r.mu.Lock()
	defer r.mu.Unlock()
	i, c := r.ledger.use(t.String()), r.runs[client.ID]
	if inMemory && i == nil && (c == nil || c.requested[t.String()]) {
		r.touch(c)
		return nil
	}
	q := &Question{reader: r, client: client, target: t, run: c, Ahead: i != nil}
	if c != nil {
		if i != nil {
			c.windows[i.class].grow()
		}
		c.observeRequest(t, client.Conn)
		r.startFetches(c)
	}
	return q
}

// stay keeps a run, if there is one, from being idle. The lock is held.
func (r *Reader) touch(c *run) {
	now := time.Now()
	if c != nil {
		c.lastRequest = now
	}
	r.sweep(now)
}

// Answer records the response. text is its body, or nil for a zip. missed reports that the request
// waited for a fetch; size is then added to the fetched bytes, so it must be 0 for all but one of
// the requests that share a fetch.
//
// Answer or Failed must be called for each Question. Later calls only add their size, which lets a
// caller report it when a transfer ends.
func (q *Question) Answer(text []byte, size int64, missed bool) {
	if q == nil {
		return
	}
	r := q.reader
	r.mu.Lock()
	defer r.mu.Unlock()
	if missed {
		r.ledger.addFetched(size)
	}
	if q.done || q.client == (Client{}) {
		return
	}
	q.done = true
	c := q.run
	if c == nil && missed {
		if c = r.runFor(q.client.ID); c != nil {
			c.observeRequest(q.target, q.client.Conn)
		}
	}
	if c == nil {
		return
	}
	c.observeResponse(q.target, text)
	r.startFetches(c)
}

// Failed is Answer for an error.
func (q *Question) Failed() { q.Answer(nil, 0, false) }

// Follows reports whether requests of a kind are of interest. held says that memory answers them.
func (r *Reader) Follows(k target.Kind, inMemory bool) bool {
	if r == nil || inMemory && r.active.Load() == 0 {
		return false
	}
	return k == target.Info || k == target.Mod || k == target.Zip || k == target.List
}

// begin returns the run of a client, a new one if need be; nil where there are too many. The
// lock is held, here and below.
func (r *Reader) runFor(client uint64) *run {
	r.sweep(time.Now())
	c := r.runs[client]
	if c == nil && len(r.runs) < maxRuns && r.names < maxTotalNames {
		c = newRun()
		r.runs[client] = c
		r.active.Store(int32(len(r.runs)))
	}
	return c
}

// sweep forgets runs that are over.
func (r *Reader) sweep(now time.Time) {
	if now.Sub(r.swept) < backoff {
		return
	}
	r.swept, r.names = now, 0
	for client, c := range r.runs {
		if r.names += c.names(); now.Sub(c.lastRequest) > idleTimeout && c.fetching == 0 {
			delete(r.runs, client)
		}
	}
	r.active.Store(int32(len(r.runs)))
	r.ledger.expire(now)
}

// pump begins as many fetches as a run may have.
func (r *Reader) startFetches(c *run) {
	now := time.Now()
	r.sweep(now)
	if r.closed || !now.After(c.pausedUntil) || now.Sub(c.lastRequest) >= idleTimeout || r.ledger.overBudget(now) {
		return
	}
	for c.fetching < maxFetchesPerRun && r.running < maxFetches {
		p, ok := c.next(func(p prediction) bool { return r.skips(c, p) }, func(size int64) bool { return r.ledger.canAfford(now, size) })
		if !ok {
			return
		}
		c.fetching++
		r.running++
		r.ledger.begin(p)
		r.fetches.Go(func() { r.fetch(c, p) })
	}
}

// skips reports whether an object is here, being fetched ahead, or out of date.
func (r *Reader) skips(c *run, p prediction) bool {
	return r.ledger.has(p) || r.cfg.Skip(p.target) || p.class == tentativeMod && c.graph.isObsolete(p.target)
}

func (r *Reader) fetch(c *run, p prediction) {
	obj, err := r.cfg.Fetch(r.ctx, p.target)
	r.mu.Lock()
	defer r.mu.Unlock()
	c.fetching--
	r.running--
	switch {
	case err != nil:
		r.ledger.fail(p.target, err)
		c.observeError(err)
	default:
		r.ledger.end(p.target, obj)
		c.observePrefetch(p, obj)
	}
	r.startFetches(c)
}
