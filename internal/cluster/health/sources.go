package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/source/outcomes"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	recentErrorAge      = 10 * time.Minute // hostDown ignores errors older than this, and sumdbRefused reports them only as degraded
	requestsPerFailure  = 50               // a gateway is reported only if at least 1 in this many requests fails
	minFailures         = 3                // a gateway with fewer failures than this is reported only if at least half of its requests fail
	gatewayRecoveryTime = time.Minute      // a gateway is ok again this long after its last error
	errorRecoveryTime   = time.Minute      // a source is ok again this long after the last error that a node has counted
	longQueueWait       = 15 * time.Second // a shorter wait for a host's limits is a normal burst
	olderHead           = "older"          // value of ChecksumDatabase.Trouble while the database returns outdated tree heads
)

// observation combines the members' reports about one host or checksum database.
type observation struct {
	name      string
	reporters []string // member IDs
	lastError string
	age       time.Duration
	throttled time.Duration // time until requests resume
	certain   bool          // a member has ruled out that the requested modules are at fault
}

type observations map[string]*observation

// add merges one member's report, keeping the most recent error and the longest throttle time.
func (all observations) add(name, reporter, lastError string, age, throttled time.Duration) {
	s := all[name]
	if s == nil {
		s = &observation{name: name, age: age}
		all[name] = s
	}
	s.reporters = append(s.reporters, reporter)
	if age <= s.age {
		s.age, s.lastError = age, cmp.Or(strings.TrimPrefix(lastError, name+": "), s.lastError)
	}
	s.throttled = max(s.throttled, throttled)
}

func (all observations) sorted() []*observation {
	return slices.SortedFunc(maps.Values(all), func(a, b *observation) int { return cmp.Compare(a.name, b.name) })
}

// hosts returns the known hosts in state s that satisfy match. It ignores a host that is down for a node
// if other nodes fetch in that node's place.
func (c *cluster) hosts(s ringmodv1.HostState, match func(*ringmodv1.HostReport) bool) []*observation {
	all := observations{}
	for _, m := range c.current {
		for _, h := range m.GetReport().GetHosts() {
			isCovered := s == ringmodv1.HostState_HOST_STATE_DOWN && c.isCovered(m)
			if h.GetState() == s && !h.GetUnknown() && match(h) && !isCovered {
				all.add(h.GetHost(), m.GetMember().GetId(), h.GetLastError(), h.GetLastErrorAge().AsDuration(), h.GetHeld().AsDuration())
			}
		}
	}
	return all.sorted()
}

// databases returns the checksum databases that satisfy match.
func (c *cluster) databases(match func(*ringmodv1.ChecksumDatabase) bool, errorText func(*ringmodv1.ChecksumDatabase) string) []*observation {
	all := observations{}
	for _, m := range c.current {
		for _, db := range m.GetReport().GetChecksumDatabases() {
			if match(db) {
				all.add(db.GetName(), m.GetMember().GetId(), errorText(db), db.GetTroubleAge().AsDuration(), 0)
			}
		}
	}
	return all.sorted()
}

func (c *cluster) isDatabase(host string) bool {
	return slices.ContainsFunc(c.current, func(m *ringmodv1.MemberStatus) bool {
		return slices.ContainsFunc(m.GetReport().GetChecksumDatabases(), func(db *ringmodv1.ChecksumDatabase) bool { return db.GetName() == host })
	})
}

// unreachable returns a single finding for all the given sources, which usually share a cause.
func (c *cluster) unreachable(kind string, publicNames bool, all []*observation) []finding {
	if len(all) == 0 {
		return nil
	}
	var names, reporters []string
	for _, s := range all {
		names, reporters = append(names, s.name), append(reporters, s.reporters...)
	}
	return []finding{{who: group{kind, names, publicNames}, values: placeholders{"seers": c.reportedBy(unique(reporters)), "error": all[0].lastError}}}
}

