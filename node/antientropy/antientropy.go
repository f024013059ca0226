// Package antientropy compares the contents of a region's nodes and pulls missing objects. It
// copies objects whose announcements were missed, and never fetches from upstream.
//
// A node owns the partitions of which it is a replica in View.Next. In each round, it compares each
// of them with its partners: the other replicas in View.Next and View.Current. They exchange a digest of
// each partition, and list its objects only if the digests differ.
//
// Lists and provisional copies are pulled first, during the comparison, because an outage may prevent
// fetching them again. Kept versions come next (keep.go), and then the most recently used objects. A copy
// keeps its date of last use, so that copying does not make it look popular. A node does not pull:
//
//   - objects unused for 7 days, unless they cannot be fetched again or Config.HasSpareRoom allows it;
//   - any object while the disk is read-only;
//   - objects that are not kept while the disk is above the eviction target, or full nodes would copy and
//     evict the same objects endlessly;
//   - objects that Config.Declines rejects, such as recently evicted ones;
//   - objects whose pull failed recently, with a backoff of up to 1 day.
//
// When a node is Leaving or no longer owns a partition, it hands the partition over to the replicas
// in Next, its heirs. A Leaving node announces each object and document until every heir has
// confirmed or declined it. Any other node needs only one heir to have it. If all nodes of a region
// are Leaving, the heirs are in another region. A partition is orphaned once the node has not owned
// it for 24 hours and none of its objects awaits handover.
//
// Comparing with a faulty peer costs at most 5 minutes per round and about 20 MiB of memory. Names
// from peers must match the requested partition and hash, and content is verified when stored.
//
// With --copy all, a second Comparer pulls the objects of other regions, within the limits of a Copier,
// so that a long transfer never delays a local repair. Each file crosses between regions once: the first
// reachable, writable replica pulls it, and the others pull from that one. Documents are not copied.
//
// Conflicting copies are reported to package scrub.
package antientropy

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	"github.com/ringmod/ringmod/node/docindex"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// Scheduling of rounds.
const (
	DefaultPeriod = 5 * time.Minute
	debounceDelay = time.Second      // delay from a placement change or a call to Wake until the next round
	minRetryDelay = 5 * time.Second  // delay after an incomplete round; doubles with each further one, up to Config.Period
	drainInterval = time.Second      // delay between rounds while this node is draining
	startupGrace  = 15 * time.Second // for this long after startup, an unreachable partner makes Progress report known = false
	reportSkew    = 2 * time.Second  // the most time between the reports of two nodes in one status
)

// Nodes provides access to the other nodes. It is implemented by *conns.Set.
type Nodes interface {
	Conn(id string) (grpc.ClientConnInterface, error)
	Usable(id string) bool
}

// Store is the local store whose contents are compared. It is implemented by *store.Disk.
type Store interface {
	Sums(ctx context.Context) ([]store.Sum, error)
	Keys(ctx context.Context, partition int, after store.Key, limit int) ([]store.Key, error)
	Stat(name string) (store.Entry, error)
	Backdate(name string, used time.Time) error
	HasRoom() bool
	Tables() table.DB

	// A drain also hands over documents, and counts corrupt objects.
	DocumentNames(ctx context.Context) ([]string, error)
	Document(name string) (store.Document, error)
	Open(ctx context.Context, name string) (*store.Object, error)
	Losses(from string, limit int) (all []store.Loss, next string, err error)
}

// Puller copies objects from other nodes. It is implemented by *copies.Keeper.
type Puller interface {
	// Pull copies an object from holder and stores it. It returns false and no error if the object
	// is already stored or is arriving by other means.
	Pull(ctx context.Context, t target.Target, sha256 [32]byte, holder string) (pulled bool, err error)
	// Receiving reports whether announced objects are still arriving.
	Receiving() bool
}

