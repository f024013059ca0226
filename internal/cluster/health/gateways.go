package health

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	// GatewayDownAfter is how long no node must have heard from a gateway for it to count as down.
	GatewayDownAfter = 20 * time.Second
	// GatewayForgetAfter is how long a running cluster reports such a gateway.
	GatewayForgetAfter = forgetAfter
	// EdgeForgetAfter replaces it for a gateway with a disk cache, which keeps serving for that long.
	EdgeForgetAfter = 72 * time.Hour
	// startSlack allows for network delay when a start is compared with a last contact.
	startSlack = 500 * time.Millisecond
)

// ForgetAfter returns how long a running cluster reports g after its last contact.
func ForgetAfter(g *ringmodv1.GatewayRun) time.Duration {
	if isEdge(g) {
		return EdgeForgetAfter
	}
	return GatewayForgetAfter
}

// isEdge includes a run that released its cache, because that must outlast the runs that it replaced.
func isEdge(g *ringmodv1.GatewayRun) bool { return g.GetDiskCache() || g.GetCacheId() != 0 }

// NewerRun reports whether a replaces b, which is nil or a record of the same gateway process.
func NewerRun(a, b *ringmodv1.GatewayRun) bool {
	switch order := cmp.Compare(a.GetUptime().AsDuration(), b.GetUptime().AsDuration()); {
	case b == nil:
		return true
	case a.GetStopped() != b.GetStopped():
		return a.GetStopped()
	case order != 0:
		return order > 0
	}
	return a.GetForgotten() && !b.GetForgotten()
}

func newestRuns(members []*ringmodv1.MemberStatus) map[uint64]*ringmodv1.GatewayRun {
	return newestOf(members, (*ringmodv1.MemberReport).GetGatewayRuns)
}

// newestOf returns the newest record of each gateway process in one list of the members' reports, by boot ID.
func newestOf(members []*ringmodv1.MemberStatus, list func(*ringmodv1.MemberReport) []*ringmodv1.GatewayRun) map[uint64]*ringmodv1.GatewayRun {
	newest := make(map[uint64]*ringmodv1.GatewayRun)
	for _, m := range members {
		for _, g := range list(m.GetReport()) {
			if NewerRun(g, newest[g.GetBootId()]) {
				newest[g.GetBootId()] = g
			}
		}
	}
	return newest
}

// DedupeRuns keeps only the newest record of each gateway process in the members' reports.
func DedupeRuns(members []*ringmodv1.MemberStatus) {
	newest, missing := newestRuns(members), newestOf(members, (*ringmodv1.MemberReport).GetMissingGateways)
	for _, m := range members {
		if r := m.GetReport(); r != nil {
			r.GatewayRuns = slices.DeleteFunc(r.GetGatewayRuns(), func(g *ringmodv1.GatewayRun) bool { return newest[g.GetBootId()] != g })
			r.MissingGateways = slices.DeleteFunc(r.GetMissingGateways(), func(g *ringmodv1.GatewayRun) bool { return missing[g.GetBootId()] != g })
		}
	}
}

func sinceStart(g *ringmodv1.GatewayRun) time.Duration {
	return g.GetAge().AsDuration() + g.GetUptime().AsDuration()
}

func isSilent(g *ringmodv1.GatewayRun) bool {
	return g.GetRestored() || g.GetAge().AsDuration() >= GatewayDownAfter
}

// ExpectedGateways returns the gateway processes that should be running, sorted by ID: those that have
// not stopped, been forgotten or been replaced. A new process replaces at most one: its own previous run
// or else, as under an autoscaler, the last in its region to stop or go down before it started.
func ExpectedGateways(r *ringmodv1.StatusResponse) []*ringmodv1.GatewayRun {
	return slices.DeleteFunc(GatewaysWithCopies(r), (*ringmodv1.GatewayRun).GetStopped)
}

// GatewaysWithCopies is like ExpectedGateways, but includes stopped edges, which may start without their link and serve from their disks.
func GatewaysWithCopies(r *ringmodv1.StatusResponse) []*ringmodv1.GatewayRun {
	return slices.DeleteFunc(latestRuns(r), isStoppedWithoutCopies)
}

