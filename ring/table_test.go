package ring_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/ring"
)

// testClusters returns the member sets on which the property tests run, by name.
func testClusters(spec ring.Spec) map[string][]ring.Member {
	weighted := nodes(spec, 9, 3)
	for i := range weighted {
		weighted[i].Weight = 1 + i%4
	}
	mixed := nodes(spec, 7, 2)
	for i := range mixed {
		mixed[i].State = []ring.State{ring.Active, ring.Joining, ring.Active, ring.Leaving}[i%4]
		mixed[i].Region = []string{"eu", "us"}[i%2]
	}
	return map[string][]ring.Member{
		"one":      nodes(spec, 1, 1),
		"two":      nodes(spec, 2, 1),
		"three":    nodes(spec, 3, 3),
		"six":      nodes(spec, 6, 2),
		"weighted": weighted,
		"mixed":    mixed,
		"twenty":   nodes(spec, 20, 4),
	}
}

func TestPlacementDoesNotDependOnMemberInsertionOrder(t *testing.T) {
	t.Parallel()
	spec := ring.DefaultSpec()
	for name, members := range testClusters(spec) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			want := view(t, spec, members...)
			random := rand.New(rand.NewPCG(1, 2))
			for range 3 {
				random.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
				got := view(t, spec, members...)
				if got.Digest() != want.Digest() {
					t.Errorf("digest: got %x, want %x", got.Digest(), want.Digest())
				}
				checkSameTable(t, got.Current(), want.Current())
				checkSameTable(t, got.Next(), want.Next())
			}
		})
	}
}

func checkSameTable(t *testing.T, got, want *ring.Table) {
	t.Helper()
	if !slices.Equal(got.Regions(), want.Regions()) {
		t.Fatalf("regions: got %v, want %v", got.Regions(), want.Regions())
	}
	for _, region := range want.Regions() {
		got, want := describe(got, region, ring.Partitions), describe(want, region, ring.Partitions)
		if got != want {
			t.Errorf("region %s: got\n%.400s\nwant\n%.400s", region, got, want)
		}
	}
	for p := range ring.Partition(ring.Partitions) {
		if got, want := got.RegionOrder(p), want.RegionOrder(p); !slices.Equal(got, want) {
			t.Fatalf("regions of %d: got %v, want %v", p, got, want)
		}
	}
}

// For every partition, the ranked members must be distinct and belong to the region. There must be
// as many as the spec and the region's size allow. No zone may repeat until all zones are used.
func TestRankedMembersAreDistinctAndSpreadAcrossZones(t *testing.T) {
	t.Parallel()
	for n := 1; n <= ring.MaxReplicas; n += 2 {
		spec := replicas(n)
		for name, members := range testClusters(spec) {
			t.Run(fmt.Sprintf("%s,replicas=%d", name, n), func(t *testing.T) {
				t.Parallel()
				v := view(t, spec, members...)
				for _, table := range []*ring.Table{v.Current(), v.Next()} {
					for _, region := range table.Regions() {
						checkRanks(t, table, region, spec)
					}
				}
			})
		}
	}
}

func checkRanks(t *testing.T, table *ring.Table, region string, spec ring.Spec) {
	t.Helper()
	zones := make(map[string]bool)
	all := make(map[ring.Index]bool)
	for p := range ring.Partition(ring.Partitions) {
		for _, i := range table.Ranks(region, p) {
			all[i] = true
			zones[table.Member(i).Zone] = true
		}
	}
	if got, want := table.ReplicaCount(region), min(spec.Replicas, len(all)); got != want {
		t.Errorf("replica count: got %d, want %d", got, want)
	}
	for p := range ring.Partition(ring.Partitions) {
		ranks := table.Ranks(region, p)
		if got, want := len(ranks), min(spec.Replicas+3, len(all)); got != want {
			t.Fatalf("partition %d: got %d ranks, want %d", p, got, want)
		}
		if got, want := table.Replicas(region, p), ranks[:table.ReplicaCount(region)]; !slices.Equal(got, want) {
			t.Fatalf("partition %d: got replicas %v, want %v", p, got, want)
		}
		members, used := make(map[ring.Index]bool), make(map[string]bool)
		for k, i := range ranks {
			m := table.Member(i)
			if m.Region != region || members[i] {
				t.Fatalf("partition %d: rank %d is %s of %s, a second time: %t", p, k, m.ID, m.Region, members[i])
			}
			if used[m.Zone] && len(used) < len(zones) {
				t.Fatalf("partition %d: rank %d is in zone %s again, with %d of %d zones used", p, k, m.Zone, len(used), len(zones))
			}
			members[i], used[m.Zone] = true, true
		}
	}
}

