package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

func not(p predicate) predicate { return func(m *ringmodv1.MemberStatus) bool { return !p(m) } }

// settingsDiffer finds nodes whose replication factor differs from the cluster's. For a node that
// has sent no report, it compares hashes of the placement settings.
func settingsDiffer(c *cluster) []finding {
	var replicas, hashes []uint32
	for _, m := range c.members(isNode, isUp) {
		if n := m.GetReport().GetReplicas(); n > 0 {
			replicas = append(replicas, n)
		}
		hashes = append(hashes, m.GetMember().GetSpecHash())
	}
	setting := c.replicaSetting()
	n, hash := cmp.Or(setting, mostCommon(replicas)), mostCommon(hashes)
	outliers := c.members(isNode, isUp, func(m *ringmodv1.MemberStatus) bool {
		own, ownHash := m.GetReport().GetReplicas(), m.GetMember().GetSpecHash()
		return own > 0 && own != n || own == 0 && ownHash != 0 && ownHash != hash
	})
	var values []string
	for _, m := range outliers {
		if own := m.GetReport().GetReplicas(); own > 0 {
			values = append(values, fmt.Sprintf("%d on %s", own, m.GetMember().GetId()))
		}
	}
	detail := ""
	if len(values) > 0 {
		detail = fmt.Sprintf("%s, %d on the others", strings.Join(values, ", "), n)
	}
	found := c.findingFor(outliers, placeholders{"values": detail, "setting": fmt.Sprint(setting)})
	if len(found) > 0 && setting > 0 {
		found[0].cure = "Check that {it} can reach the other nodes, or restart {them} with --replicas {setting}."
	}
	return found
}

// privateDiffers finds the members whose --private is not the most common one among the nodes.
// A gateway without patterns uses those of the nodes.
func privateDiffers(c *cluster) []finding {
	digestOf := func(m *ringmodv1.MemberStatus) uint64 { return m.GetReport().GetPrivateDigest() }
	nodes := c.members(isNode, func(m *ringmodv1.MemberStatus) bool { return m.GetReport() != nil })
	common := mostCommon(sliceutil.Map(nodes, digestOf))
	agrees := func(m *ringmodv1.MemberStatus) bool { return digestOf(m) == common }
	outliers := ids(sliceutil.Filter(nodes, not(agrees)))
	for _, g := range c.reports {
		if digest := g.GetPrivateDigest(); digest != 0 && digest != common {
			outliers = append(outliers, g.GetId())
		}
	}
	if len(nodes) == 0 || len(outliers) == 0 {
		return nil
	}
	return []finding{{who: c.group(unique(outliers)...), values: placeholders{"others": c.group(ids(sliceutil.Filter(nodes, agrees))...)}}}
}

// replicaSetting returns the cluster-wide replication factor, or 0 if none is set.
func (c *cluster) replicaSetting() uint32 {
	var newest ring.ReplicaSetting
	for _, m := range c.GetMembers() {
		p := m.GetMember().GetReplicaSetting()
		if s := (ring.ReplicaSetting{Count: int(p.GetCount()), Generation: p.GetGeneration()}); s.Compare(newest) > 0 {
			newest = s
		}
	}
	return uint32(newest.Count)
}

func replicasIgnored(c *cluster) []finding {
	all := c.members(func(m *ringmodv1.MemberStatus) bool { return m.GetReport().GetIgnoredReplicas() > 0 })
	if len(all) == 0 {
		return nil
	}
	report := all[0].GetReport()
	return c.findingFor(all, placeholders{"flag": fmt.Sprint(report.GetIgnoredReplicas()), "setting": fmt.Sprint(report.GetReplicas())})
}