// StoppedGateways returns the remaining gateways that have been neither replaced nor forgotten.
func StoppedGateways(r *ringmodv1.StatusResponse) []*ringmodv1.GatewayRun {
	return sliceutil.Filter(latestRuns(r), isStoppedWithoutCopies)
}

func isStoppedWithoutCopies(g *ringmodv1.GatewayRun) bool { return g.GetStopped() && !g.GetDiskCache() }

// GatewaysThatMayServe is like GatewaysWithCopies, but only a restart replaces a gateway. Another gateway in its region
// is no evidence that it has ended.
func GatewaysThatMayServe(r *ringmodv1.StatusResponse) []*ringmodv1.GatewayRun {
	return slices.DeleteFunc(unreplacedRuns(r, hasSameCache, restartsOnHost, restartsElsewhere), isStoppedWithoutCopies)
}

func latestRuns(r *ringmodv1.StatusResponse) []*ringmodv1.GatewayRun {
	return unreplacedRuns(r, hasSameCache, restartsOnHost, func(old, next *ringmodv1.GatewayRun) bool {
		return replacesInRegion(old, next) || restartsElsewhere(old, next)
	})
}

func hasSameCache(old, next *ringmodv1.GatewayRun) bool {
	return old.GetCacheId() != 0 && old.GetCacheId() == next.GetCacheId()
}

func restartsOnHost(old, next *ringmodv1.GatewayRun) bool {
	// Cloned machines share their host name and listen address.
	keepsSettings := old.GetDiskCache() && len(old.GetSettings().GetCurrent()) > 0
	mayBeClone := keepsSettings && !old.GetStopped() && !isSilent(old)
	tookAddress := old.GetAddress() == next.GetAddress() && !mayBeClone
	return old.GetHost() == next.GetHost() && (old.GetId() == next.GetId() || tookAddress)
}

func restartsElsewhere(old, next *ringmodv1.GatewayRun) bool {
	return endedBefore(old, next) && old.GetId() == next.GetId()
}

func replacesInRegion(old, next *ringmodv1.GatewayRun) bool {
	// An edge that is only cut off still serves, and regions can have several sites.
	return endedBefore(old, next) && old.GetRegion() == next.GetRegion() && !old.GetDiskCache()
}

func endedBefore(old, next *ringmodv1.GatewayRun) bool {
	return old.GetStopped() || (isSilent(old) && sinceStart(next) < old.GetAge().AsDuration())
}

// unreplacedRuns returns the runs that are neither forgotten nor replaced by a later one, sorted by ID. Each
// run replaces at most one other, by the first rule that finds one.
func unreplacedRuns(r *ringmodv1.StatusResponse, rules ...func(old, next *ringmodv1.GatewayRun) bool) []*ringmodv1.GatewayRun {
	all := slices.SortedFunc(maps.Values(newestRuns(r.GetMembers())), func(a, b *ringmodv1.GatewayRun) int {
		return cmp.Or(cmp.Compare(a.GetAge().AsDuration(), b.GetAge().AsDuration()), cmp.Compare(a.GetBootId(), b.GetBootId()))
	})
	unmatched := slices.SortedStableFunc(slices.Values(all), func(a, b *ringmodv1.GatewayRun) int { return cmp.Compare(sinceStart(b), sinceStart(a)) })
	for _, replaces := range rules {
		unmatched = slices.DeleteFunc(unmatched, func(next *ringmodv1.GatewayRun) bool {
			i := slices.IndexFunc(all, func(old *ringmodv1.GatewayRun) bool {
				return sinceStart(next) < min(old.GetAge().AsDuration()+startSlack, sinceStart(old)) && replaces(old, next)
			})
			if i >= 0 {
				all = slices.Delete(all, i, i+1)
			}
			return i >= 0
		})
	}
	all = slices.DeleteFunc(all, (*ringmodv1.GatewayRun).GetForgotten)
	slices.SortStableFunc(all, func(a, b *ringmodv1.GatewayRun) int { return cmp.Compare(a.GetId(), b.GetId()) })
	return all
}

