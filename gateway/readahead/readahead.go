// Package readahead predicts and prefetches the objects that go commands are about to request.
//
// For example, "go mod download" runs against an empty cache:
//
//  1. The client requests the go.mod of A, which is a miss. The [Reader] starts a run, which
//     tracks this client's requests until it has been idle for 10 seconds.
//  2. That go.mod requires B and C, so the run predicts their go.mod files, and the Reader
//     prefetches them. Each takes a slot in a window, which limits one class of the run's predictions.
//  3. The client requests the go.mod of B, which is already cached or being fetched. The
//     prediction was correct, so the window gains four slots.
//  4. No client requests the go.mod of C. After 10 minutes, the ledger counts its bytes against
//     the waste budget, which all runs share.
//
// The gateway reports each request with [Reader.Ask], and its response with [Question.Answer]. The
// types graph, infos, build, program and updates each recognize one request pattern. A request does not say
// which command sent it, but each command has its own order:
//
//   - go mod download: the .mod of each requirement, in path order; each .info, sequentially; each .zip.
//   - go list -m all: the same .mod files, and then the .info of the whole graph, concurrently.
//   - go build: a .zip as soon as an import needs it, then its .mod, and later the .info files.
//   - go mod tidy: as go build, but later the graph's .mod files, except those that it has read.
//   - go install PKG@VERSION: the program's .info, .mod and .zip, and then as go build. It loads no graph.
//   - go list -m -u all: as go list -m all, then each module's list and its latest version's small files.
//   - go get -u: the list of each prefix of each imported package (path lookups), then the new versions.
//   - Update bots: a list, and then the .info of its versions, concurrently.
//
// Reading the imports of dependencies would not help: they name modules, but not the selected versions.
// Except with go install, a dependency that only the main module requires cannot be predicted. A check for updates
// is predicted from earlier checks and recent go.mod requests, so a project's first go get -u is no faster.
//
// CI runners that share an address and a token look like one client that is never idle. Its run restarts
// periodically, so that one job's wrong predictions do not disable readahead for later jobs; see run.renew.
// A client that forges X-Forwarded-For only starts another run, under the same waste budget.
//
// The package guarantees:
//
//   - From a private go.mod, only names that match --private are predicted, so none reaches a public upstream.
//   - Prefetching of files pauses when unused bytes exceed 5% of all bytes fetched in an hour, plus 4 MiB.
//   - Prefetching of lists slows down when unused ones exceed 5% of all lists fetched in an hour, plus 48.
//   - A run pauses for a second after a prefetch fails, unless the object was merely absent.
//   - A memory hit costs one atomic load while no run is active. A hit on a go.mod is also recorded in a ring buffer.
package readahead

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

const (
	idleTimeout      = 10 * time.Second // a run ends after this long without a request
	backoff          = time.Second      // a run's pause after a failed prefetch; also the minimum time between cleanups by Reader.sweep
	maxRuns          = 512
	maxTotalNames    = 1 << 19 // limit on the map entries of all runs (about 60 MB); no run starts once it is reached
	maxFetchesPerRun = 40      // maximum concurrent prefetches per run
	maxFetches       = 256     // maximum concurrent prefetches in total
)

// Object is the result of a prefetch.
type Object struct {
	Text    []byte // the content; nil for a zip
	Size    int64
	Fetched bool // false if the object was already cached or being fetched
	Absent  bool // the source has no such list or @latest
}

// Config configures a Reader.
type Config struct {
	// Fetch prefetches t at a lower priority than client requests. It is required.
	Fetch func(ctx context.Context, t target.Target) (Object, error)
	// Skip reports whether t need not or must not be prefetched. It is required.
	Skip    func(t target.Target) bool
	Metrics prometheus.Registerer // optional

	// IsPrivate, if set, reports whether a module is private. Cached, if set, returns a go.mod that is in memory, or nil.
	IsPrivate func(path string) bool
	Cached    func(t target.Target) []byte
	// MayRead reports whether a client may read a module. If it is nil, all files and no lists are prefetched.
	MayRead func(ctx context.Context, c Client, path string) bool
	// Open, if set, opens a cached zip.
	Open func(ctx context.Context, t target.Target) (io.ReadCloser, error)
}

// Reader prefetches objects for all clients of a gateway. A nil Reader tracks no requests.
type Reader struct {
	cfg     Config
	metrics *metrics

	ctx      context.Context //nolint:containedctx // shared by all prefetches and canceled by Close
	cancel   context.CancelFunc
	fetches  sync.WaitGroup
	active   atomic.Int32 // len(runs), readable without mu
	modReads modReads

	mu      sync.Mutex
	closed  bool
	runs    map[uint64]*run
	swept   time.Time
	names   int    // sum of run.names over all runs, as of the last call to Reader.sweep
	running int    // prefetches in progress
	scans   int    // programs whose zips are being read
	ledger  ledger // the waste budget for files
	lists   ledger // the waste budget for lists and @latest
	history history
}