// Hints tracks members whose announcement backlog overflowed. It is implemented by *copies.Keeper.
type Hints interface {
	Unsynced(id string) bool
	// Synced records that the member has been asked to run an anti-entropy round.
	Synced(id string)
}

// Config configures a Comparer.
type Config struct {
	Self, Region string                 // this node's ID and region
	View         func() *ring.View      // returns the current placement, or nil
	Changed      func() <-chan struct{} // returns a channel that is closed when View or Nodes.Usable may have changed
	Nodes        Nodes
	Store        Store // must partition objects with this package's Place
	Keeps        Keeps // of Store; nil if no version is kept
	Pulls        Puller
	Hints        Hints         // optional
	Period       time.Duration // interval between rounds; if zero, DefaultPeriod
	// Declines, if set, reports whether a missing object should not be pulled.
	Declines func(t target.Target, theirs *ringmodv1.Copy) bool
	// Unflushed reports whether fetched objects are waiting to be written to Store. It may be nil.
	Unflushed func() bool
	// OnConflict, if set, is called when a peer's copy differs from ours. It must not block.
	OnConflict func(t target.Target, peer string, theirs *ringmodv1.Copy)
	Orphans    *Orphans // optional; updated with the orphaned partitions after each round
	// OnView is called when a member's view differs from this node's. Caller returns the ID of the
	// member that made an RPC. Both are optional.
	OnView  func(id string, digest, seq uint64)
	Caller  func(ctx context.Context) string
	Metrics prometheus.Registerer // optional
	Logger  *slog.Logger          // optional

	// Documents, if set, indexes the documents of Store, which are then compared too.
	Documents *docindex.Index

	// Regions, if set, makes the Comparer copy the objects of all regions, within its limits.
	Regions *Copier

	// PullUnused also replicates the objects that were not used recently. Set it if they cannot be fetched again.
	PullUnused bool
	// HasSpareRoom, if set, reports whether the disk is far from evicting. While it is, unused objects are
	// replicated even without PullUnused, but after all other work, and they do not count in Progress.
	HasSpareRoom func() bool
}

// Place returns the partition of an immutable object, or -1 for any other name. fixed is true if
// all copies must be identical, and false for checksum database lookups, whose tree heads differ.
func Place(name string) (partition int, fixed bool) {
	t, err := target.Parse(name)
	if err != nil || !t.Kind.Immutable() {
		return -1, false
	}
	return int(ring.OfTarget(t)), t.Kind != target.SumdbLookup
}

// Progress describes how complete the partitions that this node owns are. For partitions that were
// compared key by key, only objects used in the last 7 days count; for others, all objects count.
type Progress struct {
	Missing    int64 // bytes that another replica has and this node lacks
	Total      int64 // bytes, including Missing
	Partitions int   // owned partitions with missing objects

	// Unannounced is set while other nodes may lack objects of this one without reporting it, because announcements were lost.
	Unannounced bool
}

// Comparer runs anti-entropy for one node. It is safe for concurrent use.
type Comparer struct {
	cfg     Config
	log     *slog.Logger
	metrics *metrics
	wake    work.Signal

	restarted atomic.Bool // the node started with objects
	notified  sync.Map    // IDs of the peers that have been asked for a round since then

	// doubts counts the partners that have reported lost announcements together with other contents.
	doubts atomic.Uint64
	// doubtedUntil is when status reports are sure to show the last doubt that this node has raised in a partner.
	doubtedUntil atomic.Int64 // in Unix nanoseconds
	reannouncing atomic.Bool  // see round.noteUnannounced

	mem memory // used only by Run and its rounds

	mu         sync.Mutex
	digest     uint64 // digest of the view to which the fields below apply
	progress   Progress
	compared   bool     // all reachable partners were compared
	resolved   uint64   // doubts at the start of that comparison
	skipped    []string // partners that were not usable in the last round; replaced, never modified
	leaving    bool     // this node is Leaving
	drainKnown bool     // c.drain is valid
	drain      drainState
}

