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
func (r *roster) View() *ring.View { return r.view.Load() }

// Changed returns a channel that is closed when a new view is published or a member goes up or
// down. To avoid missing a change, call it before reading the state.
func (r *roster) Changed() <-chan struct{} { return r.changed.Wait() }

// Up reports whether the member's current process, identified by the boot ID in its entry, appears
// to be alive. The result lags by seconds, so callers also need their own failure detection.
func (r *roster) Up(id string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	rec := r.records[id]
	return rec != nil && rec.Up
}

// Member returns a member's entry. It reports false if the member is unknown, Left or Forgotten.
func (r *roster) Member(id string) (ring.Member, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e, ok := r.members.Get(id)
	return e, ok && !e.State.IsTombstone()
}

// Addr returns a member's gRPC address, or false if it has none or is unknown, Left or Forgotten.
func (r *roster) Addr(id string) (string, bool) {
	e, ok := r.Member(id)
	return e.Addr, ok && e.Addr != ""
}

// Members returns the status of all members, even Left and Forgotten ones, sorted by ID. On a
// Follower, only Entry, Up and Since are set, because the other fields come from gossip.
func (r *roster) Members() []Status {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := make([]Status, 0, r.members.Len())
	for _, e := range r.members.All() {
		s := r.records[e.ID].Status
		s.Entry = e
		all = append(all, s)
	}
	return all
}

func (r *roster) stats(joins, joinFailures uint64) Stats {
	return Stats{ViewChanges: r.changes.Load(), ViewErrors: r.failures.Load(), Refused: r.refused.Load(), Joins: joins, JoinFailures: joinFailures}
}

func (r *roster) clone() *ring.Members {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.members.Clone()
}

// setUp records a member's liveness and reports whether it changed. The caller must hold mu.
func (r *roster) setUp(id string, up bool) bool {
	rec := r.records[id]
	if rec.Up == up {
		return false
	}
	rec.Up, rec.Since, rec.downFor = up, time.Now(), 0
	r.livenessChanged.Notify()
	return true
}

func (r *roster) reject(msg string, err error) {
	r.refused.Add(1)
	r.warnLimited(msg, err)
}

func (r *roster) warnLimited(msg string, err error) {
	if _, ok := r.limit.Allow(err.Error(), logBurst, logRepeatInterval); ok {
		r.log.Warn(msg, "err", err) //nolint:sloglint // all callers pass a constant message
	}
}

// publish rebuilds the view and notifies waiters of changes until ctx is done. It reports a change
// of liveness immediately, but at most once per debounce.
func (r *roster) publish(ctx context.Context) {
	var (
		due, resume <-chan time.Time
		deadline    time.Time
	)
	liveness := r.livenessChanged
	for {
		select {
		case <-ctx.Done():
			return
		case <-liveness:
			r.changed.Notify()
			liveness, resume = nil, time.After(debounce)
		case <-resume:
			liveness = r.livenessChanged
		case <-r.entriesChanged:
			if due == nil {
				deadline = time.Now().Add(maxViewDelay)
			}
			due = time.After(min(debounce, time.Until(deadline)))
		case <-r.firstMerge: // skip the debounce, because requests are waiting for this view
			r.rebuild(ctx)
		case <-due:
			due = nil
			r.rebuild(ctx)
		}
	}
}

// rebuild publishes a view of the current table. On failure, it keeps the previous one.
func (r *roster) rebuild(ctx context.Context) {
	r.building.Lock()
	defer r.building.Unlock()
	old := r.View()
	if err := r.build(ctx); err != nil {
		r.failures.Add(1)
		r.log.ErrorContext(ctx, "failed to build view, keeping the previous one", "err", err)
		return
	}
	if v := r.View(); v.Digest() != old.Digest() {
		r.changes.Add(1)
		r.log.InfoContext(ctx, "placement changed", "members", len(v.Members()), "replicas", v.Spec().Replicas, "epoch", v.Seq(),
			"digest", fmt.Sprintf("%016x", v.Digest()), "added", diffIDs(v, old), "removed", diffIDs(old, v))
	}
	r.changed.Notify()
}

func (r *roster) build(ctx context.Context) (err error) {
	defer work.Recover(ctx, r.log, "building a view", &err)
	v, err := r.newView()
	if err != nil {
		return fmt.Errorf("building a view: %w", err)
	}
	r.view.Store(v)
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
