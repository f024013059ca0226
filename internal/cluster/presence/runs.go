package presence

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	// GatewayDownAfter is how long no node must have heard from a gateway for it to count as down.
	GatewayDownAfter = 20 * time.Second
	// GatewayForgetAfter is how long a running cluster reports such a gateway. A node is removed after the same time.
	GatewayForgetAfter = 10 * time.Minute
	// EdgeForgetAfter replaces it for a gateway with a disk cache, which keeps serving for that long.
	EdgeForgetAfter = 72 * time.Hour
	// startSlack allows for network delay when a start is compared with a last contact.
	startSlack = 500 * time.Millisecond
)

// ForgetAfter returns how long a running cluster reports g after its last contact.
func ForgetAfter(g *ringmodv1.GatewayRun) time.Duration {
	if IsEdge(g) {
		return EdgeForgetAfter
	}
	return GatewayForgetAfter
}

// IsEdge reports whether g has a disk cache. It includes a run that released its cache, because that must outlast the runs that it replaced.
func IsEdge(g *ringmodv1.GatewayRun) bool { return g.GetDiskCache() || g.GetCacheId() != 0 }

// isNewerRun reports whether a replaces b, which is nil or a record of the same gateway process.
func isNewerRun(a, b *ringmodv1.GatewayRun) bool {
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
			if isNewerRun(g, newest[g.GetBootId()]) {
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

// stoppedGateways returns the remaining gateways that have been neither replaced nor forgotten.
func stoppedGateways(r *ringmodv1.StatusResponse) []*ringmodv1.GatewayRun {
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