func TestNoNodeRanksFirstMoreOftenThanTheLoadBoundAllows(t *testing.T) {
	t.Parallel()
	spec := ring.DefaultSpec()
	for name, members := range testClusters(spec) {
		table := view(t, spec, members...).Current()
		for _, region := range table.Regions() {
			units := 0
			for _, m := range members {
				if m.Region == region && m.State != ring.Joining {
					units += m.Weight
				}
			}
			for id, got := range counts(table, region, 1) {
				weight := members[slices.IndexFunc(members, func(m ring.Member) bool { return m.ID == id })].Weight
				limit := float64(weight) * (float64(ring.Partitions)/float64(units)*1.15 + 1)
				if float64(got) > limit {
					t.Errorf("%s: %s owns %d partitions, more than %.0f", name, id, got, limit)
				}
			}
		}
	}
}

func TestNodesReceivePartitionsRoughlyInProportionToTheirWeight(t *testing.T) {
	t.Parallel()
	spec := ring.DefaultSpec()
	weights := map[string]int{"a": 1, "b": 1, "c": 2, "d": 4, "e": 4, "f": 4}
	var members []ring.Member
	for id, w := range weights {
		members = append(members, node(spec, id, "", w))
	}
	table := view(t, spec, members...).Current()
	owned, copies := counts(table, "default", 1), counts(table, "default", 2)
	for id, w := range weights {
		share := float64(owned[id]) / ring.Partitions * 16 / float64(w)
		if share < 0.8 || share > 1.16 {
			t.Errorf("%s owns %.2f times its weighted share", id, share)
		}
		// A node cannot hold both copies of a partition, so nodes with a high weight get a little
		// less than their share of copies.
		share = float64(copies[id]) / ring.Partitions / 2 * 16 / float64(w)
		if share < 0.8 || share > 1.25 {
			t.Errorf("%s stores %.2f times its weighted share of copies", id, share)
		}
	}
}

func TestAlmostAllDataMovedByAJoinGoesToTheNewNode(t *testing.T) {
	t.Parallel()
	for _, n := range []int{1, 2, 5, 12} {
		spec := ring.DefaultSpec()
		before := nodes(spec, n, 1)
		newcomer := node(spec, "new", "z0", 1)
		newcomer.State = ring.Joining
		v := view(t, spec, append(before, newcomer)...)
		toNewcomer, toOthers := 0, 0
		for _, gain := range ring.Plan(v.Current(), v.Next()).Gains {
			if gain.Member == "new" {
				toNewcomer++
			} else {
				toOthers++
			}
		}
		copies := min(n+1, spec.Replicas) * ring.Partitions
		if share := float64(toNewcomer) * float64(n+1) / float64(copies); share < 0.8 || share > 1.15 {
			t.Errorf("%d nodes: newcomer gets %.2f of its share", n, share)
		}
		// Because the number of partitions per node is bounded, a join also moves about 0.1% of the
		// copies between existing nodes.
		if moved := float64(toOthers) / float64(copies); moved > 0.005 {
			t.Errorf("%d nodes: %.3f of the copies move between old members", n, moved)
		}
	}
}

func TestJoinMovesDataOnlyWithinItsRegion(t *testing.T) {
	t.Parallel()
	spec := ring.DefaultSpec()
	members := nodes(spec, 8, 2)
	for i := range members {
		members[i].Region = []string{"eu", "us"}[i/4]
	}
	newcomer := node(spec, "new", "z0", 1)
	newcomer.State, newcomer.Region = ring.Joining, "us"
	v := view(t, spec, append(members, newcomer)...)
	for _, gain := range ring.Plan(v.Current(), v.Next()).Gains {
		if gain.Region != "us" {
			t.Fatalf("got %v, want moves in us only", gain)
		}
	}
	for p := range ring.Partition(ring.Partitions) {
		if got, want := v.Next().Home(p), v.Current().Home(p); got != want {
			t.Fatalf("home of %d: got %s, want %s", p, got, want)
		}
	}
}

func TestRegionWithOnlyAJoiningNodeIsNotYetInTheCurrentPlacement(t *testing.T) {
	t.Parallel()
	spec := ring.DefaultSpec()
	first := node(spec, "first", "", 1)
	first.State, first.Region = ring.Joining, "us"
	v := view(t, spec, append(nodes(spec, 3, 1), first)...)
	for p := range ring.Partition(ring.Partitions) {
		if got, want := v.Current().RegionOrder(p), []string{"default"}; !slices.Equal(got, want) {
			t.Fatalf("partition %d: got current regions %v, want %v", p, got, want)
		}
		if got, want := slices.Sorted(slices.Values(v.Next().RegionOrder(p))), []string{"default", "us"}; !slices.Equal(got, want) {
			t.Fatalf("partition %d: got next regions %v, want %v", p, got, want)
		}
	}
}

