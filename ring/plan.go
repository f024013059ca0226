package ring

import (
	"cmp"
	"slices"
)

// Gain is a partition that a member did not hold as a replica and now should.
type Gain struct {
	Region    string
	Partition Partition
	Member    string   // id of the one that gets it
	From      []string // ids of those that may have it, the most likely first
}

// Drop is a partition that a member held as a replica and now need not.
type Drop struct {
	Region    string
	Partition Partition
	Member    string
}

// Moves is what changes hands between two tables, ordered by region, partition
// and rank.
type Moves struct {
	Gains []Gain
	Drops []Drop
}

// Plan compares two tables, which may be of different views; nil is a table
// without members. The givers of a gain are the previous ranks of the partition
// in that region, spare ones included as they stood in for replicas that were
// down, but for the one that gains it. Whether they are up, or still members, is
// for the caller to see.
func Plan(prev, next *Table) (moves Moves) {
	prev = cmp.Or(prev, &Table{})
	next = cmp.Or(next, &Table{})
	regions := slices.Concat(prev.names, next.names)
	slices.Sort(regions)
	for _, region := range slices.Compact(regions) {
		for p := range Partition(Partitions) {
			before, after := prev.ids(prev.Replicas(region, p)), next.ids(next.Replicas(region, p))
			for _, id := range after {
				if !slices.Contains(before, id) {
					from := slices.DeleteFunc(prev.ids(prev.Ranks(region, p)), func(source string) bool { return source == id })
					moves.Gains = append(moves.Gains, Gain{region, p, id, from})
				}
			}
			for _, id := range before {
				if !slices.Contains(after, id) {
					moves.Drops = append(moves.Drops, Drop{region, p, id})
				}
			}
		}
	}
	return moves
}

func (t *Table) ids(ranks []Index) (ids []string) {
	for _, i := range ranks {
		ids = append(ids, t.members[i].ID)
	}
	return ids
}
