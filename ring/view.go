package ring

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync/atomic"
)

const maxMembers = math.MaxUint16 // limited by the size of Index

// View is a snapshot of the placement, computed from a member table. It is immutable, so it can be
// published through an atomic pointer and read without a lock. A nil View has no members.
type View struct {
	spec    Spec
	members []Member
	current *Table
	next    *Table
	digest  uint64
	seq     uint64
}

// NewView computes the placement for table, using the number of replicas that the nodes agree on
// (see [Spec.Agree]). It takes 2 to 60 ms of CPU for each region with a total weight of up to 48,
// and is quadratic in that weight, so call it with a clone of the table, outside the request path.
// Regions whose placement is the same as in the last view of the table or a clone cost almost nothing.
//
// It returns an error if spec is invalid or the limits on members, regions or total weight are
// exceeded. The caller should then keep its current view.
func NewView(spec Spec, table *Members) (*View, error) {
	if err := spec.Validate(); err != nil {
		return nil, err
	}
	spec = spec.Agree(table)
	spec.HomeWeights = maps.Clone(spec.HomeWeights)
	v := &View{spec: spec, seq: table.Seq(), members: placeable(spec, table)}
	v.digest = digest(spec, v.members)
	if len(v.members) > maxMembers {
		return nil, fmt.Errorf("cannot place %d members, the limit is %d", len(v.members), maxMembers)
	}
	current := group(v.members, func(s State) bool { return s == Active || s == Leaving })
	next := group(v.members, func(s State) bool { return s == Active || s == Joining })
	built := cmp.Or(table.built, new(atomic.Pointer[View]))
	var bases []*Table
	if last := built.Load(); last != nil && slices.Equal(last.spec.append(nil), spec.append(nil)) {
		bases = []*Table{last.current, last.next}
	}
	var err error
	if v.current, err = newTable(spec, v.members, current, bases); err != nil {
		return nil, err
	}
	if v.next, err = newTable(spec, v.members, next, slices.Insert(bases, 0, v.current)); err != nil {
		return nil, err
	}
	built.Store(v)
	return v, nil
}

func placeable(spec Spec, table *Members) []Member {
	return slices.DeleteFunc(table.All(), func(m Member) bool { return !spec.Places(m) })
}

// group returns the indexes of the members whose state satisfies include, by region, in ID order.
func group(members []Member, include func(State) bool) map[string][]Index {
	regions := make(map[string][]Index)
	for i, m := range members {
		if include(m.State) {
			regions[m.Region] = append(regions[m.Region], Index(i))
		}
	}
	return regions
}

// newTable builds the placement for all regions, reusing what is unchanged in one of bases, which
// must have the same spec.
func newTable(spec Spec, members []Member, regions map[string][]Index, bases []*Table) (*Table, error) {
	if len(regions) > maxRegions {
		return nil, fmt.Errorf("cannot place %d regions, the limit is %d", len(regions), maxRegions)
	}
	t := &Table{
		members: members,
		names:   slices.Sorted(maps.Keys(regions)),
		regions: make(map[string]*regionTable, len(regions)),
	}
	for _, region := range t.names {
		r := reuseRegionTable(bases, region, members, regions[region])
		if r == nil {
			var err error
			if r, err = newRegionTable(spec, members, regions[region]); err != nil {
				return nil, fmt.Errorf("placing region %s: %w", region, err)
			}
		}
		t.regions[region] = r
	}
	if i := slices.IndexFunc(bases, func(base *Table) bool { return slices.Equal(base.names, t.names) }); i >= 0 {
		t.homes = bases[i].homes
	} else {
		t.homes = newHomeTable(spec, t.names)
	}
	return t, nil
}

// digest hashes the inputs of the placement: 0x21, the encoded spec, and for each member its ID,
// region and zone as length-prefixed strings, followed by its weight and state as one byte each.
func digest(spec Spec, members []Member) uint64 {
	b := spec.append([]byte{domainMembership})
	for _, m := range members {
		b = appendString(b, m.ID)
		b = appendString(b, m.Region)
		b = appendString(b, m.Zone)
		b = append(b, byte(m.Weight), byte(m.State))
	}
	return hasher{}.Sum64(b)
}

// Current returns the placement on the nodes that store data now: the Active and Leaving ones.
func (v *View) Current() *Table {
	if v == nil {
		return &Table{}
	}
	return v.current
}

// Next returns the placement on the Active and Joining nodes, which applies once all joins and
// drains finish. It equals Current if no node is joining or leaving.
func (v *View) Next() *Table {
	if v == nil {
		return &Table{}
	}
	return v.next
}

// Spec returns the view's spec, with Replicas set to the number that the nodes agree on. The
// HomeWeights map is shared and must not be modified.
func (v *View) Spec() Spec { return v.spec }

// Members returns the Joining, Active and Leaving nodes with a compatible spec, sorted by ID. An
// Index refers to this slice, which is shared and must not be modified.
func (v *View) Members() []Member {
	if v == nil {
		return nil
	}
	return v.members
}

// Member returns the member at index i. It panics if i is out of range.
func (v *View) Member(i Index) Member { return v.members[i] }

// Find returns the index of the member with this id.
func (v *View) Find(id string) (Index, bool) {
	i, ok := slices.BinarySearchFunc(v.Members(), id, func(m Member, id string) int {
		return strings.Compare(m.ID, id)
	})
	return Index(i), ok
}

// Digest identifies the placement: views with equal digests have equal tables. It is 0 for a nil
// View, and omits fields that placement ignores, such as addresses; Seq reveals changes to those.
func (v *View) Digest() uint64 {
	if v == nil {
		return 0
	}
	return v.digest
}

// Seq returns the value of Members.Seq when the view was built, or 0 for a nil View. If two
// processes have different digests, the one with the lower Seq fetches the other's member table; if
// the values are equal, both do.
func (v *View) Seq() uint64 {
	if v == nil {
		return 0
	}
	return v.seq
}
