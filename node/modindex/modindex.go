// Package modindex maintains a feed of versions in the order the cluster first cached them.
//
// Tools such as pkgsite poll it. Every node has the whole index and streams updates from all
// others. A node appends a version when it first stores its zip. Readers see the entry a few
// seconds later, after earlier entries from other nodes have arrived. An entry that arrives too
// late, as after a network partition, gets a new time: readers may see it twice, but never miss it.
// Entries outlive the eviction of their versions, so the index only grows.
package modindex

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/telemetry/promutil"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	"github.com/ringmod/ringmod/ring"
)

const (
	rescanInterval = time.Hour   // between reconciliations of the index with the stored zips
	retryDelay     = time.Minute // after a disk error
	maxQueued      = 1 << 16     // maximum versions waiting to be added
)

// Nodes provides access to the other nodes. It is implemented by *conns.Set.
type Nodes interface {
	Conn(id string) (grpc.ClientConnInterface, error)
	Usable(id string) bool
}

// Objects holds both the index and the cached objects. *store.Disk implements it.
type Objects interface {
	Disk
	Walk(ctx context.Context, prefix string, visit func(store.Entry) bool) error
}

// Config configures a Keeper.
type Config struct {
	Self string // this node's ID
	Disk Objects
	// View returns the current placement. Changed returns a channel that is closed when the
	// placement changes or a member comes up.
	View    func() *ring.View
	Changed func() <-chan struct{}
	Nodes   Nodes
	Seeded  bool                  // other nodes are expected, even if the view has none yet
	Private string                // GOPRIVATE patterns
	Purges  purge.Versions        // ModuleIndex omits purged versions
	Ending  <-chan struct{}       // optional; closed at shutdown to end streams
	Metrics prometheus.Registerer // optional
	Logger  *slog.Logger          // optional
}

// Keeper maintains one node's copy of the module index. It is safe for concurrent use.
type Keeper struct {
	cfg      Config
	peers    peersync.Cluster
	log      *slog.Logger
	index    *index
	loaded   *work.Latch // opened when the index has been loaded from disk
	ready    *work.Latch // opened when the initial sync has completed or timed out
	received work.Signal // signals a message from another node
	wake     work.Signal // notified when k.queued or k.overflowed changes

	mu         sync.Mutex
	queued     []store.First // local versions not yet added to the index
	overflowed bool          // k.queued was full, so the disk must be rescanned
}

// New returns a Keeper without doing any I/O. It panics if the metrics are already registered.
func New(cfg Config) *Keeper {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	k := &Keeper{cfg: cfg, log: cfg.Logger, index: newIndex(cfg.Disk, cfg.Purges.Ordered), loaded: work.NewLatch(), ready: work.NewLatch(), received: work.NewSignal(), wake: work.NewSignal()}
	k.peers = peersync.Cluster{Self: cfg.Self, View: cfg.View, Changed: cfg.Changed, Nodes: cfg.Nodes}
	promutil.To(cfg.Metrics).Gauge("ringmod_module_index_versions", "Versions in this node's module index.", func() float64 { return float64(k.index.count()) })
	return k
}

// Add indexes a new version, even if no node has stored it yet. Unless the index is busy or not
// ready, the entry is available to other nodes before Add returns, and so can survive a crash.
func (k *Keeper) Add(m module.Version) {
	f := store.First{Version: m.String(), Time: time.Now().UnixMicro()}
	if !k.ready.IsOpen() || !k.index.tryAdd(f) {
		k.enqueue(f)
	}
}

func (k *Keeper) enqueue(f store.First) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.queued) < maxQueued {
		k.queued = append(k.queued, f)
	} else {
		k.overflowed = true
	}
	k.wake.Notify()
}

// Run maintains the index until ctx is done.
func (k *Keeper) Run(ctx context.Context) error {
	for k.load(ctx) != nil {
		if work.Sleep(ctx, retryDelay) != nil {
			return nil
		}
	}
	k.loaded.Open()
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(func() { k.tickLoop(ctx) })
	tasks.Go(func() { k.saveLoop(ctx) })
	tasks.Go(func() { k.followAll(ctx) })
	k.awaitSync(ctx)
	passes := task.Periodic(ctx, "module-index")
	for ctx.Err() == nil {
		k.round(ctx, passes)
	}
	return nil
}

// awaitSync waits until a peer has sent its whole index, or until no message has arrived for
// peersync.StartupTimeout. A node that expects no peers does not wait.
func (k *Keeper) awaitSync(ctx context.Context) {
	if len(k.peers.Others()) == 0 && !k.cfg.Seeded {
		k.ready.Open()
	}
	for !k.ready.IsOpen() && ctx.Err() == nil {
		select {
		case <-k.ready.Opened():
		case <-k.received:
		case <-time.After(peersync.StartupTimeout):
			k.ready.Open()
		case <-ctx.Done():
		}
	}
}

func (k *Keeper) load(ctx context.Context) error {
	err := k.index.load(ctx)
	if err != nil && ctx.Err() == nil {
		k.log.WarnContext(ctx, "failed to read module index, retrying", "err", err)
	}
	return err
}

func (k *Keeper) tickLoop(ctx context.Context) {
	passes := task.Periodic(ctx, "module-index-tick")
	for work.Sleep(ctx, tickInterval) == nil {
		k.index.advanceTick()
		passes.Succeeded()
	}
}

func (k *Keeper) saveLoop(ctx context.Context) {
	for ctx.Err() == nil {
		work.Await(ctx, k.index.saves)
		for err := k.index.save(); err != nil && ctx.Err() == nil; err = k.index.save() {
			k.log.WarnContext(ctx, "failed to save module index, retrying", "err", err)
			_ = work.Sleep(ctx, retryDelay)
		}
	}
}

// round indexes the stored zips that the index lacks, and then adds queued versions. It returns
// when a rescan is needed: after rescanInterval, a queue overflow or an error.
func (k *Keeper) round(ctx context.Context, passes *task.Passes) {
	rescan := time.After(rescanInterval)
	err := passes.Record(k.reconcile(ctx))
	for err == nil {
		select {
		case <-ctx.Done():
			return
		case <-rescan:
			if k.load(ctx) == nil {
				return
			}
			rescan = time.After(retryDelay)
			continue
		case <-k.wake:
		}
		k.mu.Lock()
		batch, overflowed := k.queued, k.overflowed
		k.queued, k.overflowed = nil, false
		k.mu.Unlock()
		if overflowed {
			return
		}
		err = k.index.add(batch)
	}
	if ctx.Err() != nil {
		return
	}
	k.log.WarnContext(ctx, "failed to add versions to module index, retrying", "err", err)
	if work.Sleep(ctx, retryDelay) == nil {
		_ = k.load(ctx) // load logs its errors
	}
}
