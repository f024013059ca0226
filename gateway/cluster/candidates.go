package cluster

import (
	"cmp"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/rpc/conns"
	"github.com/ringmod/ringmod/ring"
)

// candidate is a node that may be asked for one partition.
type candidate struct {
	id         string
	rank       int  // of its region, from 0
	far        bool // in another region
	local      bool // in our zone
	replica    bool // should hold a copy; else a spare rank
	coordOrder int  // among those that may coordinate, the lower first
	usable     bool
	stats      conns.Stats
}

// minLatency is what a node that was never asked counts as: little, so that it
// is tried, and not nothing, so that not all gateways try it at once.
const minLatency = 100 * time.Microsecond

// score is lower for a node that is likely to answer sooner.
func (n candidate) score() float64 {
	return float64(n.stats.InFlight+1) * float64(max(n.stats.Latency, minLatency))
}

// class is lower for a node that is to be read from first, whatever the score. The first
// spread ranks of what is hot are all alike.
func (n candidate) class(spread int) int {
	class := 0
	if n.rank < spread {
		return class
	}
	if !n.replica {
		class += 2
	}
	if !n.local {
		class++
	}
	return class
}

// distance orders other regions; what is not known is far away.
func (n candidate) distance() time.Duration {
	if d := cmp.Or(n.stats.RTT, n.stats.Latency); d > 0 {
		return d
	}
	return math.MaxInt64
}

// What counts more than a rank when it comes to coordinating.
const (
	penaltyUnranked = 1 << (iota + 4) // has none in the table that is coming
	penaltyReadOnly                   // its disk takes nothing new
	penaltyLeaving                    // takes no new work while there is another
)

// group is candidates of one region in the order of their ranks: all are usable, or
// none is.
type group struct {
	region string
	fetch  ring.FetchMode
	ranks  []candidate
}

// coordinator is the node that fills for the region: the lowest rank of the table that is
// coming that is Active and can store what it fills. g must not be empty.
func (g group) coordinator() candidate {
	return slices.MinFunc(g.ranks, func(a, b candidate) int { return cmp.Compare(a.coordOrder, b.coordOrder) })
}

// fetchesForOthers reports whether g is usable and accepts the misses of other regions.
func (g group) fetchesForOthers() bool {
	return g.coordinator().usable && g.fetch != ring.FetchLocal
}

// without returns g as it is when those are left out.
func (g group) without(ids []string) group {
	if len(ids) == 0 {
		return g
	}
	g.ranks = slices.DeleteFunc(slices.Clone(g.ranks), func(n candidate) bool { return slices.Contains(ids, n.id) })
	return g
}

// readers are the candidates in the order in which to read from them: replicas
// before spare ranks, then our own zone, then two drawn at random, mostly the better
// one first. What is hot is read from the first spread ranks alike. draw(n) is a
// random number below n.
func (g group) readers(spread int, draw func(n int) int) []candidate {
	order := slices.Clone(g.ranks)
	for i := len(order) - 1; i > 0; i-- {
		j := draw(i + 1)
		order[i], order[j] = order[j], order[i]
	}
	slices.SortStableFunc(order, func(a, b candidate) int { return cmp.Compare(a.class(spread), b.class(spread)) })
	if len(order) > 1 && order[0].class(spread) == order[1].class(spread) && draw(1000) < order[1].odds(order[0]) {
		order[0], order[1] = order[1], order[0]
	}
	return order
}

// odds are in how many of 1000 cases n is asked before other: by the squares of their
// scores, so that one that is twice as slow gets a fifth. Would the better one always go
// first, all gateways would wear out a node that is a little faster than the others.
func (n candidate) odds(other candidate) int {
	ours, theirs := n.score()*n.score(), other.score()*other.score()
	return int(math.Round(1000 * theirs / (ours + theirs)))
}

// atlas is how the nodes are seen from one place.
type selector struct {
	region, zone string
	peers        Peers
	assumeUsable string // a node that is usable, whatever peers say
}

