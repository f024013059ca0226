package presence

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/controlplane/gatewayconfig"
	"github.com/ringmod/ringmod/internal/sliceutil"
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

// hasExpired reports whether g has stopped serving private modules, because no node has confirmed its settings.
// r must have the reports of all nodes that g could reach.
func hasExpired(r *ringmodv1.StatusResponse, g *ringmodv1.GatewayRun) bool {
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
	return sortedSet(ids)
}

// UnfoundNodes names the nodes that may exist although the view lacks them.
func (r *Registry) UnfoundNodes() []string {
	return sliceutil.Map(r.Gaps(), func(g *ringmodv1.Gap) string { return cmp.Or(g.GetMember(), "(unknown)") })
}

// ConfirmSettings waits for the gateways to get the settings that c.Nodes have, and adds to c every other member that
// may still be running. A gateway has confirmed if has accepts its record. Removed members matter only if the settings have tokens.
func (r *Registry) ConfirmSettings(ctx context.Context, c *Confirmation, hasTokens bool, has func(*ringmodv1.GatewayRun) bool) {
	c.SilentNodes = append(r.UnfoundNodes(), c.SilentNodes...)
	if hasTokens {
		c.Removed = RemovedMembers(r.ownStatus())
	}
	// A gateway that is silent here may be in contact with any node that is.
	reachesAll := len(c.SilentNodes) == 0 && len(c.Removed) == 0
	r.confirm(ctx, c, func(reports *ringmodv1.StatusResponse) []*ringmodv1.GatewayRun {
		all, isComplete := GatewaysWithSettings(reports), reachesAll && len(reports.GetMembers()) == len(c.Nodes)
		isExpired := func(g *ringmodv1.GatewayRun) bool { return isComplete && hasExpired(reports, g) }
		c.Expired = sliceutil.Filter(all, isExpired)
		return slices.DeleteFunc(all, isExpired)
	}, has)
}
