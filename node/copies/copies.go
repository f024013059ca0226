// Package copies replicates fetched objects to the other replicas in a region.
//
// Objects stored through Keeper.Store are announced to the replicas repeatedly, until confirmed or
// a retry limit is reached; documents are announced once. A node pulls objects that a peer is
// waiting for (see Keeper.Secure) immediately, then announced objects in order, then those
// requested with Keeper.Pull. A failed pull is retried only after the next announcement.
//
// Announcements for an unreachable member are saved as hints until it returns or is removed. The backlog
// for one member is limited to 100,000 objects or 64 MiB of names. Beyond that it is dropped, and
// anti-entropy must reconcile the two nodes (see Keeper.Unsynced).
//
// A pull never overwrites an immutable object: differing copies are logged and reported to Config.OnConflict,
// for package scrub to resolve. Node.Take verifies pulled content.
//
// [Keeper.Secure] implements --durability 2, and decides how long a download waits for its second copy.
package copies

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// Nodes provides access to the other nodes. It is implemented by *conns.Set.
type Nodes interface {
	Get(ctx context.Context, id string, req cacheapi.Request, o wire.Options) (*cacheapi.Object, error)
	Conn(id string) (grpc.ClientConnInterface, error)
	Usable(id string) bool
	// Answers reports whether a node promptly passes a health check.
	Answers(ctx context.Context, id string) bool
}

// Node is the local node, whose objects are replicated. It is implemented by *node.Node.
type Node interface {
	// Holding reports whether an object is stored or being filled, without reading it.
	Holding(ctx context.Context, t target.Target) (*ringmodv1.Holding, error)
	// Take verifies and stores an object received from another node, and closes its body.
	Take(ctx context.Context, t target.Target, obj *cacheapi.Object) error
	// Fills returns the number of running fills.
	Fills() int
}

// Config configures a Keeper.
type Config struct {
	Self, Region string            // this node's ID and region
	View         func() *ring.View // returns the current placement, or nil
	Nodes        Nodes
	Store        store.Store
	Documents    store.Documents
	Keeps        Keeps  // of Store; nil if no version is kept
	Dir          string // hint directory, created on demand; if empty, hints are not saved
	Rate         int64  // pull limit in bytes per second; if zero, DefaultRate
	// Declines reports whether to reject an announced object that this node lacks. OnConflict is
	// called when an announced object differs from the local copy. Both are optional and must not
	// block.
	Declines   func(t target.Target, theirs *ringmodv1.Copy) bool
	OnConflict func(t target.Target, holder string, theirs *ringmodv1.Copy)
	// Serving, if set, reports whether clients are using the node. Bulk pulls are paced while they are.
	Serving func() bool
	// OnView is called when a member's view differs from this node's. Caller returns the ID of the
	// member that made an RPC. Both are optional; see node.ServiceConfig.
	OnView  func(id string, digest, seq uint64)
	Caller  func(ctx context.Context) string
	Metrics prometheus.Registerer // optional
	Logger  *slog.Logger          // optional
}

// DefaultRate is the default limit for pulls, in bytes per second.
const DefaultRate = 50 << 20

// Keeper announces a node's objects and pulls those of other nodes. It is safe for concurrent use.
type Keeper struct {
	cfg     Config
	log     *slog.Logger
	node    work.Late[Node]
	metrics *metrics
	pulls   *pulls
	started time.Time

	mu             sync.Mutex           // guards the fields below
	backlogs       map[string]*backlog  // by member ID
	unresponsiveAt map[string]time.Time // when each member was last found unresponsive
	runCtx         context.Context      //nolint:containedctx // the context of Run; nil until Run is called
	running        sync.WaitGroup       // delivery goroutines; started only under mu and while runCtx is not done
}

// New returns a Keeper without doing any I/O. It panics if the metrics are already registered.
func New(cfg Config) *Keeper {
	cfg.Rate = cmp.Or(cfg.Rate, DefaultRate)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.OnConflict == nil {
		cfg.OnConflict = func(target.Target, string, *ringmodv1.Copy) {}
	}
	if cfg.Caller == nil {
		cfg.Caller = func(context.Context) string { return "" }
	}
	k := &Keeper{cfg: cfg, log: cfg.Logger, backlogs: map[string]*backlog{}, unresponsiveAt: map[string]time.Time{}, pulls: newPulls(cfg.Rate), started: time.Now()}
	k.metrics = newMetrics(cfg.Metrics, k)
	return k
}

