package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	forgetAfter       = 10 * time.Minute // how long a member is down before it is removed from the cluster (member.Config.OutAfter)
	maxJoinTime       = 15 * time.Minute // the longest that a node stays in the joining state (node/lifecycle)
	maxReplicationLag = 25 * time.Second // a node is reported if its new objects wait this long for replication, which usually takes about two seconds
)

func noNodes(c *cluster) []finding {
	if len(c.current) == 0 || len(c.members(isNode, isUp)) > 0 {
		return nil
	}
	if slices.ContainsFunc(c.reports, func(g *ringmodv1.GatewayReport) bool { return g.GetDiskCache() != nil }) {
		return []finding{{effect: "An edge serves from its disk and fetches other public modules from upstream, for up to 72 hours; all other requests fail."}}
	}
	return []finding{{}}
}

// copiesUnreachable finds regions that have running nodes but no reachable replica of some
// partitions. It finds none if another region has caught up with --copy all.
func copiesUnreachable(c *cluster) (found []finding) {
	for _, name := range c.regions() {
		if c.isWithoutCopies(name) {
			down := ids(c.members(isNode, isDown, inRegion(name)))
			found = append(found, finding{who: c.group(down...), region: name, cure: c.patternCure(name), values: placeholders{
				"lost": formatCount(c.region(name).GetPartitionsUnavailable()), "all": formatCount(c.GetView().GetSpec().GetPartitions()), "region": name,
			}})
		}
	}
	return found
}

func (c *cluster) isWithoutCopies(name string) bool {
	return c.region(name).GetNodesUp() > 0 && c.region(name).GetPartitionsUnavailable() > 0 && !slices.ContainsFunc(c.GetRegions(), c.hasEverything)
}

// hasEverything reports whether a region has caught up with --copy all.
func (c *cluster) hasEverything(g *ringmodv1.RegionStatus) bool {
	lacksCopies := func(m *ringmodv1.MemberStatus) bool {
		r := m.GetReport().GetCopyAll()
		return !r.GetCaughtUp() || r.GetFull() || r.GetMissingBytes() > 0
	}
	return g.GetNodesUp() > 0 && g.GetPartitionsUnavailable() == 0 && len(c.members(isNode, isUp, inRegion(g.GetRegion()), lacksCopies)) == 0
}

func regionDown(c *cluster) (found []finding) {
	for _, name := range c.regions() {
		if len(c.members(isNode, isUp, inRegion(name))) == 0 && len(c.members(isNode, isUp)) > 0 {
			f := finding{region: name, cure: c.patternCure(name), values: placeholders{
				"region": name, "self": c.GetMemberId(), "nodes": c.group(ids(c.members(isNode, inRegion(name)))...),
			}}
			if c.refusesStored(name) {
				f.verdict, f.effect = failing, "Versions that only it stores get 503, because the cluster has neither an upstream nor an archive."
			}
			found = append(found, f)
		}
	}
	return found
}

func nodeDown(c *cluster) (found []finding) {
	for _, name := range c.regions() {
		down, up := c.members(isNode, isDown, inRegion(name)), c.members(isNode, isUp, inRegion(name))
		if len(down) == 0 || len(up) == 0 || c.isWithoutCopies(name) {
			continue
		}
		f := finding{who: c.group(ids(down)...), values: placeholders{
			"age": textfmt.Duration(longestSince(down)), "copies": c.fewerCopies(name), "when": formatETA(forgetAfter - longestSince(down)), "region": name,
		}}
		if unsure := c.notCaughtUp(name); len(unsure) > 0 {
			f.effect = "Requests go to other nodes. Some modules may be unreachable, because the remaining replicas[ on {unsure}] are not known to be complete."
			f.values["unsure"] = textfmt.List(ids(unsure))
			if c.refusesStored(name) {
				f.verdict, f.effect = failing, "Modules that only {it} {has} get 503: the remaining replicas[ on {unsure}] are not known to be complete."
			}
		}
		switch want := int(c.GetView().GetSpec().GetReplicas()); {
		case !slices.ContainsFunc(ids(down), func(id string) bool { return !c.isRejected(id) }):
			f.cure = "Correct {its} key or clock: {it} {is} running, but locked out."
		case c.patternCure(name) != "":
			f.effect, f.cure = "Private modules fail if no running node has their pattern or their copy.", c.patternCure(name)
		case c.needsDownNodes(name):
			f.cure = "Restart {them}: {it} may have the only copy of some modules, so {it} {is} not forgotten automatically.[ To accept their loss and start re-replication, run `ringmod forget {first}`.]"
		case len(down) > len(up):
			f.cure = "Restart {them}. While most nodes in region {region} are down, none is forgotten automatically[; to remove one, run `ringmod forget {first}`]."
		case len(up) < want:
			f.cure = "Restart {them}, or add a node to region {region}, which has too few for " + textfmt.Number(want, "replica", "replicas") + "."
		}
		found = append(found, f)
	}
	return found
}

