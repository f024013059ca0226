// Package antientropy compares the contents of a region's nodes and pulls missing replicas.
// It repairs what announcements missed; see docs/design/replication.md.
//
// A node owns the partitions of which it is a replica in View.Next. Each round compares them
// with its partners: the other replicas in Next and those in Current. It does not pull:
//
//   - objects unused for 7 days;
//   - anything while the disk is read-only or above the eviction target;
//   - objects that Config.Declines rejects, such as recently evicted ones;
//   - objects that failed recently, with a backoff of up to 1 day.
//
// When a node is Leaving or no longer owns a partition, it hands the partition over to the
// replicas in Next, its heirs. A Leaving node announces each object and document until every heir
// has checked its file and confirms it, and any other node until one heir lists it. If all nodes of
// a region are Leaving, the heirs are in another region.
// A partition is Orphaned once it has been unowned for 24 hours and an heir has all of it.
//
// A faulty peer can waste at most 5 minutes per round and about 20 MiB of memory. Names from
// peers must parse and match the requested partition and hash, and content is verified when it
// is stored.
package antientropy

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/store"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// Times of rounds.
const (
	DefaultPeriod = 5 * time.Minute
	debounceDelay = time.Second      // after the placement changed, or Wake was called
	minRetryDelay = 5 * time.Second  // after a round that has left something, doubling up to the period
	drainInterval = time.Second      // between rounds of a node that is Leaving
	startupGrace  = 15 * time.Second // after the start, for partners that are not known to be up
)

// Nodes connects to the other nodes; *conns.Set does.
type Nodes interface {
	Conn(id string) (grpc.ClientConnInterface, error)
	Usable(id string) bool
}

// Store is what is compared; *store.Disk is one.
type Store interface {
	Sums(ctx context.Context) ([]store.Sum, error)
	Keys(ctx context.Context, partition int, after store.Key, limit int) ([]store.Key, error)
	Stat(name string) (store.Entry, error)
	Backdate(name string, used time.Time) error
	HasRoom() bool
}

// Puller gets objects from other nodes; *copies.Keeper is one.
type Puller interface {
	// Pull gets an object from a holder and stores it, unless it is or comes here
	// without us.
	Pull(ctx context.Context, t target.Target, sha256 [32]byte, holder string) (pulled bool, err error)
}

// Hints tells of members for which more was to be announced than could be kept;
// *copies.Keeper does.
type Hints interface {
	Unsynced(id string) bool
	// Synced says that the member has been told to compare.
	Synced(id string)
}

// Config configures a Comparer.
type Config struct {
	Self, Region string                 // of this node
	View         func() *ring.View      // the placement as it is known now; may return nil
	Changed      func() <-chan struct{} // closed when View or Nodes.Usable may have changed
	Nodes        Nodes
	Store        Store // its Place must be Place
	Pulls        Puller
	Hints        Hints         // nil = none are lost
	Period       time.Duration // of rounds; 0 = DefaultPeriod
	// Declines reports what is not to be pulled though it is missing; nil = nothing.
	Declines func(t target.Target, theirs *ringmodv1.Copy) bool
	// Unflushed reports whether fetched objects are waiting to be written to Store. It may be nil.
	Unflushed func() bool
	// OnConflict is called with a copy that differs from ours; nil = not called. It must not
	// block.
	OnConflict func(t target.Target, peer string, theirs *ringmodv1.Copy)
	Orphans    *Orphans // learns what this node need not hold; nil = not needed
	// OnView is called with members that have another view than ours; Caller returns the
	// id of the member that makes a call. nil = not known.
	OnView  func(id string, digest, seq uint64)
	Caller  func(ctx context.Context) string
	Metrics prometheus.Registerer // nil = none
	Logger  *slog.Logger          // nil = silent
}

