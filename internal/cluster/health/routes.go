package health

import (
	"cmp"
	"slices"
	"strings"
	"time"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	routeSlow    = ringmodv1.RouteState_ROUTE_STATE_SLOW
	routeFailing = ringmodv1.RouteState_ROUTE_STATE_FAILING
)

// FetchMode returns a node's fetch mode.
func FetchMode(m *ringmodv1.MemberStatus) ring.FetchMode { return featuresOf(m).Fetch() }

// AnnouncesFetchMode is ring.Member.AnnouncesFetch for a node's status.
func AnnouncesFetchMode(m *ringmodv1.MemberStatus) bool { return featuresOf(m).AnnouncesFetch() }

func featuresOf(m *ringmodv1.MemberStatus) ring.Member {
	return ring.Member{Features: m.GetMember().GetFeatures()}
}

func isRemote(m *ringmodv1.MemberStatus) bool { return FetchMode(m) == ring.FetchRemote }

func routesIn(m *ringmodv1.MemberStatus, state ringmodv1.RouteState) []*ringmodv1.UpstreamRoute {
	return slices.DeleteFunc(slices.Clone(m.GetReport().GetRoutes()), func(r *ringmodv1.UpstreamRoute) bool { return r.GetState() != state })
}

// isCovered reports whether m has failing routes and, for each, another node can fetch instead.
func (c *cluster) isCovered(m *ringmodv1.MemberStatus) bool {
	failing := routesIn(m, routeFailing)
	return len(failing) > 0 && !slices.ContainsFunc(failing, func(r *ringmodv1.UpstreamRoute) bool { return !c.hasSubstitute(m, r.GetSource()) })
}

// hasSubstitute reports whether a node that may fetch on behalf of m has a working route to source.
func (c *cluster) hasSubstitute(m *ringmodv1.MemberStatus, source string) bool {
	return slices.ContainsFunc(c.members(isNode, isUp), func(other *ringmodv1.MemberStatus) bool {
		eligible := FetchMode(other) != ring.FetchLocal || other.GetMember().GetRegion() == m.GetMember().GetRegion()
		if len(other.GetReport().GetRoutes()) == 0 { // it has measured no route yet, so use its host reports
			return eligible && slices.ContainsFunc(other.GetReport().GetHosts(), func(h *ringmodv1.HostReport) bool {
				return isProvenUpstream(h) && h.GetState() == ringmodv1.HostState_HOST_STATE_OK && h.GetLastError() == ""
			})
		}
		return eligible && slices.ContainsFunc(other.GetReport().GetRoutes(), func(r *ringmodv1.UpstreamRoute) bool {
			return r.GetSource() == source && r.GetState() != routeFailing
		})
	})
}

// routeFindings returns a finding for each region with a route that is in the given state and
// satisfies match. It skips nodes with --fetch remote, which are not expected to have good routes.
func (c *cluster) routeFindings(state ringmodv1.RouteState, match func(*ringmodv1.MemberStatus, *ringmodv1.UpstreamRoute) bool) (found []finding) {
	for _, region := range c.regions() {
		var nodes, sources []string
		var cause string
		var age time.Duration
		for _, m := range c.members(isNode, isUp, inRegion(region), not(isRemote)) {
			for _, r := range routesIn(m, state) {
				if match(m, r) && !isLoginRejected(m, r) {
					nodes, sources = append(nodes, m.GetMember().GetId()), append(sources, describeSource(r.GetSource()))
					cause, age = cmp.Or(cause, r.GetCause()), max(age, r.GetStateAge().AsDuration())
				}
			}
		}
		if len(nodes) > 0 {
			found = append(found, finding{who: c.group(unique(nodes)...), region: region, age: age, values: placeholders{
				"region": region, "sources": strings.Join(unique(sources), " and "), "error": cause,
			}})
		}
	}
	return found
}

// isLoginRejected reports whether credentialsRejected explains the state of a route, so the network is not at fault.
func isLoginRejected(m *ringmodv1.MemberStatus, r *ringmodv1.UpstreamRoute) bool {
	return slices.ContainsFunc(m.GetReport().GetRejectedCredentials(), func(c *ringmodv1.RejectedCredentials) bool { return c.GetRoute() == r.GetSource() })
}

// describeSource returns a phrase for source. It omits host names, which can reveal module paths.
func describeSource(source string) string {
	kind, _, _ := strings.Cut(source, "/")
	switch kind {
	case "private":
		return "the private upstream"
	case "sumdb":
		return "the checksum database"
	case "vcs":
		return "a code host"
	}
	return "upstream"
}

func routeDown(c *cluster) []finding {
	found := c.routeFindings(routeFailing, func(m *ringmodv1.MemberStatus, r *ringmodv1.UpstreamRoute) bool {
		return c.hasSubstitute(m, r.GetSource())
	})
	if len(found) > 0 && slices.ContainsFunc(gatewayErrors(c), func(f finding) bool { return f.verdict != ok }) {
		for i := range found {
			found[i].effect = "Other nodes fetch in {its} place. Requests fail if those have the same problem."
		}
	}
	return found
}

func noRoute(c *cluster) []finding {
	found := c.routeFindings(routeFailing, func(m *ringmodv1.MemberStatus, r *ringmodv1.UpstreamRoute) bool {
		return !c.hasSubstitute(m, r.GetSource()) && !strings.HasPrefix(r.GetSource(), "vcs/") // hostDown reports version control hosts
	})
	if len(found) == 0 {
		return nil
	}
	var nodes []string
	for _, f := range found {
		nodes = append(nodes, f.who.names...)
	}
	return []finding{{who: c.group(nodes...), values: found[0].values}} // merge the regions into one finding, because they probably share a cause
}

// routeIsSlow finds slow routes. A route does not degrade the cluster's health until it has been
// slow for a minute, because load can delay a probe.
func routeIsSlow(c *cluster) []finding {
	const slowFor = time.Minute
	found := c.routeFindings(routeSlow, func(*ringmodv1.MemberStatus, *ringmodv1.UpstreamRoute) bool { return true })
	for i, f := range found {
		if f.age < slowFor {
			found[i].verdict = ok
		}
	}
	return found
}

func fetchDiffers(c *cluster) (found []finding) {
	for _, region := range c.regions() {
		var announced, effective, values []string
		for _, m := range c.members(isNode, isUp, inRegion(region)) {
			mode := FetchMode(m).String()
			if AnnouncesFetchMode(m) {
				announced = append(announced, mode)
			}
			effective = append(effective, featuresOf(m).Fetch().ForOthers().String())
			values = append(values, mode+" on "+m.GetMember().GetId())
		}
		if len(unique(announced)) > 1 || len(unique(effective)) > 1 {
			found = append(found, finding{region: region, values: placeholders{"region": region, "values": strings.Join(values, ", ")}})
		}
	}
	return found
}
