package health

import (
	"slices"
	"time"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// MayForget reports whether a node that is down may be removed automatically. Afterwards, the cluster
// would report the modules that only this node has as missing, and drop its private patterns.
func MayForget(r *ringmodv1.StatusResponse, node ring.Member) bool {
	c := newCluster(r, time.Now())
	return !c.hasOwnPattern(node.ID) && !c.needsDownNodes(node.Region)
}

// hasOwnPattern reports whether a node that is down may have a private pattern that no running node has.
func (c *cluster) hasOwnPattern(id string) bool {
	return len(c.members(func(m *ringmodv1.MemberStatus) bool { return slices.Contains(m.GetReport().GetPrivateOnlyOn(), id) })) > 0
}

// patternCure returns the advice that replaces "forget them" for a region's down nodes if hasOwnPattern is true of one, or "".
func (c *cluster) patternCure(region string) string {
	if !slices.ContainsFunc(ids(c.members(isNode, isDown, inRegion(region))), c.hasOwnPattern) {
		return ""
	}
	return "Restart the down nodes, or give the others their --private patterns. Forgetting them would send private names upstream."
}

// needsDownNodes reports whether a region's down nodes may have the only copy of a module that cannot be fetched again.
func (c *cluster) needsDownNodes(region string) bool {
	unresponsive := c.members(isNode, isUnresponsive, inRegion(region))
	return c.cannotRefetch() && (c.region(region).GetPartitionsUnavailable() > 0 || len(unresponsive)+len(c.notCaughtUp(region)) > 0)
}

// cannotRefetch reports whether the nodes' disks are the only source of modules.
func (c *cluster) cannotRefetch() bool {
	known := c.members(func(m *ringmodv1.MemberStatus) bool { return m.GetReport() != nil && isNode(m) })
	return len(known) > 0 && !slices.ContainsFunc(known, func(m *ringmodv1.MemberStatus) bool { return !m.GetReport().GetCannotRefetch() })
}

// refusesStored reports whether some modules may have no reachable copy, and nothing can replace it. Requests for those get 503.
func (c *cluster) refusesStored(region string) bool {
	return c.cannotRefetch() && c.lacksReplicas(region)
}

// lacksReplicas reports whether a region has so many down or incomplete nodes that some modules may have no reachable copy.
func (c *cluster) lacksReplicas(region string) bool {
	down := len(c.members(isNode, isDown, inRegion(region)))
	lacking := down + len(c.notCaughtUp(region))
	replicas := min(int(c.GetView().GetSpec().GetReplicas()), len(c.members(isNode, inRegion(region))))
	copied := slices.ContainsFunc(c.GetRegions(), func(g *ringmodv1.RegionStatus) bool { return g.GetRegion() != region && c.hasEverything(g) })
	return down > 0 && lacking >= replicas && !copied
}

// notCaughtUp returns the running nodes of a region that may lack what its down nodes have.
func (c *cluster) notCaughtUp(region string) []*ringmodv1.MemberStatus {
	downtime := longestSince(c.members(isNode, isDown, inRegion(region))) + time.Minute // a failure is detected within a minute
	return c.members(isNode, isUp, inRegion(region), func(m *ringmodv1.MemberStatus) bool {
		r := m.GetReport()
		if r != nil && r.CaughtUp != nil {
			return !r.GetCaughtUp()
		}
		return r.GetPartitionsLacking() > 0 || r.GetUptime() != nil && r.GetUptime().AsDuration() < downtime
	})
}