// Place tells a store where an object belongs. The answer to a lookup holds the tree
// head of its time, so that its bytes may differ.
func Place(name string) (partition int, fixed bool) {
	t, err := target.Parse(name)
	if err != nil || !t.Kind.Immutable() {
		return -1, false
	}
	return int(ring.OfTarget(t)), t.Kind != target.SumdbLookup
}

// Progress is how far this node holds what it should. Bytes are those of objects used
// within 7 days, as well as that is known: of partitions that need no comparison, all.
type Progress struct {
	Missing    int64 // bytes that another node holds and this one lacks
	Total      int64 // bytes, with what is missing
	Partitions int   // ours that lack something
}

// Comparer compares and pulls for one node. Its methods may be called concurrently.
type Comparer struct {
	cfg     Config
	log     *slog.Logger
	metrics *metrics
	wake    work.Signal

	mem memory // of the goroutine in Run

	mu         sync.Mutex
	digest     uint64 // of the view that the rest is about
	progress   Progress
	compared   bool // with all that are there
	leaving    bool // this node is
	drainKnown bool // drain is known
	drain      drainState
}

// New returns a Comparer. It does no I/O. It panics when the metrics are registered
// already.
func New(cfg Config) *Comparer {
	cfg.Period = cmp.Or(cfg.Period, DefaultPeriod)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.OnConflict == nil {
		cfg.OnConflict = func(target.Target, string, *ringmodv1.Copy) {}
	}
	if cfg.Caller == nil {
		cfg.Caller = func(context.Context) string { return "" }
	}
	cfg.Orphans = cmp.Or(cfg.Orphans, new(Orphans))
	c := &Comparer{cfg: cfg, log: cfg.Logger, wake: work.NewSignal(), mem: newMemory()}
	c.metrics = newMetrics(cfg.Metrics, c)
	return c
}

// Wake makes Run compare soon.
func (c *Comparer) Wake() { c.wake.Notify() }

// Progress tells how far this node is. It is known once each partition that is or
// becomes ours has been compared, in the placement of now, with all its partners that
// can be reached; where there are none there is nothing to miss. In the first 15 seconds
// of Run all partners have to be reached, as none may have been met yet. What this node cannot
// or will not pull does not count as missing.
func (c *Comparer) Progress() (p Progress, known bool) {
	digest := c.cfg.View().Digest()
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.progress, c.compared && c.digest == digest
}

// Run compares until ctx is done.
func (c *Comparer) Run(ctx context.Context) error {
	c.mem.started = time.Now()
	backoff, failures := work.Backoff{Min: minRetryDelay, Max: c.cfg.Period}, 0
	for ctx.Err() == nil {
		view := c.cfg.View()
		pause := work.Jitter(c.cfg.Period, 0.2)
		if view != nil {
			switch complete, leaving := c.round(ctx, view); {
			case leaving:
				pause = drainInterval
			case complete:
				failures = 0
			default:
				pause = min(pause, backoff.Delay(failures))
				failures++
			}
		}
		c.waitForNextRound(ctx, view, pause)
	}
	return nil
}

// rest waits for the time of the next round: at most for pause, until a little after
// Wake was called or the placement is another one. Rounds never follow each other without a
// rest.
func (c *Comparer) waitForNextRound(ctx context.Context, view *ring.View, pause time.Duration) {
	timeout := time.After(pause)
	for woken := false; !woken; {
		changed := c.cfg.Changed()
		if c.cfg.View().Digest() != view.Digest() {
			break
		}
		select {
		case <-ctx.Done():
			return
		case <-timeout:
			return
		case <-c.wake:
			woken = true
		case <-changed:
		}
	}
	_ = work.Sleep(ctx, debounceDelay)
}

// compareViews calls OnView if the view of a member differs from ours.
func (c *Comparer) compareViews(id string, digest, seq uint64) {
	if c.cfg.OnView != nil && seq > 0 && digest != c.cfg.View().Digest() {
		c.cfg.OnView(id, digest, seq)
	}
}
