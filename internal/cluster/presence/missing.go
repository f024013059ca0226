package presence

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// The cluster stops expecting a gateway that stays silent, although it may only be cut off. It would then keep serving purged
// public modules, from its memory or from upstream. The registry therefore keeps such a run as missing, until the gateway returns
// or an operator forgets it. The record then stays with Forgotten set, so that a node that was down does not revive it.
//
// These records are apart from the runs, where any later start of a gateway in the region would count as a replacement.

// maxMissing limits those records. The oldest forgotten one makes room for another. If there is none, the oldest
// one becomes part of the record unlistedBoot, which an operator must forget like a gateway.
const maxMissing = 256

const (
	unlistedBoot = 0 // no gateway has this boot ID
	unlistedID   = "unlisted-gateways"
)

// noticeTimeouts forgets the runs that have been silent for too long, and keeps those that may still serve as missing.
// A node that is away does the same with its outdated runs, so this one also keeps the evidence that the others have ended.
// It requires r.mu.
func (r *Registry) noticeTimeouts() {
	timedOut := sliceutil.Filter(slices.Collect(maps.Values(r.runs)), func(known *run) bool {
		return !known.record.GetForgotten() && r.missed(known) >= ForgetAfter(known.record)
	})
	if len(timedOut) == 0 {
		return
	}
	runs := records(r.runs)
	mayServe := GatewaysThatMayServe(statusOf(&ringmodv1.MemberReport{GatewayRuns: runs}))
	keepsEvidence := r.isNodeAway()
	for _, g := range runs {
		known := r.runs[g.GetBootId()]
		if !slices.Contains(timedOut, known) {
			continue
		}
		known.record.Forgotten = true
		switch {
		case g.GetDiskCache(): // an edge has stopped serving by now
		case slices.Contains(mayServe, g):
			r.mergeMissing(g)
		case keepsEvidence:
			g.Forgotten = true
			r.mergeMissing(g)
		}
	}
}

// isNodeAway reports whether a node is down, or was removed and may return. It requires r.mu.
func (r *Registry) isNodeAway() bool {
	removed := RemovedMembers(statusOf(&ringmodv1.MemberReport{RemovedMembers: slices.Collect(maps.Values(r.removed))}))
	return len(removed) > 0 || slices.ContainsFunc(r.cfg.Membership.Members(), func(m member.Status) bool {
		return m.Entry.Role == ring.Node && !m.Entry.State.IsTombstone() && !m.Up
	})
}

// evict removes a run before its timeout, and keeps it as missing if it may still serve. It requires r.mu.
func (r *Registry) evict(known *run) {
	g := known.current()
	delete(r.runs, g.GetBootId())
	hasEnded := g.GetForgotten() || (g.GetStopped() && !g.GetDiskCache())
	if !hasEnded && !hasReturned(g, records(r.runs)) {
		g.Stopped = false // a stopped edge may restart without its link
		r.mergeMissing(g)
	}
}

func hasReturned(missing *ringmodv1.GatewayRun, runs []*ringmodv1.GatewayRun) bool {
	return missing.GetBootId() != unlistedBoot && slices.ContainsFunc(runs, func(g *ringmodv1.GatewayRun) bool { return isReturnOf(missing, g) })
}

// noticeReturns forgets the missing runs whose gateways have returned. It requires r.mu.
func (r *Registry) noticeReturns(runs []*ringmodv1.GatewayRun) {
	for _, missing := range records(r.missing) {
		if !missing.GetForgotten() && hasReturned(missing, runs) {
			missing.Forgotten = true
			r.mergeMissing(missing)
		}
	}
}

