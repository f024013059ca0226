// Package modindex maintains the module index, a feed of versions in the order the cluster first cached them.
//
// Tools such as pkgsite, scanners and update bots poll it. Every node has the whole index and
// streams updates from all other nodes. A node appends a version when it stores the zip of a version
// that is not yet indexed. Readers see it a few seconds later, after earlier entries from other
// nodes have arrived. An entry that arrives too late, for example after a network partition, gets
// a new time: readers may see it twice, but never miss it.
package modindex

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/peersync"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/store"
	"github.com/ringmod/ringmod/ring"
)

const (
	rescanInterval = time.Hour   // at what the disk has
	retryDelay     = time.Minute // when that has failed
	maxQueued      = 1 << 16     // versions that wait to be written
)

// Nodes connects to the other nodes; *conns.Set does.
type Nodes interface {
	Conn(id string) (grpc.ClientConnInterface, error)
	Usable(id string) bool
}

// Objects are what the node holds; *store.Disk has them.
type Objects interface {
	Disk
	Walk(ctx context.Context, prefix string, visit func(store.Entry) bool) error
}

// Config configures a Keeper.
type Config struct {
	Self string // id of this node
	Disk Objects
	// View returns the placement as it is known now; Changed a channel that is closed when it changes or a member
	// comes up.
	View    func() *ring.View
	Changed func() <-chan struct{}
	Nodes   Nodes
	Seeded  bool                         // there should be other nodes, though none may be known yet
	Private string                       // GOPRIVATE patterns
	Purged  func(m module.Version) error // tells of what is never shown
	// Ordered returns when a version was purged, or that was lifted, the last time; zero: never. What comes again after that may
	// be something else. nil = nothing is ever purged.
	Ordered func(m module.Version) time.Time
	Ending  <-chan struct{}       // closed when this member stops, so that streams end; nil = never
	Metrics prometheus.Registerer // nil = none
	Logger  *slog.Logger          // nil = silent
}

// Keeper keeps the index of one node. Its methods may be called concurrently.
type Keeper struct {
	cfg      Config
	peers    peersync.Cluster
	log      *slog.Logger
	index    *index
	loaded   *work.Latch // open when the index on the disk was read
	ready    *work.Latch // open when the index is that of the cluster
	received work.Signal // another node has told something
	wake     work.Signal // something waits, or was lost

	mu         sync.Mutex
	queued     []store.First // stored here
	overflowed bool          // there was no room for all of them
}

// New returns a Keeper. It does no I/O. It panics when the metrics are registered already.
func New(cfg Config) *Keeper {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	k := &Keeper{cfg: cfg, log: cfg.Logger, index: newIndex(cfg.Disk, cfg.Ordered), loaded: work.NewLatch(), ready: work.NewLatch(), received: work.NewSignal(), wake: work.NewSignal()}
	k.peers = peersync.Cluster{Self: cfg.Self, View: cfg.View, Changed: cfg.Changed, Nodes: cfg.Nodes}
	if cfg.Metrics != nil {
		cfg.Metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "ringmod_module_index_versions", Help: "Versions in this node's module index.",
		}, func() float64 { return float64(k.index.count()) }))
	}
	return k
}

// Add puts a version into the index that the cluster has now, though no node may have stored it yet.
// Others are told before it returns, unless the disk is busy, so that the index outlives this node.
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

// firstOf returns the version whose zip e is.
func firstOf(e store.Entry) (store.First, bool) {
	t, err := target.Parse(e.Name)
	return store.First{Version: t.Module().String(), Time: e.Stored.UnixMicro()}, err == nil && t.Kind == target.Zip
}

// Run keeps the index until ctx is done.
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
	for ctx.Err() == nil {
		k.round(ctx)
	}
	return nil
}

// await returns when this node has heard all that another one knows, or there is none that tells.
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
	err := k.index.load()
	if err != nil {
		k.log.WarnContext(ctx, "failed to read module index, retrying", "err", err)
	}
	return err
}

func (k *Keeper) tickLoop(ctx context.Context) {
	for work.Sleep(ctx, tickInterval) == nil {
		k.index.advanceTick()
	}
}

// save writes what comes, and tries again what has failed.
func (k *Keeper) saveLoop(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case <-k.index.saves:
		case <-ctx.Done():
		}
		for err := k.index.save(); err != nil && ctx.Err() == nil; err = k.index.save() {
			k.log.WarnContext(ctx, "failed to save module index, retrying", "err", err)
			_ = work.Sleep(ctx, retryDelay)
		}
	}
}

// round adds what the disk has and the index does not, then what is stored from now on, until it is time to look
// at all again.
func (k *Keeper) round(ctx context.Context) {
	rescan := time.After(rescanInterval)
	err := k.addAll(ctx)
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
		_ = k.load(ctx) // it logs what fails
	}
}

// addAll adds the versions that the disk has, in the order in which they came.
func (k *Keeper) addAll(ctx context.Context) error {
	var all []store.First
	err := k.cfg.Disk.Walk(ctx, "", func(e store.Entry) bool {
		if f, ok := firstOf(e); ok {
			all = append(all, f)
		}
		return true
	})
	if err != nil {
		return err
	}
	slices.SortFunc(all, func(a, b store.First) int {
		return cmp.Or(cmp.Compare(a.Time, b.Time), cmp.Compare(a.Version, b.Version))
	})
	for batch := range slices.Chunk(all, pageSize) {
		if err := k.index.add(batch); err != nil {
			return err
		}
	}
	return nil
}