// New returns a Reader. Call Close to stop it.
func New(cfg Config) *Reader {
	if cfg.IsPrivate == nil {
		cfg.IsPrivate = func(string) bool { return false }
	}
	if cfg.Cached == nil {
		cfg.Cached = func(target.Target) []byte { return nil }
	}
	ctx, cancel := context.WithCancel(context.Background())
	r := &Reader{cfg: cfg, ctx: ctx, cancel: cancel, runs: make(map[uint64]*run)}
	r.ledger.budget, r.lists.budget = fileBudget, listBudget
	r.metrics = newMetrics(cfg.Metrics, r)
	r.ledger.metrics, r.lists.metrics = r.metrics, r.metrics
	return r
}

func (r *Reader) ledgerOf(t target.Target) *ledger {
	if t.Kind.Immutable() {
		return &r.ledger
	}
	return &r.lists
}

// Close cancels all prefetches and waits for them.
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

// Client identifies a go command. Requests with the zero Client can use prefetched objects and add
// to the prefetch budget, but never cause predictions.
type Client struct {
	ID   uint64 // the same for all of the client's requests
	Conn uint64 // identifies a connection that carries one request at a time; 0 if unknown
	// Credentials and Local are for Config.MayRead. They must be the same for one ID.
	Credentials string
	Local       bool
	// Queue identifies the client in the nodes' queues, where its prefetches count as its own requests.
	Queue queuing.Client
}

// Question is a client request that a Reader is tracking. The methods of a nil Question do nothing.
type Question struct {
	reader *Reader
	client Client
	target target.Target
	run    *run // the client's run when the request arrived, or nil
	done   bool // Answer has been called; stays false for the zero Client

	// Ahead reports whether this is the first request for a prefetched object.
	Ahead bool
}

// Ask records a client's request for t, and starts the prefetches that follow from it. inMemory
// reports whether it is a memory hit. Call Ask only if Follows returns true. It returns nil for a
// memory hit that neither uses a prefetch nor adds to the client's run.
func (r *Reader) Ask(client Client, t target.Target, inMemory bool) *Question {
	r.mu.Lock()
	defer r.mu.Unlock()
	if t.Kind == target.List {
		r.sweep(time.Now()) // move finished checks for updates to the history, so that this request can match them
	}
	prefetched := r.ledgerOf(t).use(t.String())
	c := r.runs[client.ID]
	ordinaryHit := inMemory && prefetched == nil
	if ordinaryHit && (c == nil || c.isRepeat(t)) {
		r.touch(c)
		return nil
	}
	if c == nil && t.Kind == target.List && client != (Client{}) {
		// Lists are predicted from the order of requests, which responses do not keep.
		// So start the run now, before knowing whether this is a miss.
		c = r.runFor(client)
	}
	q := &Question{reader: r, client: client, target: t, run: c, Ahead: prefetched != nil}
	if c != nil {
		now := time.Now()
		if prefetched != nil {
			c.confirm(prefetched.class, now)
		}
		c.renew(now)
		c.observeRequest(t, client.Conn)
		switch t.Kind {
		case target.List:
			r.observeList(c, t.Path)
		case target.Zip:
			r.predictPrograms(c)
		}
		r.startFetches(c)
	}
	return q
}

// touch keeps c, if not nil, from expiring, and removes idle runs. r.mu must be held.
func (r *Reader) touch(c *run) {
	now := time.Now()
	if c != nil {
		c.lastRequest = now
	}
	r.sweep(now)
}

// Answer records a response of size bytes; text is its body, or nil for a zip. Set missed, at most
// once per fetch, if the request waited for a fetch. That adds size to the prefetch budget.
//
// Each Question needs a call to Answer, Absent or Failed. Repeated calls affect only the budget.
func (q *Question) Answer(text []byte, size int64, missed bool) { q.finish(found, text, size, missed) }

// Absent records that a path lookup found no module. Set missed if that took a request to upstream.
func (q *Question) Absent(missed bool) { q.finish(absent, nil, 0, missed) }

// Failed records any other error response.
func (q *Question) Failed() { q.finish(unknown, nil, 0, false) }