// portClosed returns a check for unreachable ports of one kind. Members that cannot reach the same
// set of peers share one finding.
func portClosed(kind string) func(*cluster) []finding {
	return func(c *cluster) (found []finding) {
		byPeers := make(map[string]*finding) // keyed by the IDs of the unreachable members
		for _, m := range c.members(isUp) {
			var peers, addrs []string
			lastErr := ""
			for _, p := range m.GetReport().GetClosedPorts() {
				if p.GetPort() == kind && c.isUp(p.GetMember()) {
					peers, addrs, lastErr = append(peers, p.GetMember()), append(addrs, p.GetAddress()), p.GetError()
				}
			}
			key := strings.Join(unique(peers), " ")
			if f := byPeers[key]; f != nil {
				f.who = c.group(append(f.who.names, m.GetMember().GetId())...)
			} else if key != "" {
				byPeers[key] = &finding{who: c.group(m.GetMember().GetId()), values: placeholders{
					"others": c.group(unique(peers)...), "addresses": textfmt.List(unique(addrs)), "error": lastErr,
				}}
			}
		}
		for _, key := range slices.Sorted(maps.Keys(byPeers)) {
			found = append(found, *byPeers[key])
		}
		return found
	}
}

func (c *cluster) isUp(id string) bool {
	return slices.ContainsFunc(c.current, func(m *ringmodv1.MemberStatus) bool { return m.GetMember().GetId() == id && m.GetUp() })
}

func memberUnresponsive(c *cluster) []finding {
	if c.GetView() == nil { // no member was queried
		return nil
	}
	return c.findingFor(c.members(isUnresponsive, c.isAccepted), placeholders{})
}

func viewDiffers(c *cluster) []finding {
	if c.GetView().GetViewSeq() == 0 {
		return nil
	}
	return c.findingFor(c.members(func(m *ringmodv1.MemberStatus) bool {
		r := m.GetReport()
		return r != nil && (r.GetViewDigest() != c.GetView().GetViewDigest() || r.GetViewSeq() == 0)
	}), placeholders{"self": c.GetMemberId()})
}

// purgesDiffer finds the nodes that do not have the most common set of purges.
func purgesDiffer(c *cluster) []finding {
	reports := func(m *ringmodv1.MemberStatus) bool { return m.GetReport() != nil && m.GetReport().PurgeDigest != nil }
	digests := sliceutil.Map(c.members(reports), func(m *ringmodv1.MemberStatus) uint64 { return m.GetReport().GetPurgeDigest() })
	common := mostCommon(digests)
	return c.findingFor(c.members(reports, func(m *ringmodv1.MemberStatus) bool { return m.GetReport().GetPurgeDigest() != common }), nil)
}

// regionOfOne finds regions with a single node, if another region has several.
func regionOfOne(c *cluster) (found []finding) {
	names := c.regions()
	if !slices.ContainsFunc(names, func(name string) bool { return len(c.members(isNode, inRegion(name))) > 1 }) {
		return nil
	}
	for _, name := range names {
		hasNodeIn := func(state ringmodv1.MemberState) bool {
			return slices.ContainsFunc(c.GetMembers(), func(m *ringmodv1.MemberStatus) bool { return isNode(m) && inRegion(name)(m) && inState(state)(m) })
		}
		all := c.members(isNode, inRegion(name))
		if len(all) != 1 || !isUp(all[0]) || hasNodeIn(forgotten) || hasNodeIn(leaving) { // only single running nodes count; a region that is losing nodes is reported under other codes
			continue
		}
		if !featuresOf(all[0]).Fetch().FetchesForAll() || copiesAll(all[0]) { // these settings mark a branch office or a standby site, where a single node is deliberate
			continue
		}
		f := finding{who: c.group(ids(all)...), region: name, values: placeholders{"region": name, "regions": strings.Join(names, ", ")}}
		if hasNodeIn(left) {
			f.cure = "Add a second node to {region}, or drain the last one to retire the region."
		}
		found = append(found, f)
	}
	return found
}

func regionWithoutNodes(c *cluster) (found []finding) {
	names, byRegion := c.regions(), make(map[string][]string)
	for _, m := range c.members(not(isNode), isUp) {
		byRegion[m.GetMember().GetRegion()] = append(byRegion[m.GetMember().GetRegion()], m.GetMember().GetId())
	}
	for _, g := range c.reports {
		byRegion[g.GetRegion()] = append(byRegion[g.GetRegion()], g.GetId())
	}
	for _, name := range slices.Sorted(maps.Keys(byRegion)) {
		if len(names) > 0 && !slices.Contains(names, name) {
			found = append(found, finding{who: c.group(unique(byRegion[name])...), values: placeholders{"region": name, "regions": textfmt.List(names)}})
		}
	}
	return found
}