// group returns the nodes that may be asked in a region: the ranks of the next table that
// are Active, which fill and take new copies, and those of the current one, which
// may be the only ones to hold what is asked for. Spare ranks
// of both come last. Those that do not seem usable are on their own.
func (a selector) group(v *ring.View, region string, p ring.Partition) (usable, rest group) {
	nodes := make([]candidate, 0, ring.MaxReplicas+3)
	var fetch ring.FetchMode
	add := func(t *ring.Table, from int, ranks []ring.Index, active bool) {
		for rank, i := range ranks {
			m := v.Member(i)
			fetch = max(fetch, m.Fetch())
			added := slices.ContainsFunc(nodes, func(n candidate) bool { return n.id == m.ID })
			if !added && (m.State == ring.Active || !active) {
				nodes = append(nodes, a.candidate(m, from+rank, t.ReplicaCount(region), coordinatorOrder(v, region, p, i)))
			}
		}
	}
	next, current := v.Next(), v.Current()
	add(next, 0, next.Replicas(region, p), true)
	add(current, 0, current.Replicas(region, p), false)
	n, c := next.ReplicaCount(region), current.ReplicaCount(region)
	add(next, n, next.Ranks(region, p)[n:], true)
	add(current, c, current.Ranks(region, p)[c:], false)

	usable, rest = group{region, fetch, nodes[:0]}, group{region: region, fetch: fetch}
	for _, n := range nodes {
		g := &rest
		if n.usable {
			g = &usable
		}
		g.ranks = append(g.ranks, n)
	}
	return usable, rest
}

// turn returns the place of a member among those that coordinate.
func coordinatorOrder(v *ring.View, region string, p ring.Partition, i ring.Index) int {
	m, rank := v.Member(i), slices.Index(v.Next().Ranks(region, p), i)
	if rank < 0 {
		rank = penaltyUnranked
	}
	if m.ReadOnly {
		rank += penaltyReadOnly
	}
	if m.State == ring.Leaving {
		rank += penaltyLeaving
	}
	return rank
}

func (a selector) candidate(m ring.Member, rank, replicas, order int) candidate {
	near := m.Region == a.region
	return candidate{
		id: m.ID, rank: rank, far: !near, local: near && m.Zone == a.zone, replica: rank < replicas, coordOrder: order,
		usable: m.ID == a.assumeUsable || a.peers.Usable(m.ID), stats: a.peers.Stats(m.ID),
	}
}

// groups yields the nodes to ask, one group after the other: our own region, then the
// others by distance; then, in the same order, those that do not seem usable, for our
// own view may be what is wrong. What is not asked for is not looked up.
func (a selector) groups(v *ring.View, p ring.Partition) iter.Seq[group] {
	return func(yield func(group) bool) {
		own, rest := a.group(v, a.region, p)
		if len(own.ranks) > 0 && !yield(own) {
			return
		}
		var others, rests []group
		for _, region := range regions(v, p) {
			if region != a.region {
				g, r := a.group(v, region, p)
				others, rests = append(others, g), append(rests, r)
			}
		}
		slices.SortStableFunc(others, nearer)
		slices.SortStableFunc(rests, nearer)
		for _, g := range slices.Concat(others, []group{rest}, rests) {
			if len(g.ranks) > 0 && !yield(g) {
				return
			}
		}
	}
}

// nearer compares groups by their nearest nodes. Regions with --fetch local come last, because they
// would fetch this gateway's misses themselves.
func nearer(x, y group) int {
	switch xLocal, yLocal := x.fetch == ring.FetchLocal, y.fetch == ring.FetchLocal; {
	case xLocal && !yLocal:
		return 1
	case yLocal && !xLocal:
		return -1
	}
	return cmp.Compare(x.distance(), y.distance())
}

func (g group) distance() time.Duration {
	distance := time.Duration(math.MaxInt64)
	for _, n := range g.ranks {
		distance = min(distance, n.distance())
	}
	return distance
}

// regions returns all regions, those that are home of p first.
func regions(v *ring.View, p ring.Partition) []string {
	all := slices.Clone(v.Next().RegionOrder(p))
	for _, region := range v.Current().RegionOrder(p) {
		if !slices.Contains(all, region) {
			all = append(all, region)
		}
	}
	return all
}