// reportedBy returns the value of the {seers} placeholder: the members that reported a problem.
func (c *cluster) reportedBy(reporters []string) any {
	if len(reporters) > 2 && len(reporters) == len(c.members(isNode, isUp)) {
		return "any node"
	}
	return c.group(reporters...)
}

// failingSources returns the proxies, or else the other hosts, that fail their tests or keep sending server errors.
func (c *cluster) failingSources(proxies bool) []*observation {
	all := observations{}
	for _, m := range c.members(not(c.isCovered)) {
		for _, p := range SourceProblems(c.current, m) {
			isProxy := slices.ContainsFunc(m.GetReport().GetHosts(), func(h *ringmodv1.HostReport) bool { return h.GetHost() == p.GetSource() && h.GetUpstream() })
			if p.GetKind() == ringmodv1.SourceProblemKind_SOURCE_PROBLEM_KIND_ERRORS && isProxy == proxies {
				all.add(p.GetSource(), m.GetMember().GetId(), p.GetDetail(), p.GetLastAge().AsDuration(), 0)
			}
		}
	}
	return all.sorted()
}

// outage returns a single finding for the hosts that are down and those that respond with errors.
func (c *cluster) outage(kind string, publicNames bool, down, failing []*observation) []finding {
	all := sliceutil.UniqueBy(slices.Concat(down, failing), func(s *observation) string { return strings.TrimSuffix(s.name, ":443") })
	found := c.unreachable(kind, publicNames, all)
	if len(found) > 0 {
		found[0].values["state"] = "cannot be reached"
		if len(down) == 0 {
			found[0].values["state"] = "cannot be used"
		}
	}
	return found
}

func upstreamDown(c *cluster) []finding {
	down := c.hosts(ringmodv1.HostState_HOST_STATE_DOWN, (*ringmodv1.HostReport).GetUpstream)
	found := c.outage("upstream", true, down, c.failingSources(true))
	others := c.hosts(ringmodv1.HostState_HOST_STATE_OK, isProvenUpstream)
	isDown := func(s *observation) bool { return slices.Contains(found[0].who.names, s.name) }
	if len(found) > 0 && !slices.ContainsFunc(c.reports, hasFailed) && slices.ContainsFunc(others, func(s *observation) bool { return !isDown(s) }) {
		found[0].verdict, found[0].effect = degraded, "<No requests fail: >modules come from the other upstreams."
	}
	return found
}

func isProvenUpstream(h *ringmodv1.HostReport) bool { return h.GetUpstream() && !h.GetNoResponse() }

func hasFailed(g *ringmodv1.GatewayReport) bool { return g.GetFailures() > 0 }

// refusingHosts returns the hosts that have refused unrelated modules for longer than requests wait, and have
// supplied nothing since. They need not be paused: each node may have seen only one refusal, or the pause has ended.
func (c *cluster) refusingHosts() []*observation {
	all, modules, suppliedAge := observations{}, map[string][]string{}, map[string]time.Duration{}
	for _, m := range c.current {
		for _, h := range m.GetReport().GetHosts() {
			name := h.GetHost()
			if age, ok := suppliedAge[name]; h.GetContentAge() != nil && (!ok || h.GetContentAge().AsDuration() < age) {
				suppliedAge[name] = h.GetContentAge().AsDuration()
			}
			if len(h.GetRefusedModules()) > 0 && !h.GetUnknown() {
				modules[name] = append(modules[name], h.GetRefusedModules()...)
				all.add(name, m.GetMember().GetId(), h.GetLastError(), h.GetLastErrorAge().AsDuration(), 0)
			}
		}
	}
	return slices.DeleteFunc(all.sorted(), func(s *observation) bool {
		longest := slices.MaxFunc(modules[s.name], func(a, b string) int { return len(a) - len(b) })
		hasUnrelated := slices.ContainsFunc(modules[s.name], func(path string) bool { return !outcomes.AreRelated(path, longest) })
		age, hasSupplied := suppliedAge[s.name]
		return !hasUnrelated || (hasSupplied && age < s.age)
	})
}