// fewerCopies returns a clause about a region's under-replicated partitions, or "".
func (c *cluster) fewerCopies(name string) string {
	g := c.region(name)
	if g.GetPartitionsBelowReplicas() == 0 {
		return ""
	}
	unavailable, have := g.GetPartitionsUnavailable(), "one reachable replica"
	if want := min(c.GetView().GetSpec().GetReplicas(), g.GetNodes()); want != 2 || unavailable > 0 {
		have = fmt.Sprintf("fewer than %d reachable replicas", want)
	}
	text := fmt.Sprintf(", so %s of %s partitions in region %s have %s",
		formatCount(g.GetPartitionsBelowReplicas()), formatCount(c.GetView().GetSpec().GetPartitions()), name, have)
	if unavailable > 0 {
		text += fmt.Sprintf(", and %s of them have none", formatCount(unavailable))
	}
	return text
}

// tooFewNodes finds regions left with fewer nodes than replicas after down nodes were removed.
func tooFewNodes(c *cluster) (found []finding) {
	want := int(c.GetView().GetSpec().GetReplicas())
	lost := make(map[string][]string)
	for _, m := range c.GetMembers() {
		if e := m.GetMember(); e.GetState() == forgotten && isNode(m) {
			lost[e.GetRegion()] = append(lost[e.GetRegion()], e.GetId())
		}
	}
	for _, name := range c.regions() {
		if n := len(c.members(isNode, inRegion(name))); n < want && len(lost[name]) > 0 {
			found = append(found, finding{who: c.group(lost[name]...), values: placeholders{
				"region": name, "nodes": textfmt.Number(n, "node", "nodes"), "copies": textfmt.Number(n, "replica", "replicas"), "want": fmt.Sprint(want),
			}})
		}
	}
	return found
}

func inState(s ringmodv1.MemberState) predicate {
	return func(m *ringmodv1.MemberStatus) bool { return m.GetMember().GetState() == s }
}

func cannotJoin(m *ringmodv1.MemberStatus) bool { return m.GetReport().GetJoinError() != "" }

func joinFailed(c *cluster) (found []finding) {
	for _, m := range c.members(cannotJoin) {
		f := finding{who: c.group(m.GetMember().GetId()), values: placeholders{"error": m.GetReport().GetJoinError()}}
		if !inState(joining)(m) {
			f.effect = "It serves downloads, but lacks any modules, purges and private patterns of the missing nodes. Queries are partial, and private imports fail."
			f.cure = "Start the other nodes, or remove those that do not exist from its --join. If they are running, check its --cluster, gossip key and the firewalls."
		}
		if seeds := m.GetReport().GetMissingSeeds(); len(seeds) > 0 {
			f.values["seeds"] = strings.Join(seeds, " ")
			f.cure = "Start most nodes in its --join, or check their --cluster, gossip key and firewalls.[ If they do not exist, run `ringmod forget {seeds}`.]"
		}
		found = append(found, f)
	}
	return found
}

