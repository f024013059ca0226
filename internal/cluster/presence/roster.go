package presence

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	// The row rosterKey of rosterTable holds node IDs, one per line.
	rosterTable, rosterKey = "inventory", "nodes"
	// rosterWait is how long a restarted node expects the nodes that it knew. The wait must end,
	// because an operator who forgets such a node reaches the roster of only one.
	rosterWait = 10 * time.Minute
)

// roster detects nodes that are missing from the view. That happens if members.json is lost,
// and the node restarts behind a network partition.
type roster struct {
	self    string
	members Membership
	db      table.DB
	until   time.Time

	mu      sync.Mutex
	missing []string // the stored nodes that have not been seen since the start
}

// openRoster loads the nodes that the node self knew before it started.
func openRoster(self string, members Membership, db table.DB) *roster {
	r := &roster{self: self, members: members, db: db, until: time.Now().Add(rosterWait)}
	if values, err := db.Get(rosterTable, rosterKey); err == nil { // an unreadable table is like an empty one
		r.missing = strings.Fields(string(values[0]))
	}
	return r
}

// nodes returns the other nodes in the member table, and those that are still expected to appear.
func (r *roster) nodes() (present, missing []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Now().After(r.until) {
		r.missing = nil
	}
	for _, m := range r.members.Members() {
		r.missing = slices.DeleteFunc(r.missing, func(id string) bool { return id == m.Entry.ID })
		if m.Entry.Role == ring.Node && !m.Entry.State.IsTombstone() && m.Entry.ID != r.self {
			present = append(present, m.Entry.ID)
		}
	}
	return present, slices.Clone(r.missing)
}

// forget stops expecting a node, and reports whether it was expected.
func (r *roster) forget(id string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := len(r.missing)
	r.missing = slices.DeleteFunc(r.missing, func(other string) bool { return other == id })
	return len(r.missing) < before
}

// Gaps returns a gap for each node that may exist although the view lacks it.
func (r *Registry) Gaps() []*ringmodv1.Gap { return r.roster.gaps() }

func (r *roster) gaps() (gaps []*ringmodv1.Gap) {
	_, missing := r.nodes()
	for _, id := range missing {
		gaps = append(gaps, &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_UNREACHABLE, Member: id, Detail: r.self + " has not found it since its restart"})
	}
	if err := r.members.JoinError(); err != nil {
		gaps = append(gaps, &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_UNREACHABLE, Detail: r.self + " has not found its cluster: " + err.Error()})
	}
	return gaps
}

// run stores the nodes whenever they change, until ctx is done.
func (r *roster) run(ctx context.Context) {
	for stored := ""; ctx.Err() == nil; {
		changed := r.members.Changed()
		present, missing := r.nodes()
		if ids := strings.Join(slices.Concat(present, missing), "\n"); ids != stored && r.db.Apply(table.Put(rosterTable, rosterKey, []byte(ids))) == nil {
			stored = ids
		}
		work.AwaitFor(ctx, changed, time.Minute) // retries a failed write, and notices the end of rosterWait
	}
}
