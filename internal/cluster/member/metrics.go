package member

import (
	"fmt"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/telemetry/promutil"
	"github.com/ringmod/ringmod/ring"
)

// Observed is the source of the membership metrics. *Membership and *Follower implement it.
type Observed interface {
	Members() []Status
	Stats() Stats
	View() *ring.View
}

// NewCollector returns a collector for the membership metrics of o, which are read on each scrape.
func NewCollector(o Observed) prometheus.Collector {
	return promutil.Live(func(emit promutil.Emit) { collectMembers(o, emit) })
}

// collectMembers includes zero counts, so that a series drops to 0 instead of disappearing.
func collectMembers(o Observed, emit promutil.Emit) {
	type group struct {
		state ring.State
		role  ring.Role
	}
	all, up := make(map[group]int), make(map[group]int)
	for _, s := range o.Members() {
		g := group{s.Entry.State, s.Entry.Role}
		all[g]++
		if s.Up {
			up[g]++
		}
	}
	for role := ring.Node; role <= ring.Gateway; role++ {
		for state := ring.Joining; state <= ring.Forgotten; state++ {
			g := group{state, role}
			emit("ringmod_members", "Number of known members, by state and role.", float64(all[g]), "state", "role", state.String(), role.String())
			if !state.IsTombstone() {
				emit("ringmod_members_up", "Number of reachable members, by state and role.", float64(up[g]), "state", "role", state.String(), role.String())
			}
		}
	}
	moving := float64(sliceutil.Count(o.View().Members(), func(m ring.Member) bool { return m.State != ring.Active }))
	s := o.Stats()
	emit("ringmod_view", "Always 1; members with the same placement have the same digest label.", 1, "digest", fmt.Sprintf("%016x", o.View().Digest()))
	emit("ringmod_view_moving_nodes", "Number of nodes that are joining or leaving in the current placement.", moving)
	emit("ringmod_view_replicas", "Replication factor per region, as configured on most nodes.", float64(o.View().Spec().Replicas))
	emit("ringmod_view_changes_total", "Placement changes.", float64(s.ViewChanges))
	emit("ringmod_view_errors_total", "Failures to build a view, after which the previous view stayed in use.", float64(s.ViewErrors))
	emit("ringmod_rejoins_total", "Attempts to join seeds and unreachable members.", float64(s.Joins))
	emit("ringmod_rejoin_failures_total", "Failed attempts to join seeds and unreachable members.", float64(s.JoinFailures))
	emit("ringmod_membership_refused_total", "Member entries and tables from other members that were rejected.", float64(s.Refused))
	emit("ringmod_gossip_health_score", "Gossip health score of this process; 0 is healthy, and higher values mean missed probe deadlines.", float64(max(s.Health, 0)))
}
