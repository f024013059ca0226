package health

import (
	"slices"

	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// Regions returns the status of each region in v, sorted by name.
func Regions(v *ring.View, up func(id string) bool) []*ringmodv1.RegionStatus {
	var all []*ringmodv1.RegionStatus
	for _, name := range RegionNames(v) {
		r := &ringmodv1.RegionStatus{Region: name, Nodes: uint32(v.Current().Size(name))}
		r.NodesUp = uint32(sliceutil.Count(v.Members(), func(m ring.Member) bool { return m.Region == name && m.State != ring.Joining && up(m.ID) }))
		belowReplicas, unavailable := v.Current().CountMissing(name, func(m ring.Member) bool { return up(m.ID) })
		r.PartitionsBelowReplicas, r.PartitionsUnavailable = uint32(belowReplicas), uint32(unavailable)
		all = append(all, r)
	}
	return all
}

// RegionNames returns the sorted names of the regions that have nodes in v.Current or v.Next.
func RegionNames(v *ring.View) []string {
	both := slices.Concat(v.Current().Regions(), v.Next().Regions())
	slices.Sort(both)
	return slices.Compact(both)
}
