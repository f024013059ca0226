package purge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/peersync"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/store"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// Nodes connects to the other nodes; *conns.Set does.
type Nodes interface {
	Conn(id string) (grpc.ClientConnInterface, error)
	Usable(id string) bool
}

// Disk is where objects are removed; *store.Disk is one. Its DiskConfig.Purged must be
// that of the Set.
type Disk interface {
	// Purge removes what begins with prefix and matches.
	Purge(ctx context.Context, prefix string, match func(name string) bool) (store.Purged, error)
	// PurgeObject removes one object or document.
	PurgeObject(ctx context.Context, name string) (store.Purged, error)
	store.Documents
}

// Config configures a Keeper.
type Config struct {
	Self  string // id of this node
	Set   *Set   // what is known already
	State State  // what was kept, of which Set was made
	File  File   // where it is kept
	// View returns the placement as it is known now; Changed a channel that is closed when
	// it changes or a member comes up. See member.Membership.
	View    func() *ring.View
	Changed func() <-chan struct{}
	Nodes   Nodes
	Disk    Disk
	// Seeded says that there should be others, though none was ever heard of.
	Seeded bool
	// Told is called with what begins to be kept away, before it is removed, so that
	// copies in memory are dropped. It must not block. nil = not called.
	Told func(purged func(name string) bool)
	// Held returns the versions that are held of objects of that name, or whose names begin
	// with it, and whether there are more; *inventory.Inventory does. nil = not known.
	Held Counter
	// Archived is the same for the archive, which is one for all nodes. nil = there is none.
	Archived Counter
	// DeleteArchived deletes what new purges cover from the archive, and LiftArchived prepares the
	// archive for their lift; see archiver.Keeper. nil = there is no archive.
	DeleteArchived, LiftArchived func(ctx context.Context, purges []Tombstone) error
	// Stat describes a stored object. With it, a node that missed a purge and learns only of its lift
	// removes the unverified copies that it stored before. nil = they stay.
	Stat    func(name string) (store.Entry, error)
	Metrics prometheus.Registerer // nil = none
	Logger  *slog.Logger          // nil = silent
}

// Counter returns versions of which there is an object of that name, or whose name begins with it.
type Counter func(ctx context.Context, name string, prefix bool) (versions []string, more bool, err error)

// Keeper keeps one node's purges: it applies them, and exchanges them with the other
// nodes. Its methods may be called concurrently.
type Keeper struct {
	cfg      Config
	peers    peersync.Cluster
	log      *slog.Logger
	metrics  *metrics
	ready    *work.Latch   // open when the node may serve
	diskLock chan struct{} // of one: held to save and to remove
	wake     work.Signal   // there is something left to do

	mu        sync.Mutex         // guards what follows
	firstSync time.Time          // when another node was first heard of
	unsaved   bool               // the file is not what the Set is
	pending   map[Name]Tombstone // to be carried out
}

// New returns a Keeper. It does no I/O. It panics when the metrics are registered
// already.
func New(cfg Config) *Keeper {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.Told == nil {
		cfg.Told = func(func(string) bool) {}
	}
	k := &Keeper{
		cfg: cfg, log: cfg.Logger, metrics: newMetrics(cfg.Metrics, cfg.Set), firstSync: cfg.State.Heard, pending: make(map[Name]Tombstone),
		ready: work.NewLatch(), diskLock: make(chan struct{}, 1), wake: work.NewSignal(),
		// A node that has synchronized before expects peers even without seeds.
		peers: peersync.Cluster{Self: cfg.Self, View: cfg.View, Changed: cfg.Changed, Nodes: cfg.Nodes, Seeded: cfg.Seeded || !cfg.State.Heard.IsZero()},
	}
	// What a crash has left is removed; until then it is kept away all the same.
	all, _ := cfg.Set.Since(0)
	for _, t := range all {
		if !t.hasExpired() {
			k.pending[t.Name] = t
		}
	}
	return k
}

