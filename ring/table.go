package ring

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/buraksezer/consistent"
)

// maxUnits limits the sum of a region's weights. With fewer than 16 partitions per unit of weight,
// the partitions would be distributed too unevenly.
const maxUnits = Partitions / 16

// Index is the position of a member in View.Members. It is valid only for that view.
type Index uint16

// Table maps each partition to its ranked members in every region. It is immutable, and lookups
// take no lock and do not allocate. Returned slices are shared and must not be modified.
type Table struct {
	members []Member // all members of the view, sorted by ID
	names   []string // region names, sorted
	regions map[string]*regionTable
	homes   homeTable
}

// regionTable is the placement within one region.
type regionTable struct {
	nodes    []Index // the region's members, in ID order
	replicas int     // Spec.Replicas, at most len(nodes)
	width    int     // ranks per partition: min(Spec.Replicas+3, len(nodes))
	ranks    []Index // for each partition, a row of members in preference order; width is the row length
}

// Ranks returns up to Spec.Replicas+3 of a region's members in preference order for p: the
// replicas, then their fallbacks. It is nil if the region is empty or p is out of range.
func (t *Table) Ranks(region string, p Partition) []Index {
	r := t.regions[region]
	if r == nil || p >= Partitions {
		return nil
	}
	start := int(p) * r.width
	return r.ranks[start : start+r.width : start+r.width]
}

// Replicas returns the members that should store p: the first ReplicaCount entries of Ranks.
func (t *Table) Replicas(region string, p Partition) []Index {
	ranks := t.Ranks(region, p)
	return ranks[:min(len(ranks), t.ReplicaCount(region))]
}

// ReplicaCount returns the number of copies of each partition in a region: Spec.Replicas, or the
// region's node count if that is lower.
func (t *Table) ReplicaCount(region string) int {
	if r := t.regions[region]; r != nil {
		return r.replicas
	}
	return 0
}

// CountMissing returns how many of a region's partitions have at least one replica down (degraded),
// and how many have all replicas down (lost). It calls up once for each member of the region.
func (t *Table) CountMissing(region string, up func(Member) bool) (degraded, lost int) {
	r := t.regions[region]
	if r == nil {
		return 0, 0
	}
	down := make([]bool, len(t.members))
	for _, i := range r.nodes {
		down[i] = !up(t.members[i])
	}
	for p := range Partition(Partitions) {
		missing := 0
		for _, i := range t.Replicas(region, p) {
			if down[i] {
				missing++
			}
		}
		if missing > 0 {
			degraded++
		}
		if missing == r.replicas {
			lost++
		}
	}
	return degraded, lost
}

// Size returns the number of members that a region has in this table.
func (t *Table) Size(region string) int {
	if r := t.regions[region]; r != nil {
		return len(r.nodes)
	}
	return 0
}

// Regions returns the regions that have members, sorted.
func (t *Table) Regions() []string { return t.names }

// Member returns the member at index i.
func (t *Table) Member(i Index) Member { return t.members[i] }

// newRegionTable places all partitions on a region's nodes. nodes must be sorted and non-empty.
func newRegionTable(spec Spec, members []Member, nodes []Index) (*regionTable, error) {
	owners, err := owners(spec, members, nodes)
	if err != nil {
		return nil, err
	}
	r := &regionTable{
		nodes:    nodes,
		replicas: min(spec.Replicas, len(nodes)),
		width:    min(spec.ranks(), len(nodes)),
	}
	r.ranks = make([]Index, 0, Partitions*r.width)
	pick := newPicker(members, nodes)
	cs, weighted := contenders(nodes, func(i Index) int { return members[i].Weight })
	for p, owner := range owners {
		rendezvous(cs, weighted, func(i Index) uint64 {
			return hashScore(domainNode, Partition(p), members[i].ID)
		})
		r.ranks = pick.append(r.ranks, r.width, owner, cs)
	}
	return r, nil
}