func TestPlacementIgnoresGatewaysAndDepartedOrIncompatibleNodes(t *testing.T) {
	t.Parallel()
	spec := ring.DefaultSpec()
	members := nodes(spec, 5, 2)
	want := view(t, spec, members...)
	for name, edit := range map[string]func(*ring.Member){
		"gateway":    func(m *ring.Member) { m.Role, m.Addr = ring.Gateway, "" },
		"other spec": func(m *ring.Member) { m.Spec++ },
		"left":       func(m *ring.Member) { m.State = ring.Left },
		"forgotten":  func(m *ring.Member) { m.State = ring.Forgotten },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			other := node(spec, "node-002a", "z9", 16)
			other.Epoch = 7
			edit(&other)
			got := view(t, spec, append(slices.Clone(members), other)...)
			if got.Digest() != want.Digest() || len(got.Members()) != len(members) {
				t.Errorf("got digest %x and %d members, want %x and %d", got.Digest(), len(got.Members()), want.Digest(), len(members))
			}
			if got.Seq() != 7 {
				t.Errorf("got seq %d, want 7", got.Seq())
			}
			checkSameTable(t, got.Current(), want.Current())
		})
	}
}

func TestViewDigestDependsOnlyOnFieldsThatAffectPlacement(t *testing.T) {
	t.Parallel()
	spec := ring.DefaultSpec()
	members := nodes(spec, 3, 3)
	seen := map[uint64]string{view(t, spec, members...).Digest(): "unchanged"}
	for name, edit := range map[string]func(*ring.Member){
		"id":     func(m *ring.Member) { m.ID = "node-999" },
		"region": func(m *ring.Member) { m.Region = "eu" },
		"zone":   func(m *ring.Member) { m.Zone = "z9" },
		"weight": func(m *ring.Member) { m.Weight = 2 },
		"state":  func(m *ring.Member) { m.State = ring.Leaving },
		"left":   func(m *ring.Member) { m.State = ring.Left },
		"spec":   func(m *ring.Member) { m.Spec++ },
	} {
		edited := slices.Clone(members)
		edit(&edited[1])
		digest := view(t, spec, edited...).Digest()
		// An incompatible spec and the state Left both remove the member from the placement, so
		// they yield the same digest.
		if other, ok := seen[digest]; ok && !(name == "left" && other == "spec" || name == "spec" && other == "left") {
			t.Errorf("a changed %s has the digest of %s", name, other)
		}
		seen[digest] = name
	}
	edited := slices.Clone(members)
	edited[1].Addr, edited[1].Boot, edited[1].Epoch, edited[1].ReadOnly, edited[1].Features = "198.51.100.1:1", "b2", 9, true, 1
	if got := seen[view(t, spec, edited...).Digest()]; got != "unchanged" {
		t.Errorf("address, boot id, epoch and flags change the digest")
	}
}

func TestUnknownPartitionsAndRegionsHaveNoRanks(t *testing.T) {
	t.Parallel()
	table := view(t, ring.DefaultSpec(), nodes(ring.DefaultSpec(), 3, 1)...).Current()
	for _, p := range []ring.Partition{ring.Partitions, 1<<16 - 1} {
		if table.Ranks("default", p) != nil || table.Replicas("default", p) != nil {
			t.Errorf("partition %d has ranks", p)
		}
		if table.Home(p) != "" || table.Homes(p) != nil || table.RegionOrder(p) != nil {
			t.Errorf("partition %d has a home", p)
		}
	}
	if table.Ranks("nowhere", 0) != nil || table.Replicas("nowhere", 0) != nil || table.ReplicaCount("nowhere") != 0 || table.Size("nowhere") != 0 {
		t.Errorf("a region without members has ranks")
	}
	empty := view(t, ring.DefaultSpec())
	if empty.Current().Home(0) != "" || len(empty.Current().Homes(0)) != 0 || empty.Current().Ranks("default", 0) != nil {
		t.Errorf("an empty view has ranks")
	}
	if _, err := ring.NewView(ring.Spec{}, new(ring.Members)); err == nil {
		t.Errorf("a zero spec builds a view")
	}
}

