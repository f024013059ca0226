package presence

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// This file combines the runs with what else a status says about the members.

// Gateways returns the newest report of each gateway, sorted by ID. Gateways with --view-from and
// the same certificate share an ID, so each one's host and address are appended to its ID.
func Gateways(r *ringmodv1.StatusResponse) []*ringmodv1.GatewayReport {
	newest, idCount := make(map[string]*ringmodv1.GatewayReport), make(map[string]int)
	isObsolete := obsoleteReports(r)
	for _, m := range r.GetMembers() {
		for _, g := range m.GetReport().GetGateways() {
			if isObsolete(g) {
				continue
			}
			key := g.GetId()
			if g.GetFollows() {
				key = strings.Join([]string{key, g.GetHost(), g.GetAddress()}, " ")
			}
			old := newest[key]
			if old == nil {
				idCount[g.GetId()]++
			}
			if old == nil || g.GetAge().AsDuration() < old.GetAge().AsDuration() {
				newest[key] = g
			}
		}
	}
	for _, g := range newest {
		if gossiping := newest[g.GetId()]; gossiping != nil && g.GetAge().AsDuration() < gossiping.GetAge().AsDuration() {
			delete(newest, g.GetId()) // the gateway has been restarted without gossip
			idCount[g.GetId()]--
		}
	}
	var all []*ringmodv1.GatewayReport
	for _, key := range slices.Sorted(maps.Keys(newest)) {
		g := proto.CloneOf(newest[key])
		if idCount[g.GetId()] > 1 {
			g.Id = fmt.Sprintf("%s@%s(%s)", g.GetId(), g.GetHost(), HostAddress(g.GetHost(), g.GetAddress()))
		}
		all = append(all, g)
	}
	return all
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

// DownGateways returns the expected gateways from which no node hears.
func DownGateways(r *ringmodv1.StatusResponse) []*ringmodv1.GatewayRun {
	reports := Gateways(r)
	return slices.DeleteFunc(ExpectedGateways(r), func(run *ringmodv1.GatewayRun) bool {
		return !isSilent(run) || slices.ContainsFunc(reports, func(g *ringmodv1.GatewayReport) bool { return g.GetBootId() == run.GetBootId() })
	})
}

// Members returns the member table without the entries of gateways that have stopped cleanly, have been
// replaced, or now follow a node, as every gateway does when it gets a cluster key.
func Members(r *ringmodv1.StatusResponse) []*ringmodv1.MemberStatus {
	reports, runs, expected := Gateways(r), slices.Collect(maps.Values(newestRuns(r.GetMembers()))), ExpectedGateways(r)
	return slices.DeleteFunc(slices.Clone(r.GetMembers()), func(m *ringmodv1.MemberStatus) bool {
		id := m.GetMember().GetId()
		same := func(g *ringmodv1.GatewayRun) bool { return g.GetId() == id }
		switch {
		case m.GetMember().GetRole() == ringmodv1.Role_ROLE_NODE || m.GetUp():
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

// UnmetSeeds names the nodes that may belong to the cluster although no running member knows them.
func UnmetSeeds(r *ringmodv1.StatusResponse) (names []string) {
	for _, m := range r.GetMembers() {
		if m.GetReport().GetJoinError() != "" && m.GetMember().GetState() == ringmodv1.MemberState_MEMBER_STATE_ACTIVE {
			names = append(names, "a seed of "+m.GetMember().GetId())
		}
	}
	return names
}

// Rejections returns each peer that a node rejects, once and sorted by name.
func Rejections(r *ringmodv1.StatusResponse) (all []*ringmodv1.Rejection) {
	for _, m := range r.GetMembers() {
		all = append(all, m.GetReport().GetRejections()...)
	}
	slices.SortStableFunc(all, func(a, b *ringmodv1.Rejection) int { return cmp.Compare(a.GetPeer(), b.GetPeer()) })
	return slices.CompactFunc(all, func(a, b *ringmodv1.Rejection) bool { return a.GetPeer() == b.GetPeer() })
}

func sortedSet(ids []string) []string { return slices.Compact(slices.Sorted(slices.Values(ids))) }