// reuseRegionTable returns the result of newRegionTable if one of bases has placed the region on the
// same nodes, or else nil.
func reuseRegionTable(bases []*Table, region string, members []Member, nodes []Index) *regionTable {
	for _, base := range bases {
		old := base.regions[region]
		if old == nil || !slices.EqualFunc(old.nodes, nodes, func(i, j Index) bool {
			a, b := base.members[i], members[j]
			return a.ID == b.ID && a.Zone == b.Zone && a.Weight == b.Weight
		}) {
			continue
		}
		if slices.Equal(old.nodes, nodes) {
			return old
		}
		// A change elsewhere in the member table has shifted the indexes.
		shifted := make([]Index, len(base.members))
		for n, i := range old.nodes {
			shifted[i] = nodes[n]
		}
		r := &regionTable{nodes: nodes, replicas: old.replicas, width: old.width, ranks: make([]Index, len(old.ranks))}
		for n, i := range old.ranks {
			r.ranks[n] = shifted[i]
		}
		return r
	}
	return nil
}

// unit is one unit of a member's weight. Each unit is a separate consistent.Member on the ring.
type unit struct {
	name  string
	index Index
}

func (u unit) String() string { return u.name }

// owners returns the first-ranked member of each partition. It returns an error if the total weight
// exceeds maxUnits or the consistent hashing library panics.
func owners(spec Spec, members []Member, nodes []Index) (owners []Index, err error) {
	units := units(members, nodes)
	if len(units) > maxUnits {
		return nil, fmt.Errorf("weights add up to %d, the limit is %d for %d partitions: lower the weights of all nodes in the region",
			len(units), maxUnits, Partitions)
	}
	defer func() {
		if r := recover(); r != nil {
			owners, err = nil, fmt.Errorf("placing %d members: %v", len(nodes), r)
		}
	}()
	circle := consistent.New(units, consistent.Config{
		Hasher:            hasher{},
		PartitionCount:    Partitions,
		ReplicationFactor: spec.VirtualNodes,
		Load:              float64(spec.LoadPermille) / 1000,
	})
	owners = make([]Index, Partitions)
	for p := range owners {
		owners[p] = circle.GetPartitionOwner(p).(unit).index //nolint:errcheck // the ring contains only units
	}
	return owners, nil
}

func units(members []Member, nodes []Index) []consistent.Member {
	var units []consistent.Member
	for _, i := range nodes {
		for n := range members[i].Weight {
			units = append(units, unit{name: members[i].ID + "|" + strconv.Itoa(n), index: i})
		}
	}
	return units
}

// picker orders a partition's members so that the first ones are in different zones.
type picker struct {
	zone  []int   // zone number, by member Index
	used  []bool  // by zone number: whether a member of that zone is already ranked for the current partition
	spare []Index // members skipped because their zone was already used
}

func newPicker(members []Member, nodes []Index) *picker {
	numbers := make(map[string]int)
	k := &picker{zone: make([]int, len(members))}
	for _, i := range nodes {
		n, ok := numbers[members[i].Zone]
		if !ok {
			n = len(numbers)
			numbers[members[i].Zone] = n
		}
		k.zone[i] = n
	}
	k.used = make([]bool, len(numbers))
	return k
}

// append appends n members to ranks: first owner, then each contender whose zone is not yet used,
// then the remaining contenders.
func (k *picker) append(ranks []Index, n int, owner Index, order []contender) []Index {
	clear(k.used)
	k.spare = k.spare[:0]
	end := len(ranks) + n
	ranks = append(ranks, owner)
	k.used[k.zone[owner]] = true
	for _, c := range order {
		zone := k.zone[c.index]
		switch {
		case len(ranks) == end:
			return ranks
		case c.index == owner:
		case k.used[zone]:
			k.spare = append(k.spare, c.index)
		default:
			ranks = append(ranks, c.index)
			k.used[zone] = true
		}
	}
	return append(ranks, k.spare[:end-len(ranks)]...)
}
