package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// cluster is a status response prepared for the health checks.
type cluster struct {
	*ringmodv1.StatusResponse

	now        time.Time
	current    []*ringmodv1.MemberStatus  // members that have not left or been forgotten
	reports    []*ringmodv1.GatewayReport // the newest report of each gateway, sorted by ID
	rejections []*ringmodv1.Rejection
	gateways   map[string]bool // whether an ID belongs to a gateway
}

func newCluster(r *ringmodv1.StatusResponse, now time.Time) *cluster {
	c := &cluster{StatusResponse: r, now: now, gateways: make(map[string]bool), reports: presence.Gateways(r), rejections: presence.Rejections(r)}
	for _, g := range c.reports {
		c.gateways[g.GetId()] = true
	}
	for _, m := range presence.Members(r) {
		if m.GetMember().GetState() != left && m.GetMember().GetState() != forgotten {
			c.current = append(c.current, m)
			c.gateways[m.GetMember().GetId()] = !isNode(m)
		}
	}
	return c
}

const (
	joining   = ringmodv1.MemberState_MEMBER_STATE_JOINING
	active    = ringmodv1.MemberState_MEMBER_STATE_ACTIVE
	leaving   = ringmodv1.MemberState_MEMBER_STATE_LEAVING
	left      = ringmodv1.MemberState_MEMBER_STATE_LEFT
	forgotten = ringmodv1.MemberState_MEMBER_STATE_FORGOTTEN
)

type predicate func(*ringmodv1.MemberStatus) bool

func isNode(m *ringmodv1.MemberStatus) bool {
	return m.GetMember().GetRole() == ringmodv1.Role_ROLE_NODE
}
func isUp(m *ringmodv1.MemberStatus) bool   { return m.GetUp() }
func isDown(m *ringmodv1.MemberStatus) bool { return !m.GetUp() }

func isReadOnly(m *ringmodv1.MemberStatus) bool {
	return m.GetMember().GetReadOnly() || m.GetReport().GetDiskReadOnly()
}

func isUnresponsive(m *ringmodv1.MemberStatus) bool {
	return m.GetUp() && m.GetReport() == nil && m.GetMember().GetGrpcAddress() != ""
}

func inRegion(name string) predicate {
	return func(m *ringmodv1.MemberStatus) bool { return m.GetMember().GetRegion() == name }
}

// members returns the current members that satisfy all filters.
func (c *cluster) members(filters ...predicate) []*ringmodv1.MemberStatus {
	return sliceutil.Filter(c.current, func(m *ringmodv1.MemberStatus) bool {
		return !slices.ContainsFunc(filters, func(match predicate) bool { return !match(m) })
	})
}

func ids(members []*ringmodv1.MemberStatus) []string {
	return sliceutil.Map(members, func(m *ringmodv1.MemberStatus) string { return m.GetMember().GetId() })
}

// group returns ids as a group of kind "node" or "gateway", or "member" if it contains both.
func (c *cluster) group(ids ...string) group {
	switch sliceutil.Count(ids, func(id string) bool { return c.gateways[id] }) {
	case 0:
		return group{kind: "node", names: ids}
	case len(ids):
		return group{kind: "gateway", names: ids}
	default:
		return group{kind: "member", names: ids}
	}
}

// findingFor returns a single finding about the given members, or nil if there are none.
func (c *cluster) findingFor(members []*ringmodv1.MemberStatus, w placeholders) []finding {
	if len(members) == 0 {
		return nil
	}
	return []finding{{who: c.group(ids(members)...), values: w}}
}

// regions returns the sorted names of the regions that have current nodes, whether up or down.
func (c *cluster) regions() []string {
	names := sliceutil.Map(c.members(isNode), func(m *ringmodv1.MemberStatus) string { return m.GetMember().GetRegion() })
	return unique(names)
}

// region returns a region's node and partition counts, or nil if the status does not list it.
func (c *cluster) region(name string) *ringmodv1.RegionStatus {
	for _, g := range c.GetRegions() {
		if g.GetRegion() == name {
			return g
		}
	}
	return nil
}

func maxDuration(members []*ringmodv1.MemberStatus, get func(*ringmodv1.MemberStatus) time.Duration) (longest time.Duration) {
	for _, m := range members {
		longest = max(longest, get(m))
	}
	return longest
}

// longestSince returns the longest time since one of the members last came up or went down.
func longestSince(members []*ringmodv1.MemberStatus) time.Duration {
	return maxDuration(members, func(m *ringmodv1.MemberStatus) time.Duration { return m.GetSince().AsDuration() })
}

// mostCommon returns the most frequent value, preferring the smallest in a tie.
func mostCommon[V cmp.Ordered](values []V) (best V) {
	count := make(map[V]int)
	for _, v := range values {
		count[v]++
	}
	for _, v := range slices.Sorted(maps.Keys(count)) {
		if count[v] > count[best] {
			best = v
		}
	}
	return best
}

func formatETA(d time.Duration) string {
	if d < time.Minute {
		return "within a minute"
	}
	return "in about " + textfmt.Duration(d)
}

// formatCount formats n with thousands separators.
func formatCount(n uint32) string {
	if n < 1000 {
		return strconv.Itoa(int(n))
	}
	return fmt.Sprintf("%s,%03d", formatCount(n/1000), n%1000)
}
