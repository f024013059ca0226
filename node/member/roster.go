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

// Changes come in bursts, and each notification makes many components read the whole table.
const (
	debounce     = 250 * time.Millisecond // a view is built once the table has been unchanged this long
	maxViewDelay = 2 * time.Second        // or this long after the first change that it lacks
)

// roster holds the member table, liveness and view of a Membership or Follower.
type roster struct {
	log     *slog.Logger
	newView func() (*ring.View, error) // builds a view from the current table
	refused atomic.Uint64
	limit   work.LogLimiter

	entriesChanged  work.Signal
	firstMerge      work.Signal // notified once another member's table has been merged and the local entry is up to date
	livenessChanged work.Signal
	building        sync.Mutex // serializes view builds
	view            atomic.Pointer[ring.View]
	changed         work.Broadcast
	changes         atomic.Uint64 // number of digest changes
	failures        atomic.Uint64 // number of failed builds

	mu      sync.Mutex // guards the fields below
	members ring.Members
	records map[string]*record // by ID; one for each entry in members
}

// record is the locally observed state of a member.
type record struct {
	Status // Status.Entry is unused

	downFor      time.Duration // how long this process has observed the member to be down
	tombstonedAt time.Time     // when the entry became Left or Forgotten; zero in other states
}

func newRoster(log *slog.Logger) *roster {
	return &roster{log: log, entriesChanged: work.NewSignal(), firstMerge: work.NewSignal(), livenessChanged: work.NewSignal(), records: make(map[string]*record)}
}

// View returns the current placement. It never blocks and never returns nil.
func (k *roster) View() *ring.View { return k.view.Load() }

// Changed returns a channel that is closed when a new view is published or a member goes up or
// down. To avoid missing a change, call it before reading the state.
func (k *roster) Changed() <-chan struct{} { return k.changed.Wait() }

// Up reports whether the member's current process, identified by the boot ID in its entry, appears
// to be alive. The result lags by seconds, so callers also need their own failure detection.
func (k *roster) Up(id string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	r := k.records[id]
	return r != nil && r.Up
}

// Member returns a member's entry. It reports false if the member is unknown, Left or Forgotten.
func (k *roster) Member(id string) (ring.Member, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	e, ok := k.members.Get(id)
	return e, ok && !e.State.IsTombstone()
}

// Addr returns a member's gRPC address, or false if it has none or is unknown, Left or Forgotten.
func (k *roster) Addr(id string) (string, bool) {
	e, ok := k.Member(id)
	return e.Addr, ok && e.Addr != ""
}

// Members returns the status of all members, even Left and Forgotten ones, sorted by ID. On a
// Follower, only Entry, Up and Since are set, because the other fields come from gossip.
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

// setUp records a member's liveness and reports whether it changed. The caller must hold mu.
func (k *roster) setUp(id string, up bool) bool {
	r := k.records[id]
	if r.Up == up {
		return false
	}
	r.Up, r.Since, r.downFor = up, time.Now(), 0
	k.livenessChanged.Notify()
	return true
}

func (k *roster) reject(msg string, err error) {
	k.refused.Add(1)
	k.warnLimited(msg, err)
}

func (k *roster) warnLimited(msg string, err error) {
	if _, ok := k.limit.Allow(err.Error(), logBurst, logRepeatInterval); ok {
		k.log.Warn(msg, "err", err) //nolint:sloglint // all callers pass a constant message
	}
}

// publish rebuilds the view and notifies waiters of changes until ctx is done. It reports a change
// of liveness immediately, but at most once per debounce.
func (k *roster) publish(ctx context.Context) {
	var (
		due, resume <-chan time.Time
		deadline    time.Time
	)
	liveness := k.livenessChanged
	for {
		select {
		case <-ctx.Done():
			return
		case <-liveness:
			k.changed.Notify()
			liveness, resume = nil, time.After(debounce)
		case <-resume:
			liveness = k.livenessChanged
		case <-k.entriesChanged:
			if due == nil {
				deadline = time.Now().Add(maxViewDelay)
			}
			due = time.After(min(debounce, time.Until(deadline)))
		case <-k.firstMerge: // skip the debounce, because requests are waiting for this view
			k.rebuild(ctx)
		case <-due:
			due = nil
			k.rebuild(ctx)
		}
	}
}

// rebuild publishes a view of the current table. On failure, it keeps the previous one.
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

// diffIDs returns the IDs of the members that are in a but not in b.
func diffIDs(a, b *ring.View) (ids []string) {
	for _, m := range a.Members() {
		if _, ok := b.Find(m.ID); !ok {
			ids = append(ids, m.ID)
		}
	}
	return ids
}
