package peer

import (
	"cmp"
	"slices"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/route"
	"github.com/ringmod/ringmod/ring"
)

const coordinatorsPerRegion = 2

// preference orders the candidates for fetching from upstream; lower is better. Ties are broken by
// the order of Peers.regionOrder, and then by rank within a region.
type preference uint8

const (
	ownLocal     preference = iota // in this region, with --fetch local and a healthy route to upstream
	shared                         // in any region, with --fetch nearest or shared
	sharedSlow                     // without --fetch remote, but its route to upstream is much slower than another region's
	ownRemote                      // in this region, with --fetch remote
	otherRemote                    // in another region, with --fetch remote; used only as a last resort
	routeFailing                   // has reported that it cannot reach upstream, but may have recovered since
	excluded                       // in another region, with --fetch local; never used
)

func (p *Peers) preference(node ring.Member, t target.Target) preference {
	own, mode, state := node.Region == p.cfg.Region, node.Fetch(), p.cfg.Egress.State(node, t)
	switch {
	case mode == ring.FetchLocal && !own:
		return excluded
	case state == egress.Failing:
		return routeFailing
	case mode == ring.FetchLocal && state == egress.OK:
		return ownLocal
	case mode == ring.FetchRemote && own:
		return ownRemote
	case mode == ring.FetchRemote:
		return otherRemote
	case state == egress.Slow:
		return sharedSlow
	}
	return shared
}

// Coordinators implements route.Peers.
func (p *Peers) Coordinators(t target.Target) []route.Coordinator {
	type candidate struct {
		ring.Member

		preference preference
	}
	view, partition := p.cfg.View(), ring.OfTarget(t)
	var all []candidate
	for _, region := range p.regionOrder(view, partition) {
		nodes := sliceutil.Map(p.ranked(view, region, partition), func(node ring.Member) candidate { return candidate{node, p.preference(node, t)} })
		if len(nodes) > 0 && !slices.ContainsFunc(nodes, func(c candidate) bool { return c.preference != routeFailing }) {
			for _, node := range view.Members() { // none of the ranked nodes can reach upstream, so add the region's nodes that can
				if node.Region == region && p.mayCoordinate(node) && p.preference(node, t) < routeFailing {
					nodes = append(nodes, candidate{node, p.preference(node, t)})
				}
			}
		}
		slices.SortStableFunc(nodes, func(a, b candidate) int { return cmp.Compare(a.preference, b.preference) })
		all = append(all, nodes[:min(len(nodes), coordinatorsPerRegion)]...)
	}
	slices.SortStableFunc(all, func(a, b candidate) int { return cmp.Compare(a.preference, b.preference) })
	var coordinators []route.Coordinator
	for _, c := range all {
		coordinator := route.Coordinator{ID: c.ID, Self: c.ID == p.cfg.Self, Full: c.ReadOnly, Failing: c.preference == routeFailing}
		if c.Region != p.cfg.Region {
			coordinator.Far, coordinator.Region = true, c.Region
		}
		if c.preference != excluded {
			coordinators = append(coordinators, coordinator)
		}
	}
	return coordinators
}

// regionOrder returns the regions that may fetch for a partition. With --fetch nearest, this node's comes
// first, unless it cannot store the result and would have to fetch it for every request.
func (p *Peers) regionOrder(view *ring.View, partition ring.Partition) []string {
	regions := view.Next().Homes(partition)
	if len(regions) < 2 || p.mode(view) != ring.FetchNearest {
		return regions
	}
	if own := p.ranked(view, p.cfg.Region, partition); len(own) > 0 && own[0].ReadOnly {
		return regions
	}
	return slices.SortedStableFunc(slices.Values(regions), func(a, b string) int { return sliceutil.TrueFirst(a == p.cfg.Region, b == p.cfg.Region) })
}

func (p *Peers) mode(view *ring.View) ring.FetchMode {
	self, _ := p.self(view)
	return self.Fetch()
}

// HasOtherMirror reports whether Config.Upstreams is not empty and lacks source, the host that
// returned an error. It is always false if this node has --fetch remote, or if source is "direct",
// which is the same in all regions.
func (p *Peers) HasOtherMirror(source string) bool {
	self, _ := p.self(p.cfg.View())
	usesMirrors := self.Fetch() != ring.FetchRemote && len(p.cfg.Upstreams) > 0
	return usesMirrors && source != "direct" && !slices.Contains(p.cfg.Upstreams, source)
}

// ranked returns a region's usable, active nodes for a partition in rank order: first by view.Next,
// then by view.Current. Nodes with a read-only disk come last.
func (p *Peers) ranked(view *ring.View, region string, partition ring.Partition) []ring.Member {
	var writable, readOnly []ring.Member
	ranks := slices.Concat(view.Next().Ranks(region, partition), view.Current().Ranks(region, partition))
	for n, i := range ranks {
		switch node := view.Member(i); {
		case slices.Index(ranks, i) < n, !p.mayCoordinate(node):
		case node.ReadOnly:
			readOnly = append(readOnly, node)
		default:
			writable = append(writable, node)
		}
	}
	return append(writable, readOnly...)
}

// regionCoordinators returns a partition's coordinators in a region, even if their routes fail.
func (p *Peers) regionCoordinators(view *ring.View, region string, partition ring.Partition) []ring.Member {
	nodes := p.ranked(view, region, partition)
	return nodes[:min(len(nodes), coordinatorsPerRegion)]
}

func (p *Peers) mayCoordinate(node ring.Member) bool {
	return node.State == ring.Active && (node.ID == p.cfg.Self || p.cfg.Nodes.Usable(node.ID))
}

func (p *Peers) self(view *ring.View) (ring.Member, bool) {
	i, ok := view.Find(p.cfg.Self)
	if !ok {
		return ring.Member{}, false
	}
	return view.Member(i), true
}
