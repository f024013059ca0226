package health

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/controlplane/gatewayconfig"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// ExpiresAfter is how long a gateway must be silent before its settings count as expired. It allows for clocks of different speed.
const ExpiresAfter = gatewayconfig.Validity + time.Second

// GatewaysWithSettings is like GatewaysWithCopies, but includes the gateways that count as replaced and may only be cut off.
func GatewaysWithSettings(r *ringmodv1.StatusResponse) []*ringmodv1.GatewayRun {
	latest, all := latestRuns(r), GatewaysWithCopies(r)
	for _, g := range newestRuns(r.GetMembers()) {
		isOrRestarts := func(other *ringmodv1.GatewayRun) bool {
			return other.GetId() == g.GetId() && other.GetHost() == g.GetHost()
		}
		ended := g.GetStopped() || g.GetForgotten()
		if g.GetSettings().GetExpires() && !ended && !slices.ContainsFunc(latest, isOrRestarts) {
			all = append(all, g)
		}
	}
	slices.SortStableFunc(all, func(a, b *ringmodv1.GatewayRun) int { return cmp.Compare(a.GetId(), b.GetId()) })
	return all
}

// HasExpired reports whether g has stopped serving private modules, because no node has confirmed its settings.
// r must have the reports of all nodes that g could reach.
func HasExpired(r *ringmodv1.StatusResponse, g *ringmodv1.GatewayRun) bool {
	silence := min(g.GetAge().AsDuration(), ShortestUptime(r)) // a node forgets its last contacts when it restarts
	return g.GetSettings().GetExpires() && silence >= ExpiresAfter
}

// ShortestUptime returns the time since the last start of a member in r.
func ShortestUptime(r *ringmodv1.StatusResponse) time.Duration {
	shortest := time.Duration(math.MaxInt64)
	for _, m := range r.GetMembers() {
		shortest = min(shortest, m.GetReport().GetUptime().AsDuration())
	}
	return shortest
}

// NewerRemoval reports whether a replaces b, which is nil or a record of the same member.
func NewerRemoval(a, b *ringmodv1.RemovedMember) bool {
	if b == nil || a.GetEpoch() != b.GetEpoch() {
		return b == nil || a.GetEpoch() > b.GetEpoch()
	}
	return a.GetSettled() && !b.GetSettled()
}

// RemovedMembers returns the members that may serve with outdated settings behind a network partition, sorted by ID: the nodes
// that the cluster has removed automatically, and the gateways that were silent then.
func RemovedMembers(r *ringmodv1.StatusResponse) []*ringmodv1.RemovedMember {
	newest := make(map[string]*ringmodv1.RemovedMember)
	for _, m := range r.GetMembers() {
		for _, removed := range m.GetReport().GetRemovedMembers() {
			if NewerRemoval(removed, newest[removed.GetId()]) {
				newest[removed.GetId()] = removed
			}
		}
	}
	open := slices.DeleteFunc(slices.Collect(maps.Values(newest)), func(m *ringmodv1.RemovedMember) bool {
		node := newest[m.GetNode()]
		return m.GetSettled() || node.GetSettled() || node.GetEpoch() != m.GetEpoch()
	})
	slices.SortFunc(open, func(a, b *ringmodv1.RemovedMember) int { return cmp.Compare(a.GetId(), b.GetId()) })
	return open
}

// RunningGateways returns the sorted IDs of the running gateways whose settings match, including those in a node's
// process.
func RunningGateways(r *ringmodv1.StatusResponse, match func(*ringmodv1.SettingsSummary) bool) (ids []string) {
	for _, g := range ExpectedGateways(r) {
		if !isSilent(g) && g.GetSettings() != nil && match(g.GetSettings()) {
			ids = append(ids, g.GetId())
		}
	}
	for _, m := range r.GetMembers() {
		id, settings := m.GetMember().GetId(), m.GetReport().GetSettings()
		hasGateway := slices.ContainsFunc(m.GetReport().GetGateways(), func(g *ringmodv1.GatewayReport) bool { return g.GetId() == id })
		if hasGateway && settings != nil && match(settings) {
			ids = append(ids, id)
		}
	}
	return unique(ids)
}

// RulesNotes names the gateways that would serve without the cluster's rules if they failed to find them.
func RulesNotes(r *ringmodv1.StatusResponse, hasRules bool) []string {
	ids := RunningGateways(r, func(s *ringmodv1.SettingsSummary) bool { return !s.GetOwnRules() && !s.GetRequiresRules() })
	if !hasRules || len(ids) == 0 {
		return nil
	}
	return []string{"Set --rules cluster on " + textfmt.List(ids) + ". Without it, a gateway that does not find the shared rules enforces none."}
}

func settingsAdvice(c *cluster) []string {
	holders := c.settingsHolders()
	hasTokens, hasRules := slices.ContainsFunc(holders, settingsHolder.GetHasTokens), slices.ContainsFunc(holders, settingsHolder.GetHasRules)
	advice := RulesNotes(c.StatusResponse, hasRules)
	nodes := unique(sliceutil.Map(RemovedMembers(c.StatusResponse), (*ringmodv1.RemovedMember).GetNode))
	if hasTokens && len(nodes) > 0 {
		advice = append(advice, "`ringmod settings apply` cannot confirm a revocation while a node that left without a command may only be cut off. "+
			"Restart "+textfmt.List(nodes)+", or run `ringmod forget` for each node that is permanently lost.")
	}
	return advice
}
