package health

import (
	"cmp"
	"slices"

	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Placements returns the placement of each region that prevails among the members' reports, sorted by region.
func Placements(r *ringmodv1.StatusResponse) (all []*ringmodv1.Placement) {
	for _, m := range r.GetMembers() {
		all = append(all, m.GetReport().GetPlacements()...)
	}
	slices.SortStableFunc(all, func(a, b *ringmodv1.Placement) int {
		return cmp.Or(cmp.Compare(a.GetRegion(), b.GetRegion()), cmp.Compare(a.GetOrigin(), b.GetOrigin()), cmp.Compare(b.GetGeneration(), a.GetGeneration()))
	})
	return slices.CompactFunc(all, func(a, b *ringmodv1.Placement) bool { return a.GetRegion() == b.GetRegion() })
}

// PlacedNodes returns the nodes of p's interim placement, and then p's own. A node may be in both.
func PlacedNodes(p *ringmodv1.Placement) []*ringmodv1.PlacedNode {
	return slices.Concat(p.GetInterim().GetNodes(), p.GetNodes())
}

// hasUnrecordedDisk returns a predicate for emptied nodes that have neither caught up nor caused a loss, as far as the placements say.
func (c *cluster) hasUnrecordedDisk() predicate {
	recorded := make(map[string]uint64)
	for _, p := range Placements(c.StatusResponse) {
		for _, n := range PlacedNodes(p) {
			if p.GetLostPartitions() == 0 {
				recorded[n.GetId()] = n.GetDiskId()
			}
		}
	}
	return func(m *ringmodv1.MemberStatus) bool {
		disk, known := recorded[m.GetMember().GetId()]
		return known && cmp.Or(m.GetReport().GetDiskId(), disk) != disk
	}
}

func copiesLost(c *cluster) (found []finding) {
	offline := len(c.members(func(m *ringmodv1.MemberStatus) bool { return m.GetReport().GetCannotRefetch() })) > 0
	damaged := sliceutil.Filter(Placements(c.StatusResponse), func(p *ringmodv1.Placement) bool { return p.GetLostPartitions() > 0 })
	copied := slices.ContainsFunc(c.GetRegions(), func(g *ringmodv1.RegionStatus) bool {
		return c.hasEverything(g) && !slices.ContainsFunc(damaged, func(p *ringmodv1.Placement) bool { return p.GetRegion() == g.GetRegion() })
	})
	for _, p := range damaged {
		lost := sliceutil.Unique(sliceutil.Map(sliceutil.Filter(PlacedNodes(p), (*ringmodv1.PlacedNode).GetLost), (*ringmodv1.PlacedNode).GetId))
		f := finding{who: c.group(lost...), region: p.GetRegion(), values: placeholders{
			"lost": formatCount(p.GetLostPartitions()), "all": formatCount(c.GetView().GetSpec().GetPartitions()), "region": p.GetRegion(),
		}}
		if copied {
			f.verdict, f.effect = ok, "A region with --copy all has their modules, except any that it had not copied yet."
		} else if !offline {
			f.verdict, f.effect = ok, "Their modules are fetched again. Versions that no source or other region has are gone."
		}
		found = append(found, f)
	}
	return found
}
