package checkin

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/node/member"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// The cluster stops expecting a gateway that stays silent, although it may only be cut off. It would then keep serving purged
// public modules, from its memory or from upstream. The registry therefore keeps such a run as missing, until the gateway returns
// or an operator forgets it. The record then stays with Forgotten set, so that a node that was down does not revive it.
//
// These records are apart from the runs, where any later start of a gateway in the region would count as a replacement.

// maxMissing limits those records. The oldest forgotten one makes room for another.
const maxMissing = 256

// noticeTimeouts forgets the runs that have been silent for too long, and keeps those that may still serve as missing.
// It requires r.mu.
func (r *Registry) noticeTimeouts() {
	timedOut := sliceutil.Filter(slices.Collect(maps.Values(r.runs)), func(known *run) bool {
		return !known.record.GetForgotten() && r.missed(known) >= health.ForgetAfter(known.record)
	})
	if len(timedOut) == 0 {
		return
	}
	expected := health.ExpectedGateways(statusOf(&ringmodv1.MemberReport{GatewayRuns: records(r.runs)}))
	for _, known := range timedOut {
		known.record.Forgotten = true
	}
	for _, g := range expected {
		hasTimedOut := r.runs[g.GetBootId()].record.GetForgotten()
		if hasTimedOut && !g.GetDiskCache() && !r.mayBeWithLostNode(g) { // an edge has stopped serving by now
			r.mergeMissing(g)
		}
	}
}

// mayBeWithLostNode reports whether g may have been in contact with a node that this one does not reach, and so may
// have stopped cleanly. That node leaves a purge unconfirmed in its place. It requires r.mu.
func (r *Registry) mayBeWithLostNode(g *ringmodv1.GatewayRun) bool {
	wasRemovedWithNode := slices.ContainsFunc(
		health.RemovedMembers(statusOf(&ringmodv1.MemberReport{RemovedMembers: slices.Collect(maps.Values(r.removed))})),
		func(m *ringmodv1.RemovedMember) bool { return m.GetId() == g.GetId() },
	)
	return wasRemovedWithNode || slices.ContainsFunc(r.cfg.Members(), func(m member.Status) bool {
		isNode := m.Entry.Role == ring.Node && !m.Entry.State.IsTombstone()
		return isNode && !m.Up && time.Since(m.Since) >= health.GatewayForgetAfter/2 // longer than a restart
	})
}

// noticeReturns forgets the missing runs whose gateways have returned. It requires r.mu.
func (r *Registry) noticeReturns(runs []*ringmodv1.GatewayRun) {
	for _, missing := range records(r.missing) {
		if !missing.GetForgotten() && slices.ContainsFunc(runs, func(g *ringmodv1.GatewayRun) bool { return health.HasReturned(missing, g) }) {
			missing.Forgotten = true
			r.mergeMissing(missing)
		}
	}
}

// mergeMissing stores g as missing unless a newer record is known. It requires r.mu.
func (r *Registry) mergeMissing(g *ringmodv1.GatewayRun) {
	known := cmp.Or(r.missing[g.GetBootId()], &run{})
	if !health.NewerRun(g, known.record) {
		return
	}
	known.replace(&ringmodv1.GatewayRun{
		BootId: g.GetBootId(), Id: g.GetId(), Region: g.GetRegion(), Host: g.GetHost(), Address: g.GetAddress(),
		Uptime: g.GetUptime(), Age: g.GetAge(), Forgotten: g.GetForgotten(),
	})
	r.missing[g.GetBootId()] = known
	if len(r.missing) > maxMissing {
		leastNeeded := slices.MinFunc(slices.Collect(maps.Values(r.missing)), func(a, b *run) int {
			return cmp.Or(sliceutil.TrueFirst(a.record.GetForgotten(), b.record.GetForgotten()), a.seen.Compare(b.seen))
		})
		delete(r.missing, leastNeeded.record.GetBootId())
	}
	r.dirty.Notify()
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
		g := proto.CloneOf(runs[boot].record)
		g.Age = durationpb.New(time.Since(runs[boot].seen))
		return g
	})
}