// seedMissing finds the nodes that have met most of their seeds, but not all.
func seedMissing(c *cluster) []finding {
	all := c.members(not(cannotJoin), func(m *ringmodv1.MemberStatus) bool { return len(m.GetReport().GetMissingSeeds()) > 0 })
	var seeds []string
	for _, m := range all {
		seeds = append(seeds, m.GetReport().GetMissingSeeds()...)
	}
	return c.findingFor(all, placeholders{"addresses": textfmt.List(unique(seeds)), "seeds": strings.Join(unique(seeds), " ")})
}

func nodeJoining(c *cluster) []finding {
	all := c.members(isNode, isUp, inState(joining), not(cannotJoin), c.isAccepted)
	return c.findingFor(all, placeholders{"moved": progress(all, " and has %d%% of its share"), "when": formatETA(maxJoinTime - longestSince(all))})
}

func isBlocked(m *ringmodv1.MemberStatus) bool { return m.GetReport().GetDrainWaiting() != "" }

func nodeLeaving(c *cluster) (found []finding) {
	for _, m := range c.members(isNode, isUp, inState(leaving), isBlocked) {
		found = append(found, finding{
			who: c.group(m.GetMember().GetId()), cure: "The drain is waiting[: {waiting}].",
			values: placeholders{"moved": "", "waiting": m.GetReport().GetDrainWaiting()},
		})
	}
	all := c.members(isNode, isUp, inState(leaving), not(isBlocked))
	return append(found, c.findingFor(all, placeholders{"moved": progress(all, " and has transferred %d%%")})...)
}

// progress formats the percentage of data that a joining or leaving member has moved. The result is
// "" unless members has exactly one element, whose report includes that figure.
func progress(members []*ringmodv1.MemberStatus, format string) string {
	if len(members) != 1 || members[0].GetReport() == nil || members[0].GetReport().MovedPerMille == nil {
		return ""
	}
	report := members[0].GetReport()
	text := fmt.Sprintf(format, min(report.GetMovedPerMille(), 1000)/10)
	if left := report.GetTimeLeft(); left != nil {
		text += ", with about " + textfmt.Duration(left.AsDuration()) + " of copying left"
	}
	return text
}

func copiesMissing(c *cluster) []finding {
	all := c.members(inState(active), func(m *ringmodv1.MemberStatus) bool {
		return m.GetReport().GetPartitionsLacking() > 0 && !isReadOnly(m)
	})
	size := uint64(0)
	for _, m := range all {
		size += m.GetReport().GetBytesLacking()
	}
	return c.findingFor(all, placeholders{"size": textfmt.Size(size)})
}

func copiesUnchecked(c *cluster) []finding {
	emptied := c.hasUnrecordedDisk()
	return c.findingFor(c.members(inState(active), func(m *ringmodv1.MemberStatus) bool { return m.GetReport().GetComparing() || emptied(m) }), nil)
}

func copiesLate(c *cluster) []finding {
	lag := func(m *ringmodv1.MemberStatus) time.Duration { return m.GetReport().GetReplicationLag().AsDuration() }
	late := c.members(func(m *ringmodv1.MemberStatus) bool { return lag(m) >= maxReplicationLag })
	return c.findingFor(late, placeholders{"age": textfmt.Duration(maxDuration(late, lag))})
}

func indexRebuilding(c *cluster) []finding {
	return c.findingFor(c.members(func(m *ringmodv1.MemberStatus) bool { return m.GetReport().GetRebuildingIndex() }), nil)
}

// minNotedBacklog is the backlog that takes about a minute or more.
const minNotedBacklog = 50

func backlogAdvice(c *cluster) []string {
	backlog := 0
	for _, m := range c.GetMembers() {
		backlog += int(m.GetReport().GetCompletionBacklog())
	}
	if backlog < minNotedBacklog {
		return nil
	}
	return []string{"The nodes are still preparing " + textfmt.Number(backlog, "version", "versions") + " for an outage. " +
		"Until they finish, go install and go mod download may need the sources of those modules."}
}
