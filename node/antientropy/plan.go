package antientropy

import (
	"math"
	"slices"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/ring"
)

// plan lists, for one view, which partitions this node compares or hands over, and with whom.
type plan struct {
	view     *ring.View
	region   string
	leaving  bool                        // this node is Leaving
	owned    []bool                      // by partition: this node is a replica in view.Next()
	unowned  []bool                      // by partition: local objects must be handed over to the heirs
	partners map[string][]ring.Partition // owned partitions to compare, by member ID
	heirs    map[string][]ring.Partition // unowned partitions to hand over, by member ID
}

func newPlan(view *ring.View, self, region string) *plan {
	p := &plan{
		view: view, region: region, owned: make([]bool, ring.Partitions), unowned: make([]bool, ring.Partitions),
		partners: map[string][]ring.Partition{}, heirs: map[string][]ring.Partition{},
	}
	me, in := view.Find(self)
	if !in {
		me = math.MaxUint16 // not in the view: use an index that matches no member
	}
	p.leaving = in && view.Member(me).State == ring.Leaving
	for part := range ring.Partition(ring.Partitions) {
		current, next := view.Current().Replicas(region, part), view.Next().Replicas(region, part)
		p.owned[part] = in && slices.Contains(next, me)
		p.unowned[part] = !p.owned[part] && (p.leaving || !in || !slices.Contains(current, me))
		switch {
		case p.owned[part]:
			addPartition(p.partners, view, part, me, current, next)
		case p.unowned[part]:
			addPartition(p.heirs, view, part, me, p.heirsOf(part))
		}
	}
	return p
}

// heirsOf returns the nodes that take over an unowned partition: normally its replicas in this
// region. If the whole region is leaving, it returns the replicas in the first other region that
// has the best fetch mode (shared, then local, then remote).
func (p *plan) heirsOf(part ring.Partition) []ring.Index {
	next := p.view.Next()
	if !p.leaving || next.Size(p.region) > 0 {
		return next.Replicas(p.region, part)
	}
	var best []ring.Index
	for _, region := range next.RegionOrder(part) {
		replicas := next.Replicas(region, part)
		if best == nil || next.Member(replicas[0]).Fetch().ForOthers() < next.Member(best[0]).Fetch().ForOthers() {
			best = replicas
		}
	}
	return best
}

// restartedHeirs returns the heirs that have another boot ID in a later view. p may be nil.
func (p *plan) restartedHeirs(later *ring.View) (ids []string) {
	if p == nil || p.view == later {
		return nil
	}
	for id := range p.heirs {
		before, _ := p.view.Find(id)
		if now, ok := later.Find(id); ok && later.Member(now).Boot != p.view.Member(before).Boot {
			ids = append(ids, id)
		}
	}
	return ids
}

func (p *plan) heirIDs(part ring.Partition) []string {
	return sliceutil.Map(p.heirsOf(part), func(i ring.Index) string { return p.view.Member(i).ID })
}

// addPartition adds p to byMember for each member in lists other than me, without duplicates.
func addPartition(byMember map[string][]ring.Partition, view *ring.View, p ring.Partition, me ring.Index, lists ...[]ring.Index) {
	for _, list := range lists {
		for _, i := range list {
			id := view.Member(i).ID
			if known := byMember[id]; i != me && (len(known) == 0 || known[len(known)-1] != p) {
				byMember[id] = append(known, p)
			}
		}
	}
}