func (q *Question) finish(o outcome, text []byte, size int64, missed bool) {
	if q == nil {
		return
	}
	r := q.reader
	latest := latestIn(q.target, text)
	r.mu.Lock()
	defer r.mu.Unlock()
	if missed {
		r.ledgerOf(q.target).addFetched(size)
	}
	if q.done || q.client == (Client{}) {
		return
	}
	q.done = true
	c := q.run
	if c == nil && missed {
		if c = r.runFor(q.client); c != nil {
			c.observeRequest(q.target, q.client.Conn)
		}
	}
	if c == nil {
		return
	}
	if q.target.Kind == target.List {
		c.updates.setOutcome(q.target.Path, o)
	}
	if o == absent {
		c.observePathLookup(q.target.Path)
	}
	c.observeResponse(q.target, text, latest)
	r.startFetches(c)
}

// Follows reports whether a request of kind k should be passed to Ask. Requests that are served
// from memory (inMemory) matter only while r tracks at least one client.
func (r *Reader) Follows(k target.Kind, inMemory bool) bool {
	if r == nil {
		return false
	}
	if inMemory && r.active.Load() == 0 {
		return false
	}
	return k == target.Info || k == target.Mod || k == target.Zip || k == target.List || k == target.Latest || k == target.Query
}

// runFor returns the client's run (see type run), creating it if needed. It returns nil if maxRuns
// or maxTotalNames prevents that. r.mu must be held.
func (r *Reader) runFor(client Client) *run {
	r.sweep(time.Now())
	c := r.runs[client.ID]
	if c == nil && len(r.runs) < maxRuns && r.names < maxTotalNames {
		c = newRun(client)
		r.runs[client.ID] = c
		r.active.Store(int32(len(r.runs)))
	}
	return c
}

// sweep forgets idle clients and expires unused prefetches, at most once a second. r.mu must be
// held.
func (r *Reader) sweep(now time.Time) {
	if now.Sub(r.swept) < backoff {
		return
	}
	r.swept = now
	r.names = 0
	for client, c := range r.runs {
		r.names += c.names()
		if order := c.updates.order; len(order) > 0 && now.Sub(order[len(order)-1].at) > idleTimeout {
			r.endUpdates(c)
		}
		if now.Sub(c.lastRequest) > idleTimeout && c.fetching == 0 {
			delete(r.runs, client)
		}
	}
	r.active.Store(int32(len(r.runs)))
	r.ledger.expire(now)
	r.lists.expire(now)
}

// startFetches prefetches c's predictions as far as limits and budget allow. r.mu must be held.
func (r *Reader) startFetches(c *run) {
	now := time.Now()
	r.sweep(now)
	if r.closed || !now.After(c.pausedUntil) || now.Sub(c.lastRequest) >= idleTimeout {
		return
	}
	r.followKnown(c)
	for c.fetching < maxFetchesPerRun && r.running < maxFetches {
		p, ok := c.next(func(p prediction) bool { return r.skips(c, p) }, func(p prediction) bool { return r.canStart(p, now) })
		if !ok {
			return
		}
		c.fetching++
		r.running++
		r.ledgerOf(p.target).begin(p)
		r.fetches.Go(func() { r.fetch(c, p) })
	}
}

func (r *Reader) canStart(p prediction, now time.Time) bool {
	if p.class == likelyList {
		return r.cfg.MayRead != nil // updates.next has already applied the budget for lists
	}
	return !r.ledger.overBudget(now) && (p.estimate == 0 || r.ledger.canAfford(now, p.estimate))
}

// skips reports whether p should be dropped instead of prefetched. r.mu must be held.
func (r *Reader) skips(c *run, p prediction) bool {
	t := p.target
	switch {
	case r.ledgerOf(t).has(p), r.cfg.Skip(t):
		return true
	case p.class == tentativeMod && c.graph.isObsolete(t):
		return true
	default:
		return t.Kind == target.List && c.isRepeat(t)
	}
}

// errUnreadable counts as "not found", so that it does not pause the client's other prefetches.
var errUnreadable = &cacheapi.Error{Reason: cacheapi.NotCached, Text: "the client may not read the module"}

func (r *Reader) fetch(c *run, p prediction) {
	obj, err := Object{}, error(errUnreadable)
	if r.cfg.MayRead == nil || r.cfg.MayRead(r.ctx, c.client, p.target.Path) {
		ctx, _ := queuing.Start(r.ctx, c.client.Queue, nil)
		obj, err = r.cfg.Fetch(ctx, p.target)
	}
	latest := latestIn(p.target, obj.Text)
	r.mu.Lock()
	defer r.mu.Unlock()
	c.fetching--
	r.running--
	switch {
	case err != nil:
		r.ledgerOf(p.target).fail(p.target, err)
		c.observeError(err)
	default:
		r.ledgerOf(p.target).end(p.target, obj)
		c.observePrefetch(p, obj, latest)
	}
	r.startFetches(c)
}