// upstreamThrottled reports each throttled proxy or database, and any other host whose throttling affects requests.
func upstreamThrottled(c *cluster) (found []finding) {
	requests, isExceeded, isPublic, waiters := map[string]int{}, map[string]bool{}, map[string]bool{}, map[string][]string{}
	for _, m := range c.current {
		for _, h := range m.GetReport().GetHosts() {
			name := h.GetHost()
			isExceeded[name] = isExceeded[name] || h.GetWaitExceeded()
			isPublic[name] = isPublic[name] || h.GetUpstream() || c.isDatabase(name)
			if n := int(h.GetQueue().GetRequests()); n > 0 {
				requests[name] += n
				waiters[name] = append(waiters[name], m.GetMember().GetId())
			}
		}
	}
	matters := func(h *ringmodv1.HostReport) bool {
		return isPublic[h.GetHost()] || isExceeded[h.GetHost()] || requests[h.GetHost()] > 0
	}
	throttled := c.hosts(ringmodv1.HostState_HOST_STATE_HELD, matters)
	for _, s := range c.refusingHosts() {
		isExceeded[s.name] = true
		if !slices.ContainsFunc(throttled, func(paused *observation) bool { return paused.name == s.name }) {
			throttled = append(throttled, s)
		}
	}
	for _, s := range throttled {
		f := finding{who: group{"host", []string{s.name}, false}, values: placeholders{"error": s.lastError, "left": textfmt.Duration(max(s.throttled, time.Second))}}
		if isPublic[s.name] {
			f.who.kind, f.who.publicNames = "upstream", true
		}
		if n := requests[s.name]; n > 0 {
			f.values["requests"], f.values["seers"] = textfmt.Number(n, "request", "requests"), c.group(waiters[s.name]...)
		}
		if s.throttled == 0 && requests[s.name] == 0 && isExceeded[s.name] {
			f.cure = "The next request for another module tries it again. To stay within the limit, set --host-limits for it."
		}
		if isExceeded[s.name] {
			f.verdict, f.effect = failing, "Cached modules are still served; others fail with 503, because the wait would exceed 5 minutes."
		}
		found = append(found, f)
	}
	return found
}

// upstreamQueue reports each host for whose limits a request has waited long, with the limit of the node where it waits.
func upstreamQueue(c *cluster) (found []finding) {
	all, requests, worst := observations{}, map[string]int{}, map[string]*ringmodv1.HostReport{}
	waitOf := func(h *ringmodv1.HostReport) time.Duration { return h.GetQueue().GetLongestWait().AsDuration() }
	for _, m := range c.current {
		for _, h := range m.GetReport().GetHosts() {
			if waitOf(h) < longQueueWait || h.GetUnknown() {
				continue
			}
			all.add(h.GetHost(), m.GetMember().GetId(), "", 0, 0)
			requests[h.GetHost()] += int(h.GetQueue().GetRequests())
			if waitOf(h) > waitOf(worst[h.GetHost()]) {
				worst[h.GetHost()] = h
			}
		}
	}
	for _, s := range all.sorted() {
		h := worst[s.name]
		limit := textfmt.Number(int(h.GetQueue().GetSlots()), "concurrent request", "concurrent requests")
		if rate := h.GetQueue().GetRate(); rate > 0 {
			limit = fmt.Sprintf("%.4g requests per second", rate)
		}
		who := group{"host", []string{s.name}, false}
		if h.GetUpstream() {
			who.kind, who.publicNames = "upstream", true
		}
		found = append(found, finding{who: who, values: placeholders{
			"age": textfmt.Duration(waitOf(h)), "requests": textfmt.Number(requests[s.name], "request", "requests"), "seers": c.group(s.reporters...),
			"limit": limit, "setting": h.GetQueue().GetSetting(),
		}})
	}
	return found
}

