package ring

import (
	"cmp"
	"slices"
)

// Gain records that a member becomes a replica of a partition.
type Gain struct {
	Region    string
	Partition Partition
	Member    string   // ID of the new replica
	From      []string // IDs of the members that may have the data, the most likely first
}

// Drop records that a member stops being a replica of a partition.
type Drop struct {
	Region    string
	Partition Partition
	Member    string
}

// Moves lists the replica changes between two tables, ordered by region, partition and rank.
type Moves struct {
	Gains []Gain
	Drops []Drop
}

// Plan returns the replica changes from prev to next. The tables may belong to different views, and
// nil is treated as an empty table.
//
// Gain.From lists the nodes that prev ranks for the partition in that region, except the new
// replica. It includes nodes ranked below the replicas, because they stand in for replicas that are
// down. The caller must check whether each node is up and still a member.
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
