package health

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	maxRegionWeight = ring.Partitions / 16 // the largest total weight of a region's nodes that package ring supports
	minRelief       = 0.75                 // new weights are suggested only if they cut an evicting node's share to at most this fraction of its current share
)

// weightAdvice returns the --weight values that move data away from the evicting nodes, such as
// "--weight 4 on n1, n2". It returns "" if weights would not help.
func (c *cluster) weightAdvice(evicting []*ringmodv1.MemberStatus) string {
	changes := make(map[int][]string) // node IDs by their new weight
	for _, region := range c.regions() {
		nodes := c.members(isNode, inRegion(region), not(inState(leaving)))
		if len(nodes) <= int(c.GetView().GetSpec().GetReplicas()) { // each node stores everything
			continue
		}
		current, wanted := make([]int, len(nodes)), weightsByDisk(nodes)
		for i, m := range nodes {
			current[i] = max(1, int(m.GetMember().GetWeight()))
		}
		helps := wanted != nil && slices.ContainsFunc(evicting, func(m *ringmodv1.MemberStatus) bool {
			i := slices.Index(nodes, m)
			return i >= 0 && share(wanted, i) <= minRelief*share(current, i)
		})
		for i, m := range nodes {
			if helps && wanted[i] != current[i] {
				changes[wanted[i]] = append(changes[wanted[i]], m.GetMember().GetId())
			}
		}
	}
	return textfmt.List(sliceutil.Map(slices.Sorted(maps.Keys(changes)), func(weight int) string {
		return fmt.Sprintf("--weight %d on %s", weight, strings.Join(changes[weight], ", "))
	}))
}

// weightsByDisk returns small weights that are roughly proportional to the disk limits, as far as
// the range of weights allows. It returns nil if a limit is unknown.
func weightsByDisk(nodes []*ringmodv1.MemberStatus) []int {
	limits := make([]float64, len(nodes))
	for i, m := range nodes {
		if limits[i] = float64(m.GetReport().GetDiskLimit()); limits[i] == 0 {
			return nil
		}
	}
	heaviest := max(1, min(ring.MaxWeight, maxRegionWeight/len(nodes)))
	unit := max(slices.Min(limits), slices.Max(limits)/float64(heaviest))
	return sliceutil.Map(limits, func(limit float64) int { return max(1, int(math.Round(limit/unit))) })
}

func share(weights []int, i int) float64 {
	sum := 0
	for _, w := range weights {
		sum += w
	}
	return float64(weights[i]) / float64(sum)
}
