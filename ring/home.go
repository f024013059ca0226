package ring

import "slices"

// homeTable holds the preference order of the regions for each partition.
type homeTable struct {
	eligible int      // number of regions that may be a home region; they come first in each row of order
	width    int      // total number of regions
	order    []string // for each partition, a row that lists all regions in preference order
}

// Home returns the region that normally fetches p from upstream, or "" if none is eligible.
func (t *Table) Home(p Partition) string {
	if homes := t.Homes(p); len(homes) > 0 {
		return homes[0]
	}
	return ""
}

// Homes returns the home region of p, followed by its fallbacks in order.
func (t *Table) Homes(p Partition) []string {
	all := t.RegionOrder(p)
	n := min(len(all), t.homes.eligible)
	return all[:n:n]
}

// RegionOrder returns all regions in preference order for p: the result of Homes, then those with a
// home weight of 0, which may still have a copy of p's objects.
func (t *Table) RegionOrder(p Partition) []string {
	if p >= Partitions {
		return nil
	}
	start := int(p) * t.homes.width
	return t.homes.order[start : start+t.homes.width : start+t.homes.width]
}

// newHomeTable orders the regions for each partition. names must be sorted.
func newHomeTable(spec Spec, names []string) homeTable {
	var eligible, ineligible []Index
	for i, name := range names {
		if spec.homeWeight(name) > 0 {
			eligible = append(eligible, Index(i))
		} else {
			ineligible = append(ineligible, Index(i))
		}
	}
	t := homeTable{eligible: len(eligible), width: len(names), order: make([]string, 0, Partitions*len(names))}
	first, weighted := contenders(eligible, func(i Index) int { return spec.homeWeight(names[i]) })
	last, _ := contenders(ineligible, func(Index) int { return 1 })
	for p := range Partition(Partitions) {
		hash := func(i Index) uint64 { return hashScore(domainRegion, p, names[i]) }
		rendezvous(first, weighted, hash)
		rendezvous(last, false, hash)
		for _, c := range slices.Concat(first, last) {
			t.order = append(t.order, names[c.index])
		}
	}
	return t
}