// Use sets the local node, which cannot be part of Config because it is built from k.Store and
// k.Documents. Use must be called before Run and Announce.
func (k *Keeper) Use(n Node) { k.node.Set(n) }

// Run announces and pulls objects until ctx is done, then saves undelivered announcements as hints.
func (k *Keeper) Run(ctx context.Context) error {
	k.node.Get()
	k.loadHints(ctx)
	k.mu.Lock()
	k.runCtx = ctx
	for _, b := range k.backlogs {
		k.deliver(ctx, b)
	}
	k.mu.Unlock()
	var pulling sync.WaitGroup
	for range pullWorkers {
		pulling.Go(func() { k.runPulls(ctx) })
	}
	for range urgentWorkers {
		pulling.Go(func() { work.Consume(ctx, k.pulls.urgentQueue, k.pullOne) })
	}
	<-ctx.Done()
	pulling.Wait()
	k.mu.Lock() // ctx is done, so no delivery starts after this
	defer k.mu.Unlock()
	k.running.Wait()
	for _, b := range k.backlogs {
		b.persist()
	}
	return nil
}

// onStored announces a newly stored object to its other replicas, unless it was pulled from a peer.
func (k *Keeper) onStored(name string) {
	t, err := target.Parse(name)
	if err == nil && isReplicated(t.Kind) && !k.pulls.isStoring(name) {
		k.announceToReplicas(t)
	}
}

func (k *Keeper) announceToReplicas(t target.Target) {
	view := k.cfg.View()
	for _, i := range view.Next().Replicas(k.cfg.Region, ring.OfTarget(t)) {
		if id := view.Member(i).ID; id != k.cfg.Self {
			k.enqueue(id, t.String(), !t.Kind.Immutable())
		}
	}
}

func isReplicated(k target.Kind) bool {
	return k.Immutable() || k == target.List || k == target.Latest || k == target.Query
}

// Tell queues an announcement of a locally stored object for one member. It does not block.
func (k *Keeper) Tell(member, name string) { k.enqueue(member, name, false) }

func (k *Keeper) enqueue(id, name string, bestEffort bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	b := k.backlog(id)
	b.add(name, bestEffort)
	if k.runCtx != nil {
		k.deliver(k.runCtx, b)
	}
}

// backlog returns a member's backlog, creating it if necessary. k.mu must be held.
func (k *Keeper) backlog(id string) *backlog {
	b := k.backlogs[id]
	if b == nil {
		b = k.newBacklog(id)
		k.backlogs[id] = b
	}
	return b
}

// Lag returns the age of the oldest object awaiting confirmation by a member in the view, or 0.
func (k *Keeper) Lag() time.Duration {
	var lag time.Duration
	for _, b := range k.allBacklogs() {
		if since, ok := b.oldest(); ok && k.inView(b.id) {
			lag = max(lag, time.Since(since), time.Nanosecond)
		}
	}
	return lag
}

func (k *Keeper) inView(id string) bool {
	_, in := k.cfg.View().Find(id)
	return in
}

// Hints returns the number of hints for members that are or were down. Removed members are ignored.
func (k *Keeper) Hints() int {
	n := 0
	for _, b := range k.allBacklogs() {
		if k.inView(b.id) {
			n += b.hints()
		}
	}
	return n
}

// Receiving reports whether any fill is running, or any pull is queued or running.
func (k *Keeper) Receiving() bool { return k.node.Get().Fills() > 0 || !k.pulls.hasRoom(maxPulls) }

// Unsynced reports whether a member's backlog overflowed, so that it missed announcements.
func (k *Keeper) Unsynced(id string) bool {
	k.mu.Lock()
	b := k.backlogs[id]
	k.mu.Unlock()
	return b != nil && b.isUnsynced()
}

// Synced clears a member's Unsynced mark. Call it after asking the member to run anti-entropy.
func (k *Keeper) Synced(id string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if b := k.backlogs[id]; b != nil {
		b.markSynced()
		if k.runCtx != nil {
			k.deliver(k.runCtx, b) // only the delivery goroutine may update the hint file
		}
	}
}

func (k *Keeper) allBacklogs() []*backlog {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Collect(maps.Values(k.backlogs))
}
