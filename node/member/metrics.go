package member

import (
	"fmt"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/telemetry/counts"
	"github.com/ringmod/ringmod/ring"
)

// Observed is what a collector reads; *Membership and *Follower are ones.
type Observed interface {
	Members() []Status
	Stats() Stats
	View() *ring.View
}

// NewCollector returns the metrics of a process's view of its cluster, read at each
// collection.
func NewCollector(o Observed) prometheus.Collector {
	return counts.Live(func(tell counts.Tell) { tellMembers(o, tell) })
}

// tellMembers tells of states and roles without members, too, so that their end is seen.
func tellMembers(o Observed, tell counts.Tell) {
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
			tell("ringmod_members", "Members in the table by state and role.", float64(all[g]), "state", "role", state.String(), role.String())
			if !state.IsTombstone() {
				tell("ringmod_members_up", "Members that are in and reachable, by state and role.", float64(up[g]), "state", "role", state.String(), role.String())
			}
		}
	}
	moving := 0.0
	for _, m := range o.View().Members() {
		if m.State != ring.Active {
			moving++
		}
	}
	s := o.Stats()
	tell("ringmod_view", "Always 1; the digest is the same wherever placement is.", 1, "digest", fmt.Sprintf("%016x", o.View().Digest()))
	tell("ringmod_view_moving_nodes", "Nodes that join or leave, as the placement in use has them.", moving)
	tell("ringmod_view_replicas", "Copies that a region keeps, as most nodes were started with.", float64(o.View().Spec().Replicas))
	tell("ringmod_view_changes_total", "Changes of the placement.", float64(s.ViewChanges))
	tell("ringmod_view_errors_total", "Views that could not be built; the one before stayed in use.", float64(s.ViewErrors))
	tell("ringmod_rejoins_total", "Attempts to join members that should be there and are not.", float64(s.Joins))
	tell("ringmod_rejoin_failures_total", "Those attempts that failed.", float64(s.JoinFailures))
	tell("ringmod_membership_refused_total", "Entries and tables from others that were refused.", float64(s.Refused))
	tell("ringmod_gossip_health_score", "How late this process is at gossip: 0 is well.", float64(max(s.Health, 0)))
}
