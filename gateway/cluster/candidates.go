package cluster

import (
	"cmp"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/rpc/conns"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/ring"
)

// candidate is a node that can serve requests for a partition.
type candidate struct {
	id         string
	rank       int  // zero-based, within its region
	far        bool // in another region
	local      bool // in this gateway's zone
	replica    bool // should have a copy; false for the nodes ranked just after the replicas
	coordOrder int  // order of preference as coordinator; lowest first
	usable     bool
	stats      conns.Stats
}

// minLatency is the lowest latency that a score is based on. It is low so that a node without
// latency samples gets tried, but not zero, so that gateways do not all rush to that node.
const minLatency = 100 * time.Microsecond

// score estimates how long n will take to respond. Lower is better.
func (n candidate) score() float64 {
	return float64(n.stats.InFlight+1) * float64(max(n.stats.Latency, minLatency))
}

// class returns n's read priority, lowest first. Scores are compared only within a class.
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

// distance estimates the round-trip time to n, for ordering regions. Unknown distances sort last.
func (n candidate) distance() time.Duration {
	if d := cmp.Or(n.stats.RTT, n.stats.Latency); d > 0 {
		return d
	}
	return math.MaxInt64
}

// Penalties that outweigh any rank when choosing a coordinator.
const (
	penaltyUnranked = 1 << (iota + 4) // the node will have no rank for the partition once joins and drains finish
	penaltyReadOnly                   // its disk accepts no new objects
	penaltyLeaving                    // it is draining, and coordinates only if no other node can
)

// group lists one region's candidates in order of preference. Either all are usable or none is.
type group struct {
	region string
	fetch  ring.FetchMode
	ranks  []candidate
}

// coordinator returns the node that fills for the region: normally the best-ranked Active node in
// View.Next that can store new objects. g must not be empty.
func (g group) coordinator() candidate {
	return slices.MinFunc(g.ranks, func(a, b candidate) int { return cmp.Compare(a.coordOrder, b.coordOrder) })
}

// fetchesForOthers reports whether g is believed reachable and fills for other regions too.
func (g group) fetchesForOthers() bool {
	return g.coordinator().usable && g.fetch != ring.FetchLocal
}

func (g group) without(ids []string) group {
	if len(ids) == 0 {
		return g
	}
	g.ranks = slices.DeleteFunc(slices.Clone(g.ranks), func(n candidate) bool { return slices.Contains(ids, n.id) })
	return g
}

// readers returns the candidates in read order: replicas before other nodes, and within each set,
// the local zone first. All nodes with rank < spread tie for first. Ties are shuffled, and the
// faster of the first two is favored. draw(n) must return a random number from 0 to n-1.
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

// odds returns the probability, in thousandths, that n is tried before other. It is based on the
// squared scores, so a node that is twice as slow gets a fifth of the requests. Always choosing the
// better node would make all gateways overload one that is only slightly faster.
func (n candidate) odds(other candidate) int {
	ours, theirs := n.score()*n.score(), other.score()*other.score()
	return int(math.Round(1000 * theirs / (ours + theirs)))
}

// selector finds and orders candidates relative to this gateway's region and zone.
type selector struct {
	region, zone string
	peers        Peers
	assumeUsable string // ID of a node to treat as reachable regardless of peers.Usable
}

// group returns a region's candidates for p, split by Peers.Usable. The Active replicas in v.Next
// come first, because they fill and receive new copies; then the replicas in v.Current, which may
// have the only copies; then the nodes that are ranked after the replicas.
func (a selector) group(v *ring.View, region string, p ring.Partition) (usable, rest group) {
	next, current := v.Next(), v.Current()
	nodes := make([]candidate, 0, len(next.Ranks(region, p)))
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

// coordinatorOrder returns the rank of member i for p in v.Next, plus any penalties.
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

// groups yields candidates in failover order: the local region, then the others, nearest first.
// Nodes believed to be down follow in the same order, because they may in fact be up. Other regions
// are looked up only if the iteration reaches them.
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

// nearer orders groups by distance, but puts regions that fetch only for themselves last.
func nearer(x, y group) int {
	return cmp.Or(sliceutil.TrueFirst(x.fetch != ring.FetchLocal, y.fetch != ring.FetchLocal), cmp.Compare(x.distance(), y.distance()))
}

func (g group) distance() time.Duration {
	distance := time.Duration(math.MaxInt64)
	for _, n := range g.ranks {
		distance = min(distance, n.distance())
	}
	return distance
}

// regions returns all regions in the order of preference as home region for p.
func regions(v *ring.View, p ring.Partition) []string {
	return sliceutil.Unique(slices.Concat(v.Next().RegionOrder(p), v.Current().RegionOrder(p)))
}