func hostDown(c *cluster) []finding {
	// A host that offers git only over SSH has no web server for the parents of its modules.
	sites := sliceutil.Map(c.hosts(ringmodv1.HostState_HOST_STATE_OK, func(h *ringmodv1.HostReport) bool {
		return h.GetRequests() > 0 && !slices.ContainsFunc(c.reports, hasFailed)
	}), func(s *observation) string { return s.name + ":443" })
	down := c.hosts(ringmodv1.HostState_HOST_STATE_DOWN, func(h *ringmodv1.HostReport) bool {
		isRecent := h.GetLastErrorAge().AsDuration() < recentErrorAge
		return !h.GetUpstream() && !c.isDatabase(h.GetHost()) && !slices.Contains(sites, h.GetHost()) && isRecent
	})
	return c.blameForErrors(c.outage("host", false, down, c.failingSources(false)))
}

func upstreamEmpty(c *cluster) []finding {
	return c.blameForErrors(sourceProblems(ringmodv1.SourceProblemKind_SOURCE_PROBLEM_KIND_ONLY_NOT_FOUND)(c))
}

// blameForErrors makes the findings about a source failing while gateways return errors, so that they replace gateway-errors.
func (c *cluster) blameForErrors(found []finding) []finding {
	if len(found) > 0 && slices.ContainsFunc(gatewayErrors(c), func(f finding) bool { return f.verdict != ok }) {
		for i := range found {
			found[i].verdict = failing
		}
	}
	return found
}

func sumdbDown(c *cluster) []finding {
	return c.unreachable("checksum database", true, c.databases(
		func(db *ringmodv1.ChecksumDatabase) bool { return db.GetUnreachable() != nil }, (*ringmodv1.ChecksumDatabase).GetLastError))
}

func sumdbRefused(c *cluster) []finding {
	found := c.rejectedDatabases(func(cause string) bool { return cause != "" && cause != olderHead })
	for i, f := range found {
		if f.age > recentErrorAge {
			found[i].verdict = degraded
		}
	}
	return found
}

func sumdbBehind(c *cluster) []finding {
	return c.rejectedDatabases(func(cause string) bool { return cause == olderHead })
}

// rejectedDatabases finds the checksum databases whose Trouble field, the reason why their
// responses were rejected, satisfies match.
func (c *cluster) rejectedDatabases(match func(cause string) bool) (found []finding) {
	for _, s := range c.databases(
		func(db *ringmodv1.ChecksumDatabase) bool { return match(db.GetTrouble()) },
		func(db *ringmodv1.ChecksumDatabase) string { return db.GetText() + " (" + db.GetTrouble() + ")" },
	) {
		found = append(found, finding{
			who: group{"checksum database", []string{s.name}, true}, age: s.age, values: placeholders{"age": textfmt.Duration(s.age), "seers": c.reportedBy(s.reporters), "error": s.lastError},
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

// mayRefuseStored reports whether a known problem can make requests for stored files fail. Even rare errors then count.
func (c *cluster) mayRefuseStored() bool {
	problems := slices.Concat(archiveDown(c), privateDiffers(c), issuerDown(c))
	return len(problems) > 0 || slices.ContainsFunc(c.regions(), c.lacksReplicas)
}

func gatewayErrors(c *cluster) (found []finding) {
	mayRefuseStored := sync.OnceValue(c.mayRefuseStored)
	for _, g := range c.reports {
		n := g.GetFailures()
		frequent := n*requestsPerFailure >= g.GetRequests() && (n >= minFailures || n*2 >= g.GetRequests())
		if n > 0 && (frequent || mayRefuseStored()) {
			f := finding{who: c.group(g.GetId()), values: placeholders{
				"failures": formatCount(uint32(n)), "requests": formatCount(uint32(g.GetRequests())), "error": g.GetLastError(),
			}}
			if age := g.GetLastErrorAge().AsDuration() + g.GetAge().AsDuration(); g.GetLastErrorAge() != nil && age >= gatewayRecoveryTime {
				f.verdict, f.effect = ok, "Its last error was "+textfmt.Duration(age)+" ago."
			}
			found = append(found, f)
		}
	}
	return found
}
