package health

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	askedLately = 10 * time.Minute // what was down before and is not asked any more troubles no client
	failedPart  = 50               // one of so many requests is noticed
	fewFailures = 3                // less are noticed where they are half of all
	failsNow    = time.Minute      // a gateway, after its last error
	olderHead   = "older"          // ChecksumDatabase.trouble while heads are older than one that is known
)

// sight is what members have seen of a host or checksum database.
type sight struct {
	name string
	by   []string // ids of those that are in trouble with it
	last string   // what was wrong last
	age  time.Duration
	left time.Duration // for which it is not asked
}

// sights are by name.
type sights map[string]*sight

// add adds what one member says.
func (all sights) add(name, by, last string, age, left time.Duration) {
	s := all[name]
	if s == nil {
		s = &sight{name: name, age: age}
		all[name] = s
	}
	if s.by = append(s.by, by); age <= s.age {
		s.age, s.last = age, cmp.Or(strings.TrimPrefix(last, name+": "), s.last)
	}
	s.left = max(s.left, left)
}

func (all sights) sorted() []*sight {
	return slices.SortedFunc(maps.Values(all), func(a, b *sight) int { return cmp.Compare(a.name, b.name) })
}

// hosts returns those in a state and all that is asked for.
func (c *cluster) hosts(s ringmodv1.HostState, is func(*ringmodv1.HostReport) bool) []*sight {
	all := sights{}
	for _, m := range c.in {
		for _, h := range m.GetReport().GetHosts() {
			if h.GetState() == s && is(h) && (s != ringmodv1.HostState_HOST_STATE_DOWN || !c.isCovered(m)) {
				all.add(h.GetHost(), m.GetMember().GetId(), h.GetLastError(), h.GetLastErrorAge().AsDuration(), h.GetHeld().AsDuration())
			}
		}
	}
	return all.sorted()
}

// databases returns the checksum databases that is is true of.
func (c *cluster) databases(is func(*ringmodv1.ChecksumDatabase) bool, last func(*ringmodv1.ChecksumDatabase) string) []*sight {
	all := sights{}
	for _, m := range c.in {
		for _, db := range m.GetReport().GetChecksumDatabases() {
			if is(db) {
				all.add(db.GetName(), m.GetMember().GetId(), last(db), db.GetTroubleAge().AsDuration(), 0)
			}
		}
	}
	return all.sorted()
}

// isDatabase reports whether a host is a checksum database.
func (c *cluster) isDatabase(host string) bool {
	return slices.ContainsFunc(c.in, func(m *ringmodv1.MemberStatus) bool {
		return slices.ContainsFunc(m.GetReport().GetChecksumDatabases(), func(db *ringmodv1.ChecksumDatabase) bool { return db.GetName() == host })
	})
}

// unreachable returns one finding about all, as one cause mostly is behind them.
func (c *cluster) unreachable(kind string, open bool, all []*sight) []finding {
	if len(all) == 0 {
		return nil
	}
	var names, by []string
	for _, s := range all {
		names, by = append(names, s.name), append(by, s.by...)
	}
	return []finding{{who: group{kind, names, open}, words: words{"seers": c.seers(unique(by)), "error": all[0].last}}}
}

// seers says which members have seen something.
func (c *cluster) seers(by []string) any {
	if len(by) > 2 && len(by) == len(c.members(isNode, isUp)) {
		return "any node"
	}
	return c.group(by...)
}

func upstreamDown(c *cluster) []finding {
	found := c.unreachable("upstream", true, c.hosts(ringmodv1.HostState_HOST_STATE_DOWN, (*ringmodv1.HostReport).GetUpstream))
	others := c.hosts(ringmodv1.HostState_HOST_STATE_OK, (*ringmodv1.HostReport).GetUpstream)
	isDown := func(s *sight) bool { return slices.Contains(found[0].who.names, s.name) }
	if len(found) > 0 && !slices.ContainsFunc(c.reports, hasFailed) && slices.ContainsFunc(others, func(s *sight) bool { return !isDown(s) }) {
		found[0].verdict, found[0].effect = degraded, "No requests fail: modules come from the other upstreams."
	}
	return found
}

func hasFailed(g *ringmodv1.GatewayReport) bool { return g.GetFailures() > 0 }

func upstreamHeld(c *cluster) (found []finding) {
	for _, s := range c.hosts(ringmodv1.HostState_HOST_STATE_HELD, func(h *ringmodv1.HostReport) bool { return h.GetUpstream() || c.isDatabase(h.GetHost()) }) {
		found = append(found, finding{who: group{"upstream", []string{s.name}, true}, words: words{"error": s.last, "left": span(s.left)}})
	}
	return found
}

func hostDown(c *cluster) []finding {
	return c.unreachable("host", false, c.hosts(ringmodv1.HostState_HOST_STATE_DOWN, func(h *ringmodv1.HostReport) bool {
		return !h.GetUpstream() && !c.isDatabase(h.GetHost()) && h.GetLastErrorAge().AsDuration() < askedLately
	}))
}

func sumdbDown(c *cluster) []finding {
	return c.unreachable("checksum database", true, c.databases(
		func(db *ringmodv1.ChecksumDatabase) bool { return db.GetUnreachable() != nil }, (*ringmodv1.ChecksumDatabase).GetLastError))
}

func sumdbRefused(c *cluster) []finding {
	found := c.troubled(func(why string) bool { return why != "" && why != olderHead })
	for i, f := range found {
		if f.age > askedLately {
			found[i].verdict = degraded
		}
	}
	return found
}

func sumdbBehind(c *cluster) []finding {
	return c.troubled(func(why string) bool { return why == olderHead })
}

// troubled finds checksum databases that have been refused for such a reason.
func (c *cluster) troubled(is func(why string) bool) (found []finding) {
	for _, s := range c.databases(
		func(db *ringmodv1.ChecksumDatabase) bool { return is(db.GetTrouble()) },
		func(db *ringmodv1.ChecksumDatabase) string { return db.GetText() + " (" + db.GetTrouble() + ")" },
	) {
		found = append(found, finding{
			who: group{"checksum database", []string{s.name}, true}, age: s.age, words: words{"age": span(s.age), "seers": c.seers(s.by), "error": s.last},
		})
	}
	return found
}

func gatewayWithoutNodes(c *cluster) []finding {
	var without []string
	for _, g := range c.reports {
		if g.GetNodes() == 0 {
			without = append(without, g.GetId())
		}
	}
	if len(without) == 0 {
		return nil
	}
	return []finding{{who: c.group(without...)}}
}

func gatewayErrors(c *cluster) (found []finding) {
	for _, g := range c.reports {
		if n := g.GetFailures(); n > 0 && n*failedPart >= g.GetRequests() && (n >= fewFailures || n*2 >= g.GetRequests()) {
			f := finding{who: c.group(g.GetId()), words: words{
				"failures": count(uint32(n)), "requests": count(uint32(g.GetRequests())), "error": g.GetLastError(),
			}}
			if age := g.GetLastErrorAge().AsDuration() + g.GetAge().AsDuration(); g.GetLastErrorAge() != nil && age >= failsNow {
				f.verdict, f.effect = ok, "No request has failed for "+span(age)+"."
			}
			found = append(found, f)
		}
	}
	return found
}