// mergeMissing stores g as missing unless a newer record is known. It requires r.mu.
func (r *Registry) mergeMissing(g *ringmodv1.GatewayRun) {
	known := cmp.Or(r.missing[g.GetBootId()], &run{})
	if !isNewerRun(g, known.record) {
		return
	}
	known.replace(&ringmodv1.GatewayRun{
		BootId: g.GetBootId(), Id: g.GetId(), Region: g.GetRegion(), Host: g.GetHost(), Address: g.GetAddress(),
		Uptime: g.GetUptime(), Age: g.GetAge(), Stopped: g.GetStopped(), Forgotten: g.GetForgotten(),
	})
	r.missing[g.GetBootId()] = known
	if dropped := r.limitMissing(); dropped != known {
		r.dirty.Notify()
	}
}

// limitMissing enforces maxMissing, and returns the record that it drops, if any. It requires r.mu.
func (r *Registry) limitMissing() *run {
	if len(r.missing) <= maxMissing {
		return nil
	}
	unlisted := r.missing[unlistedBoot]
	listed := sliceutil.Filter(slices.Collect(maps.Values(r.missing)), func(m *run) bool { return m != unlisted })
	if len(listed) <= maxMissing {
		return nil
	}
	leastNeeded := slices.MinFunc(listed, func(a, b *run) int {
		return cmp.Or(sliceutil.TrueFirst(a.record.GetForgotten(), b.record.GetForgotten()), a.seen.Compare(b.seen))
	})
	delete(r.missing, leastNeeded.record.GetBootId())
	if !leastNeeded.record.GetForgotten() {
		// A greater uptime makes the record newer than one that an operator has forgotten.
		uptime := cmp.Or(unlisted, &run{}).record.GetUptime().AsDuration() + time.Second
		r.mergeMissing(&ringmodv1.GatewayRun{BootId: unlistedBoot, Id: unlistedID, Host: unlistedID, Uptime: durationpb.New(uptime)})
	}
	return leastNeeded
}

// forgetMissing records that an operator has forgotten the gateway with the given ID, and reports whether it was missing.
// It includes the runs that were forgotten just before their timeout, which another node may be about to notice.
func (r *Registry) forgetMissing(id string) (wasMissing bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, g := range records(r.missing) {
		if g.GetId() == id && !g.GetForgotten() {
			wasMissing = true
			g.Forgotten = true
			r.mergeMissing(g)
		}
	}
	for _, g := range records(r.runs) {
		if g.GetId() == id && g.GetForgotten() && !g.GetStopped() {
			r.mergeMissing(g)
		}
	}
	return wasMissing
}

// records returns copies of the runs' records with their current ages, sorted by boot ID.
func records(runs map[uint64]*run) []*ringmodv1.GatewayRun {
	return sliceutil.Map(slices.Sorted(maps.Keys(runs)), func(boot uint64) *ringmodv1.GatewayRun {
		return runs[boot].current()
	})
}

// current returns a copy of the record with its current age.
func (r *run) current() *ringmodv1.GatewayRun {
	g := proto.CloneOf(r.record)
	g.Age = durationpb.New(time.Since(r.seen))
	return g
}

// MissingGateways returns the sorted IDs of the gateways that the cluster no longer expects, but that may only be cut off.
// Such a gateway keeps serving public modules without new purges.
func MissingGateways(r *ringmodv1.StatusResponse) (ids []string) {
	for _, g := range newestOf(r.GetMembers(), (*ringmodv1.MemberReport).GetMissingGateways) {
		if !g.GetForgotten() {
			ids = append(ids, g.GetId())
		}
	}
	return sortedSet(ids)
}

// isReturnOf reports whether run is a later contact with the missing gateway, or its restart.
func isReturnOf(missing, run *ringmodv1.GatewayRun) bool {
	if run.GetBootId() == missing.GetBootId() {
		return run.GetStopped() || run.GetUptime().AsDuration() > missing.GetUptime().AsDuration()
	}
	tookAddress := run.GetHost() == missing.GetHost() && run.GetAddress() == missing.GetAddress()
	startedSince := sinceStart(run) < missing.GetAge().AsDuration()+startSlack
	return startedSince && (run.GetId() == missing.GetId() || tookAddress)
}
