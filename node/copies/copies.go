// Package copies replicates fetched objects to the other replicas in a region.
//
// Objects stored through Store and Documents are announced to the replicas until they confirm
// them. A node pulls objects that a peer is waiting for (Secure) immediately, then announced
// objects in order, then those requested with Pull. A failed pull is retried only after the next
// announcement.
//
// The backlog for one member is limited to 100,000 objects or 64 MiB of names. Beyond that it is
// dropped, and anti-entropy must reconcile the two nodes (Unsynced).
//
// Replication never overwrites an object: if two copies differ, both stay and the conflict is
// logged. An announcement is trusted only as a location. See docs/design/replication.md.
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

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/store"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// Nodes connects to the other nodes; *conns.Set does.
type Nodes interface {
	Get(ctx context.Context, id string, req cache.Request, o wire.Options) (*cache.Object, error)
	Conn(id string) (grpc.ClientConnInterface, error)
	Usable(id string) bool
	// Answers reports whether a node says at once that it is well.
	Answers(ctx context.Context, id string) bool
}

// Node is the node whose copies these are; *node.Node is one.
type Node interface {
	// Holding tells what is here or on its way, without reading it.
	Holding(ctx context.Context, t target.Target) (*ringmodv1.Holding, error)
	// Take verifies and stores an object of another node, and closes it.
	Take(ctx context.Context, t target.Target, obj *cache.Object) error
	// Fills returns how many fills run.
	Fills() int
}

// Config configures a Keeper.
type Config struct {
	Self, Region string            // of this node
	View         func() *ring.View // the placement as it is known now; may return nil
	Nodes        Nodes
	Store        store.Store
	Documents    store.Documents
	Dir          string // for hints, made when missing; "" = they end with the process
	Rate         int64  // of pulls, in bytes per second; 0 = DefaultRate
	// Declines reports whether an announced object that is missing is not to be pulled; nil =
	// none. OnConflict is called with one of which other bytes are here; nil = not called.
	// Neither may block.
	Declines   func(t target.Target, theirs *ringmodv1.Copy) bool
	OnConflict func(t target.Target, holder string, theirs *ringmodv1.Copy)
	// OnView is called with members that have another view than ours; Caller returns the
	// id of the member that makes a call. See node.ServiceConfig; nil = not known.
	OnView  func(id string, digest, seq uint64)
	Caller  func(ctx context.Context) string
	Metrics prometheus.Registerer // nil = none
	Logger  *slog.Logger          // nil = silent
}

// DefaultRate is how much is pulled per second.
const DefaultRate = 50 << 20

// Keeper announces and pulls for one node. Its methods may be called concurrently.
type Keeper struct {
	cfg     Config
	log     *slog.Logger
	node    Node
	metrics *metrics
	pulls   *pulls
	started time.Time

	mu             sync.Mutex           // guards what follows
	backlogs       map[string]*backlog  // by member
	unresponsiveAt map[string]time.Time // when members did not answer
	runCtx         context.Context      //nolint:containedctx // of Run; nil before it
	running        sync.WaitGroup       // of deliver; grows under mu, while life lasts
}

// New returns a Keeper. It does no I/O. It panics when the metrics are registered
// already.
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

// Use sets the node whose copies these are, which is made with Store and Documents.
// It must be called before Run and Announce.
func (k *Keeper) Use(n Node) { k.node = n }

// Run announces and pulls until ctx is done, and keeps what is not delivered by then
// as hints.
func (k *Keeper) Run(ctx context.Context) error {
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
		pulling.Go(func() { k.runUrgentPulls(ctx) })
	}
	<-ctx.Done()
	pulling.Wait()
	k.mu.Lock() // from here on nothing is delivered
	defer k.mu.Unlock()
	k.running.Wait()
	for _, b := range k.backlogs {
		b.persist()
	}
	return nil
}

// stored announces what was stored under that name to the replicas that should have
// it, too.
func (k *Keeper) onStored(name string) {
	t, err := target.Parse(name)
	if err == nil && isReplicated(t.Kind) && !k.pulls.isStoring(name) {
		k.announceToReplicas(t)
	}
}

// spread announces what is stored here to its replicas.
func (k *Keeper) announceToReplicas(t target.Target) {
	view := k.cfg.View()
	for _, i := range view.Next().Replicas(k.cfg.Region, ring.OfTarget(t)) {
		if id := view.Member(i).ID; id != k.cfg.Self {
			k.enqueue(id, t.String(), !t.Kind.Immutable())
		}
	}
}

// travels reports whether objects of that kind are copied to other nodes.
func isReplicated(k target.Kind) bool {
	return k.Immutable() || k == target.List || k == target.Latest || k == target.Query
}

// Tell announces an object that is stored here to one member. It does not block.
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

// backlog returns that of a member. k.mu is held.
func (k *Keeper) backlog(id string) *backlog {
	b := k.backlogs[id]
	if b == nil {
		b = k.newBacklog(id)
		k.backlogs[id] = b
	}
	return b
}

// Lag returns how long the object has waited that has waited longest for a replica
// to confirm it, 0 where none does. Members that are not in do not count.
func (k *Keeper) Lag() time.Duration {
	var lag time.Duration
	for _, b := range k.allBacklogs() {
		if since, ok := b.oldest(); ok && k.inView(b.id) {
			lag = max(lag, time.Since(since))
		}
	}
	return lag
}

func (k *Keeper) inView(id string) bool {
	_, in := k.cfg.View().Find(id)
	return in
}

// Hints returns how many objects wait for members that were down. Removed members do not count.
func (k *Keeper) Hints() int {
	n := 0
	for _, b := range k.allBacklogs() {
		if k.inView(b.id) {
			n += b.hints()
		}
	}
	return n
}

// Receiving reports whether a fill or a pull is about to store an object.
func (k *Keeper) Receiving() bool { return k.node.Fills() > 0 || !k.pulls.hasRoom(maxPulls) }

// Unsynced reports whether more waited for a member than was kept.
func (k *Keeper) Unsynced(id string) bool {
	k.mu.Lock()
	b := k.backlogs[id]
	k.mu.Unlock()
	return b != nil && b.isUnsynced()
}

// Synced says that a member compares what it holds, so that nothing is lost any more.
func (k *Keeper) Synced(id string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if b := k.backlogs[id]; b != nil {
		b.markSynced()
		if k.runCtx != nil {
			k.deliver(k.runCtx, b) // which has the file
		}
	}
}

func (k *Keeper) allBacklogs() []*backlog {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Collect(maps.Values(k.backlogs))
}