func TestFindReturnsTheIndexOfEachMember(t *testing.T) {
	t.Parallel()
	v := view(t, ring.DefaultSpec(), nodes(ring.DefaultSpec(), 12, 1)...)
	for want, m := range v.Members() {
		got, ok := v.Find(m.ID)
		if !ok || int(got) != want || v.Member(got).ID != m.ID {
			t.Errorf("%s: got %d, %t, want %d", m.ID, got, ok, want)
		}
	}
	if _, ok := v.Find("node-0"); ok {
		t.Errorf("found a member that is not there")
	}
}

func TestPlacementLookupsDoNotAllocate(t *testing.T) { //nolint:paralleltest // AllocsPerRun also counts allocations of parallel tests
	spec := ring.DefaultSpec()
	v := view(t, spec, nodes(spec, 12, 3)...)
	zip, err := target.Parse("github.com/!azure/azure-sdk-for-go/@v/v68.0.0+incompatible.zip")
	if err != nil {
		t.Fatal(err)
	}
	var sink int
	allocs := testing.AllocsPerRun(100, func() {
		p := ring.OfVersion("github.com/!azure/azure-sdk-for-go", "v68.0.0+incompatible")
		sink += len(v.Current().Ranks("default", p)) + len(v.Next().Replicas("default", p))
		sink += len(v.Current().Home(ring.OfModule("golang.org/x/mod"))) + len(v.Current().Homes(p))
		sink += len(v.Current().Ranks("default", ring.OfSumdb("sum.golang.org", "tile/8/0/x001/234")))
		sink += len(v.Member(v.Current().Ranks("default", p)[0]).ID)
		i, _ := v.Find("node-007")
		sink += int(i) + int(ring.OfTarget(zip))
	})
	if allocs != 0 {
		t.Errorf("got %.1f allocations, want 0", allocs)
	}
}

func BenchmarkLookup(b *testing.B) {
	spec := ring.DefaultSpec()
	v := view(b, spec, nodes(spec, 48, 3)...)
	b.ReportAllocs()
	for b.Loop() {
		p := ring.OfVersion("github.com/!azure/azure-sdk-for-go", "v68.0.0+incompatible")
		if len(v.Current().Ranks("default", p)) == 0 {
			b.Fatal("no ranks")
		}
	}
}

func BenchmarkNewView(b *testing.B) {
	for _, n := range []int{3, 12, 48} {
		for _, weights := range []int{1, 4} {
			b.Run(fmt.Sprintf("nodes=%d,weights=%d", n, weights), func(b *testing.B) {
				spec := replicas(3)
				members := nodes(spec, n, 3)
				for i := range members {
					members[i].Weight = 1 + i%weights
				}
				t := table(b, members...)
				b.ReportAllocs()
				for b.Loop() {
					if _, err := ring.NewView(spec, t); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}

func TestCountMissingCountsDegradedAndLostPartitions(t *testing.T) {
	t.Parallel()
	spec := replicas(2)
	members := nodes(spec, 4, 2)
	elsewhere := node(spec, "us", "", 1)
	elsewhere.Region = "us"
	v := view(t, spec, append(members, elsewhere)...)
	all := counts(v.Current(), "default", 2)
	both := 0
	for p := range ring.Partition(ring.Partitions) {
		if !slices.ContainsFunc(v.Current().Replicas("default", p), func(i ring.Index) bool {
			id := v.Member(i).ID
			return id != members[0].ID && id != members[1].ID
		}) {
			both++
		}
	}
	tests := []struct {
		name, region   string
		down           []string
		degraded, lost int
	}{
		{"all up", "default", nil, 0, 0},
		{"one down", "default", []string{members[0].ID}, all[members[0].ID], 0},
		{"two down", "default", []string{members[0].ID, members[1].ID}, all[members[0].ID] + all[members[1].ID] - both, both},
		{"all down", "default", []string{members[0].ID, members[1].ID, members[2].ID, members[3].ID}, ring.Partitions, ring.Partitions},
		{"down in another region", "default", []string{"us"}, 0, 0},
		{"only node of the region down", "us", []string{"us"}, ring.Partitions, ring.Partitions},
		{"no such region", "eu", nil, 0, 0},
	}
	for _, test := range tests {
		degraded, lost := v.Current().CountMissing(test.region, func(m ring.Member) bool { return !slices.Contains(test.down, m.ID) })
		if degraded != test.degraded || lost != test.lost {
			t.Errorf("%s: got %d degraded and %d lost, want %d and %d", test.name, degraded, lost, test.degraded, test.lost)
		}
	}
}
