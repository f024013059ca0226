package member

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/ring"
)

const debounce = 250 * time.Millisecond // joins come in bursts

// roster is what a process knows of its cluster, and the view that follows from it.
type roster struct {
	log     *slog.Logger
	newView func() (*ring.View, error) // of now
	refused atomic.Uint64
	limit   logLimiter

	entriesChanged  work.Signal // an entry has changed
	firstMerge      work.Signal // the first table of another member was taken in, and has the own entry
	livenessChanged work.Signal // a member has come up or gone down
	building        sync.Mutex  // held to replace view
	view            atomic.Pointer[ring.View]
	changed         work.Broadcast
	changes         atomic.Uint64 // of the digest
	failures        atomic.Uint64 // of builds

	mu      sync.Mutex // guards what follows
	members ring.Members
	records map[string]*record // by id, one for each entry
}

// record is what is known of a member beside its entry.
type record struct {
	Status // without Entry

	downFor      time.Duration // for which this process has watched it being down
	tombstonedAt time.Time     // when the entry became a tombstone
}

func newRoster(log *slog.Logger) *roster {
	return &roster{log: log, entriesChanged: work.NewSignal(), firstMerge: work.NewSignal(), livenessChanged: work.NewSignal(), records: make(map[string]*record)}
}

// View returns the placement as it is known now: never nil, never waits.
func (k *roster) View() *ring.View { return k.view.Load() }

// Changed returns a channel that is closed when a new view is published or a
// member has come up or gone down. To miss nothing, call it before you look.
func (k *roster) Changed() <-chan struct{} { return k.changed.Wait() }

// Up reports whether a member seems alive, by the boot id of its entry. It is seconds
// behind the truth: callers have their own experience as well.
func (k *roster) Up(id string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	r := k.records[id]
	return r != nil && r.Up
}

// Member returns the entry of a member that is in.
func (k *roster) Member(id string) (ring.Member, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	e, ok := k.members.Get(id)
	return e, ok && !e.State.IsTombstone()
}

// Addr returns the gRPC address of a member that is in.
func (k *roster) Addr(id string) (string, bool) {
	e, ok := k.Member(id)
	return e.Addr, ok && e.Addr != ""
}

// Members returns all entries, tombstones included, sorted by id. A Follower does not know
// what only gossip tells.
func (k *roster) Members() []Status {
	k.mu.Lock()
	defer k.mu.Unlock()
	all := make([]Status, 0, k.members.Len())
	for _, e := range k.members.All() {
		s := k.records[e.ID].Status
		s.Entry = e
		all = append(all, s)
	}
	return all
}

func (k *roster) stats(joins, joinFailures uint64) Stats {
	return Stats{ViewChanges: k.changes.Load(), ViewErrors: k.failures.Load(), Refused: k.refused.Load(), Joins: joins, JoinFailures: joinFailures}
}

func (k *roster) clone() *ring.Members {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.members.Clone()
}

// setUp notes whether a member is up, and reports whether that has changed. The caller
// holds mu.
func (k *roster) setUp(id string, up bool) bool {
	r := k.records[id]
	if r.Up == up {
		return false
	}
	r.Up, r.Since, r.downFor = up, time.Now(), 0
	k.livenessChanged.Notify()
	return true
}

// refuse counts what a remote did wrong, and logs it once.
func (k *roster) reject(msg string, err error) {
	k.refused.Add(1)
	k.warnLimited(msg, err)
}

func (k *roster) warnLimited(msg string, err error) {
	if _, ok := k.limit.allow(err.Error()); ok {
		k.log.Warn(msg, "err", err) //nolint:sloglint // constants of the callers
	}
}

// publish publishes views until ctx is done.
func (k *roster) publish(ctx context.Context) {
	var due <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-k.livenessChanged:
			k.changed.Notify()
		case <-k.entriesChanged:
			if due == nil {
				due = time.After(debounce)
			}
		case <-k.firstMerge: // requests wait for it
			k.rebuild(ctx)
		case <-due:
			due = nil
			k.rebuild(ctx)
		}
	}
}

// replace publishes the view of now, or keeps the one before.
func (k *roster) rebuild(ctx context.Context) {
	k.building.Lock()
	defer k.building.Unlock()
	old := k.View()
	if err := k.build(ctx); err != nil {
		k.failures.Add(1)
		k.log.ErrorContext(ctx, "failed to build view, keeping the previous one", "err", err)
		return
	}
	if v := k.View(); v.Digest() != old.Digest() {
		k.changes.Add(1)
		k.log.InfoContext(ctx, "placement changed", "members", len(v.Members()), "replicas", v.Spec().Replicas, "epoch", v.Seq(),
			"digest", fmt.Sprintf("%016x", v.Digest()), "added", diffIDs(v, old), "removed", diffIDs(old, v))
	}
	k.changed.Notify()
}

func (k *roster) build(ctx context.Context) (err error) {
	defer work.Recover(ctx, k.log, "building a view", &err)
	v, err := k.newView()
	if err != nil {
		return fmt.Errorf("building a view: %w", err)
	}
	k.view.Store(v)
	return nil
}

// missing returns the ids that are in one view and not in another.
func diffIDs(a, b *ring.View) (ids []string) {
	for _, m := range a.Members() {
		if _, ok := b.Find(m.ID); !ok {
			ids = append(ids, m.ID)
		}
	}
	return ids
}