// New returns a Comparer without doing any I/O. It panics if the metrics are already registered.
func New(cfg Config) *Comparer {
	cfg.Period = cmp.Or(cfg.Period, DefaultPeriod)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.OnConflict == nil {
		cfg.OnConflict = func(target.Target, string, *ringmodv1.Copy) {}
	}
	if cfg.HasSpareRoom == nil {
		cfg.HasSpareRoom = func() bool { return false }
	}
	if cfg.Caller == nil {
		cfg.Caller = func(context.Context) string { return "" }
	}
	cfg.Orphans = cmp.Or(cfg.Orphans, new(Orphans))
	c := &Comparer{cfg: cfg, log: cfg.Logger, wake: work.NewSignal(), mem: newMemory()}
	c.metrics = newMetrics(cfg.Metrics, c)
	return c
}

// Wake makes Run start a round soon.
func (c *Comparer) Wake() { c.wake.Notify() }

// Progress reports how complete the partitions that this node owns are. known is true once each of
// them has been compared with all its reachable partners in the current placement. In the first 15
// seconds of Run, every partner must be reached, because connections might not be established yet.
// Objects that this node has no room for or declines do not count as missing.
func (c *Comparer) Progress() (p Progress, known bool) {
	digest, returned := c.cfg.View().Digest(), c.partnerReturned()
	c.mu.Lock()
	defer c.mu.Unlock()
	p = c.progress
	p.Unannounced = c.reannouncing.Load() || time.Now().UnixNano() < c.doubtedUntil.Load()
	return p, c.compared && c.digest == digest && !returned && c.resolved == c.doubts.Load()
}

// partnerReturned reports whether a partner that the last round skipped has become usable.
func (c *Comparer) partnerReturned() bool {
	c.mu.Lock()
	skipped := c.skipped
	c.mu.Unlock()
	return slices.ContainsFunc(skipped, func(id string) bool { return c.cfg.Nodes.Usable(id) })
}

// Run runs anti-entropy rounds until ctx is done.
func (c *Comparer) Run(ctx context.Context) error {
	c.mem.started = time.Now()
	backoff, failures := work.Backoff{Min: minRetryDelay, Max: c.cfg.Period}, 0
	name := "anti-entropy"
	if c.cfg.Regions != nil {
		name = "region-copy"
	}
	passes := task.Periodic(ctx, name)
	for ctx.Err() == nil {
		view := c.cfg.View()
		pause := work.Jitter(c.cfg.Period, 0.2)
		if view != nil {
			if c.partnerReturned() {
				failures = 0
			}
			start := time.Now()
			switch complete, leaving := c.round(ctx, view); {
			case leaving:
				c.restAfter(ctx, time.Since(start))
				pause = drainInterval
			case c.cfg.Regions.Report().GetFull():
				pause = fullCopyPeriod
			case complete:
				passes.Succeeded()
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

// waitForNextRound sleeps for the given pause. A call to Wake, a placement change or the return of a
// partner or heir ends the sleep after debounceDelay instead.
func (c *Comparer) waitForNextRound(ctx context.Context, view *ring.View, pause time.Duration) {
	timeout := time.After(pause)
	for woken := false; !woken; {
		changed := c.cfg.Changed()
		if c.cfg.View().Digest() != view.Digest() || c.partnerReturned() || len(c.mem.plan.restartedHeirs(c.cfg.View())) > 0 || c.cfg.Regions.HasNewRoom() {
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
		case <-time.After(minRetryDelay): // a circuit breaker closes without a notification
		}
	}
	_ = work.Sleep(ctx, debounceDelay)
}

func (c *Comparer) compareViews(id string, digest, seq uint64) {
	if c.cfg.OnView != nil && seq > 0 && digest != c.cfg.View().Digest() {
		c.cfg.OnView(id, digest, seq)
	}
}
