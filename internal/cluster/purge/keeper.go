package purge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// Nodes provides access to the other nodes. It is implemented by *conns.Set.
type Nodes interface {
	Conn(id string) (grpc.ClientConnInterface, error)
	Usable(id string) bool
}

// Disk is the store from which purged objects are deleted. It is implemented by *store.Disk, which
// must be opened with DiskConfig.Purged set to Config.Set.Purged.
type Disk interface {
	// Purge deletes the objects and documents whose names start with prefix and satisfy match.
	Purge(ctx context.Context, prefix string, match func(name string) bool) (store.Purged, error)
	// PurgeObject removes one object or document.
	PurgeObject(ctx context.Context, name string) (store.Purged, error)
	store.Documents
}

// Config configures a Keeper.
type Config struct {
	Self  string // this node's ID
	Set   *Set   // the node's tombstones, restored from State
	State State  // the state loaded from File
	File  File   // where the state is saved
	// View returns the current placement. Changed returns a channel that is closed when the
	// placement changes or a member comes up. See member.Membership.
	View    func() *ring.View
	Changed func() <-chan struct{}
	Nodes   Nodes
	Disk    Disk
	// Seeded means that peers are expected, so Keeper.Wait waits for a sync even on a new node.
	Seeded bool
	// Told, if set, is called with a predicate that matches newly purged names, before they are
	// deleted from disk, so that copies in memory can be dropped. It must not block.
	Told func(purged func(name string) bool)
	// Held lists the versions cached on this node, as inventory.Inventory.Matching does. If nil,
	// the versions that a purge deletes here are reported as unknown.
	Held Counter
	// Archived is like Held, but lists the archive's versions. It is nil if there is no archive.
	Archived Counter
	// DeleteArchived deletes the archived files that new purges cover. LiftArchived prepares the
	// archive for a lift. See archiver.Keeper. Both are nil if there is no archive.
	DeleteArchived, LiftArchived func(ctx context.Context, purges []Tombstone) error
	// Stat describes a stored object. If it is set and a lift arrives for a purge that this node
	// missed, the node deletes the matching unverified objects stored before the lift.
	Stat    func(name string) (store.Entry, error)
	Metrics prometheus.Registerer // optional
	Logger  *slog.Logger          // optional
}

// Counter returns the versions that have an object called name or, if prefix is true, an object
// whose name starts with name. more reports whether the list is truncated.
type Counter func(ctx context.Context, name string, prefix bool) (versions []string, more bool, err error)

// Keeper applies a node's purges and exchanges them with its peers. It is safe for concurrent use.
type Keeper struct {
	cfg      Config
	peers    peersync.Cluster
	log      *slog.Logger
	metrics  *metrics
	ready    *work.Latch   // opened when the node may serve requests
	diskLock chan struct{} // semaphore held while saving the file or deleting objects
	wake     work.Signal   // wakes cleanupLoop to finish pending work

	mu        sync.Mutex         // guards the fields below
	firstSync time.Time          // see State.Heard
	unsaved   bool               // the file is out of date
	pending   map[Name]Tombstone // tombstones whose objects have not been deleted yet
}

// New returns a Keeper without doing any I/O. It panics if the metrics are already registered.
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
	// Delete any objects that a crash left behind. The tombstones block them in the meantime.
	all, _ := cfg.Set.Since(0)
	for _, t := range all {
		if !t.hasExpired() {
			k.pending[t.Name] = t
		}
	}
	k.unsaved = slices.ContainsFunc(cfg.State.Tombstones, cfg.Set.HasMarked)
	return k
}

// Wait blocks until the node may serve requests (see Run). If ctx ends first, it returns the cause.
func (k *Keeper) Wait(ctx context.Context) error { return k.ready.Wait(ctx) }

func (k *Keeper) learn(ctx context.Context, all []Tombstone) (added []Tombstone, err error) {
	added, err = k.cfg.Set.learn(k.cfg.Told, all)
	k.recordAdded(ctx, added)
	return added, err
}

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

// learn is like Merge, but also calls notify if it adds lifts of purges that s was not enforcing.
// This process may have missed those purges, so it must drop the matching copies from memory.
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

// notifyPurged calls notify with a predicate that matches the names that the added tombstones
// purge. It does nothing if there are only lifts.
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

// apply saves the Set and deletes the objects covered by the added tombstones. If that fails or
// takes longer than applyTimeout, it returns an error and cleanupLoop finishes the work.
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

func (k *Keeper) queue(added []Tombstone) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, t := range added {
		if !k.isSuperseded(t) {
			k.pending[t.Name] = t
		}
	}
}

// flush saves the tombstone file if necessary and performs the pending deletions.
func (k *Keeper) flush(ctx context.Context) error {
	if !work.Send(ctx, k.diskLock, struct{}{}) {
		return context.Cause(ctx)
	}
	defer func() { <-k.diskLock }()
	// An expired tombstone does not block its objects and is not applied again after a restart, so
	// its objects must be deleted before it is saved.
	return errors.Join(k.removeAll(ctx, true), k.save(ctx), k.removeAll(ctx, false))
}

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

// save writes the file if it is out of date. The caller must hold diskLock.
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

// removeAll deletes the objects covered by pending tombstones, and removes their versions from
// cached lists. It handles only expired tombstones if expired is true, and otherwise only unexpired
// ones. The caller must hold diskLock.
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
		err = errors.Join(err, k.removeProvisional(ctx, t.Name.Name))
	}
	k.metrics.objects.Add(float64(removed.Objects))
	k.metrics.bytes.Add(float64(removed.Bytes))
	if removed.Objects > 0 {
		k.log.InfoContext(ctx, "purged objects removed", "key", t.Name.Name, "objects", removed.Objects, "bytes", removed.Bytes)
	}
	return err
}

// removeProvisional removes the provisional copy of the named object, if that is a .mod file.
func (k *Keeper) removeProvisional(ctx context.Context, name string) error {
	provisional, ok := provisionalOf(name)
	if !ok {
		return nil
	}
	if _, err := k.cfg.Disk.Document(provisional); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	_, err := k.cfg.Disk.PurgeObject(ctx, provisional)
	return err
}

// predates reports whether the named object is unverified and was stored before the lift t. If so,
// this node missed the purge. Verified objects are kept, because their content cannot change.
func (k *Keeper) predates(name string, t Tombstone) bool {
	if k.cfg.Stat == nil {
		return false
	}
	e, err := k.cfg.Stat(name)
	return err == nil && !e.Verified && e.Stored.Before(t.Made)
}

// filterStoredList drops purged versions from a stored version list, which other programs may read.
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
	// The body no longer matches upstream's validators.
	doc.Body, doc.ETag, doc.LastModified = body, "", ""
	if err = k.cfg.Disk.PutDocument(name, doc); errors.Is(err, store.ErrPurged) {
		return nil
	}
	return err
}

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