// Wait returns when the node has heard what must be known before it serves anything, or
// with the error of ctx.
func (k *Keeper) Wait(ctx context.Context) error {
	select {
	case <-k.ready.Opened():
		return nil
	default:
	}
	select {
	case <-k.ready.Opened():
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// learn makes tombstones known here and returns those that are new.
func (k *Keeper) learn(ctx context.Context, all []Tombstone) (added []Tombstone, err error) {
	added, err = k.cfg.Set.learn(k.cfg.Told, all)
	k.recordAdded(ctx, added)
	return added, err
}

// note logs and passes on tombstones that were learnt, and has them saved.
func (k *Keeper) recordAdded(ctx context.Context, added []Tombstone) {
	if len(added) == 0 {
		return
	}
	for _, t := range added {
		identity.LogOf(k.log, t.Operator).InfoContext(ctx, "purge received", "key", t.Name.Name, "prefix", t.Prefix, "lifted", t.Lifted, "epoch", t.Epoch, "reason", t.Text)
	}
	k.mu.Lock()
	k.unsaved = true
	k.mu.Unlock()
	notifyPurged(k.cfg.Told, added)
}

// learn is Merge. It also calls told for lifts of purges that were not in force here: copies in
// memory may date from before the purge.
func (s *Set) learn(notify func(purged func(name string) bool), all []Tombstone) (added []Tombstone, err error) {
	before := s.rules.Load()
	added, err = s.Merge(all...)
	var missed []Tombstone
	for _, t := range added {
		if t.Lifted && !before.purged(t.Name.Name) {
			missed = append(missed, Tombstone{Name: t.Name})
		}
	}
	notifyPurged(notify, missed)
	return added, err
}

// tellPurged calls told with the names that are purged by news, if there are any.
func notifyPurged(notify func(purged func(name string) bool), added []Tombstone) {
	var purged []*Tombstone
	for _, t := range added {
		if !t.Lifted {
			purged = append(purged, &t)
		}
	}
	if len(purged) > 0 {
		notify(newRules(purged).purged)
	}
}

// carryOut saves what is known, and removes what news name. An error says that not all of
// that was done within patience; it goes on, or is tried again.
func (k *Keeper) apply(ctx context.Context, added []Tombstone) error {
	k.queue(added)
	ctx, cancel := context.WithTimeout(ctx, applyTimeout)
	defer cancel()
	err := k.flush(ctx)
	if ctx.Err() != nil {
		k.wake.Notify()
	}
	return err
}

// queue has the next settle remove what news name, unless a later tombstone has come.
func (k *Keeper) queue(added []Tombstone) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, t := range added {
		if !k.isSuperseded(t) {
			k.pending[t.Name] = t
		}
	}
}

// settle saves what is not saved, and removes what is purged and still here.
func (k *Keeper) flush(ctx context.Context) error {
	select {
	case k.diskLock <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	defer func() { <-k.diskLock }()
	// Nothing keeps away what has ended: it goes before the file says that it is known.
	return errors.Join(k.removeAll(ctx, true), k.save(ctx), k.removeAll(ctx, false))
}

// undone returns the tombstones to carry out that have ended, or those in force.
func (k *Keeper) pendingTombstones(expired bool) (all []Tombstone) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, t := range k.pending {
		if t.hasExpired() == expired && !k.isSuperseded(t) {
			all = append(all, t)
		}
	}
	return all
}

// save writes the file, if it is not what it should be. The caller holds working.
func (k *Keeper) save(ctx context.Context) error {
	k.mu.Lock()
	unsaved, firstSync := k.unsaved, k.firstSync
	k.unsaved = false
	k.mu.Unlock()
	if !unsaved {
		return nil
	}
	state := k.cfg.Set.state()
	state.Heard = firstSync
	err := k.cfg.File.Save(state)
	if err != nil {
		k.log.ErrorContext(ctx, "failed to save purges, retrying", "path", string(k.cfg.File), "err", err)
		k.mu.Lock()
		defer k.mu.Unlock()
		k.unsaved = true
		return fmt.Errorf("saving purges: %w", err)
	}
	return nil
}

// removeAll removes from the disk what undone tombstones name. The caller holds working.
func (k *Keeper) removeAll(ctx context.Context, expired bool) (err error) {
	lists := map[string]bool{}
	for _, t := range k.pendingTombstones(expired) {
		if removeErr := k.remove(ctx, t); removeErr != nil {
			k.log.ErrorContext(ctx, "failed to remove purged objects, retrying", "key", t.Name.Name, "err", removeErr)
			err = errors.Join(err, removeErr)
			continue
		}
		if dir, _, ok := strings.Cut(t.Name.Name, "/@v/"); ok && !t.Lifted {
			lists[dir+"/@v/list"] = true
		}
		k.mu.Lock()
		if k.pending[t.Name].Epoch == t.Epoch {
			delete(k.pending, t.Name)
		}
		k.mu.Unlock()
	}
	for name := range lists {
		if listErr := k.filterStoredList(name); listErr != nil {
			k.log.WarnContext(ctx, "failed to remove a purged version from a cached list", "key", name, "err", listErr)
		}
	}
	return err
}

func (k *Keeper) remove(ctx context.Context, t Tombstone) (err error) {
	var removed store.Purged
	switch {
	case t.Lifted && t.Prefix && k.cfg.Stat != nil:
		removed, err = k.cfg.Disk.Purge(ctx, t.Name.Name, func(name string) bool { return k.predates(name, t) })
	case t.Lifted && !k.predates(t.Name.Name, t):
		return nil
	case t.Prefix:
		removed, err = k.cfg.Disk.Purge(ctx, t.Name.Name, t.matches)
	default:
		removed, err = k.cfg.Disk.PurgeObject(ctx, t.Name.Name)
	}
	k.metrics.objects.Add(float64(removed.Objects))
	k.metrics.bytes.Add(float64(removed.Bytes))
	if removed.Objects > 0 {
		k.log.InfoContext(ctx, "purged objects removed", "key", t.Name.Name, "objects", removed.Objects, "bytes", removed.Bytes)
	}
	return err
}

// predates reports whether name is an unverified object from before the lift t. Had this node
// applied the purge, there would be none. A verified object can only ever have the same content.
func (k *Keeper) predates(name string, t Tombstone) bool {
	if k.cfg.Stat == nil {
		return false
	}
	e, err := k.cfg.Stat(name)
	return err == nil && !e.Verified && e.Stored.Before(t.Made)
}

// shorten takes what is purged out of a list on the disk, for programs that read the folder
// without this one.
func (k *Keeper) filterStoredList(name string) error {
	doc, err := k.cfg.Disk.Document(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	body := k.cfg.Set.filterList(strings.TrimSuffix(name, "list"), doc.Body)
	if len(body) == len(doc.Body) {
		return nil
	}
	// Upstream must not confirm by its validators what it has not said.
	doc.Body, doc.ETag, doc.LastModified = body, "", ""
	if err = k.cfg.Disk.PutDocument(name, doc); errors.Is(err, store.ErrPurged) {
		return nil
	}
	return err
}

// decodeAll returns what of a page can be read.
func decodeAll(ctx context.Context, log *slog.Logger, page []*ringmodv1.Tombstone) []Tombstone {
	var all []Tombstone
	for _, p := range page {
		t, err := Decode(p)
		if err != nil {
			log.WarnContext(ctx, "ignoring invalid purge from another node", "err", err)
			continue
		}
		all = append(all, t)
	}
	return all
}