// DownGateways returns the expected gateways from which no node hears.
func DownGateways(r *ringmodv1.StatusResponse) []*ringmodv1.GatewayRun {
	reports := Gateways(r)
	return slices.DeleteFunc(ExpectedGateways(r), func(run *ringmodv1.GatewayRun) bool {
		return !isSilent(run) || slices.ContainsFunc(reports, func(g *ringmodv1.GatewayReport) bool { return g.GetBootId() == run.GetBootId() })
	})
}

// obsoleteReports returns a predicate for the reports of gateway processes that have ended.
func obsoleteReports(r *ringmodv1.StatusResponse) func(*ringmodv1.GatewayReport) bool {
	runs, expected := newestRuns(r.GetMembers()), ExpectedGateways(r)
	return func(g *ringmodv1.GatewayReport) bool {
		age := g.GetAge().AsDuration()
		if run := runs[g.GetBootId()]; run != nil {
			return !slices.Contains(expected, run) || isSilent(run) && age >= GatewayDownAfter
		}
		return age > 0 && slices.ContainsFunc(slices.Collect(maps.Values(runs)), func(next *ringmodv1.GatewayRun) bool {
			return sinceStart(next) < age+startSlack && next.GetHost() == g.GetHost() && (next.GetId() == g.GetId() || next.GetAddress() == g.GetAddress())
		})
	}
}

// Members returns the member table without the entries of gateways that have stopped cleanly, have been
// replaced, or now follow a node, as every gateway does when it gets a cluster key.
func Members(r *ringmodv1.StatusResponse) []*ringmodv1.MemberStatus {
	reports, runs, expected := Gateways(r), slices.Collect(maps.Values(newestRuns(r.GetMembers()))), ExpectedGateways(r)
	return slices.DeleteFunc(slices.Clone(r.GetMembers()), func(m *ringmodv1.MemberStatus) bool {
		id := m.GetMember().GetId()
		same := func(g *ringmodv1.GatewayRun) bool { return g.GetId() == id }
		switch {
		case isNode(m) || isUp(m):
			return false
		case slices.ContainsFunc(reports, func(g *ringmodv1.GatewayReport) bool { return g.GetFollows() && g.GetId() == id }):
			return true
		case slices.ContainsFunc(runs, same):
			return !slices.ContainsFunc(expected, same)
		}
		// Its run has expired, or it never checked in. A gateway that started since then counts as its replacement.
		return slices.ContainsFunc(runs, func(g *ringmodv1.GatewayRun) bool {
			return g.GetRegion() == m.GetMember().GetRegion() && sinceStart(g) < m.GetSince().AsDuration()+GatewayDownAfter
		})
	})
}

func gatewayDown(c *cluster) []finding {
	down := c.members(not(isNode), isDown)
	names, longest, limit := ids(down), longestSince(down), forgetAfter
	runs := DownGateways(c.StatusResponse)
	for _, g := range runs {
		names, longest, limit = append(names, g.GetId()), max(longest, g.GetAge().AsDuration()), max(limit, ForgetAfter(g))
	}
	if names = slices.DeleteFunc(unique(names), c.isRejected); len(names) == 0 {
		return nil
	}
	uptime := maxDuration(c.current, func(m *ringmodv1.MemberStatus) time.Duration { return m.GetReport().GetClusterUptime().AsDuration() })
	effect := ""
	if slices.ContainsFunc(runs, isEdge) {
		effect = "An edge that is only cut off keeps serving from its disk for 72 hours, without new purges. Other requests to {them} fail."
	}
	return []finding{{who: group{kind: "gateway", names: names}, effect: effect, values: placeholders{
		"age": textfmt.Duration(longest), "when": formatETA(limit - min(longest, cmp.Or(uptime, longest))),
	}}}
}

func purgesLost(c *cluster) []finding {
	ahead := sliceutil.Filter(ExpectedGateways(c.StatusResponse), func(g *ringmodv1.GatewayRun) bool { return g.GetExtraPurges() > 0 })
	names := sliceutil.Map(ahead, (*ringmodv1.GatewayRun).GetId)
	if len(names) == 0 {
		return nil
	}
	return []finding{{who: group{kind: "gateway", names: unique(names)}}}
}
