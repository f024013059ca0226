package ring_test

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/ringmod/ringmod/ring"
)

// regionalNodes returns n active nodes, assigned round-robin to regions r0, r1 and so on.
func regionalNodes(spec ring.Spec, n, regions int) []ring.Member {
	members := nodes(spec, n, 3)
	for i := range members {
		members[i].Region = fmt.Sprint("r", i%regions)
	}
	return members
}

// viewAfter writes m to the table with a new epoch, and returns the view of a clone.
func viewAfter(t testing.TB, spec ring.Spec, members *ring.Members, m ring.Member) *ring.View {
	t.Helper()
	m.Epoch = members.NextEpoch()
	if _, err := members.Put(m); err != nil {
		t.Fatal(err)
	}
	v, err := ring.NewView(spec, members.Clone())
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func TestViewDoesNotDependOnEarlierViewsOfTheTable(t *testing.T) {
	t.Parallel()
	random, spec := rand.New(rand.NewPCG(1, 2)), replicas(2)
	all := regionalNodes(spec, 7, 3)
	members := table(t, all...)
	for step := range 42 {
		m := &all[random.IntN(len(all))]
		switch step % 7 {
		case 0:
			m.Zone = fmt.Sprint("z", step)
		case 1:
			m.Weight = 3 - m.Weight
		case 2:
			m.Region = fmt.Sprint("r", random.IntN(4))
		case 3:
			for i := range all {
				all[i].Spec, all[i].Epoch = replicas(1+step%2).Hash(), members.NextEpoch()
			}
			members.Merge(table(t, all...))
		default:
			m.State = ring.Joining + ring.State(random.IntN(4))
		}
		if got := viewAfter(t, spec, members, *m); !reflect.DeepEqual(got, view(t, spec, members.All()...)) {
			t.Fatalf("step %d: the view differs from that of a new table with the entries %+v", step, members.All())
		}
	}
}

func TestViewReusesThePlacementOfUnchangedRegions(t *testing.T) {
	t.Parallel()
	spec := replicas(2)
	all := regionalNodes(spec, 6, 2)
	members, last := table(t, all...), all[5]
	last.State = ring.Joining
	joining := viewAfter(t, spec, members, last)
	active := viewAfter(t, spec, members, all[5])
	for _, region := range []string{"r0", "r1"} {
		if &joining.Next().Ranks(region, 0)[0] != &active.Current().Ranks(region, 0)[0] {
			t.Errorf("region %s was placed again", region)
		}
	}
}

// BenchmarkJoin builds the three views that a member sees when a node joins and then restarts.
func BenchmarkJoin(b *testing.B) {
	for _, n := range []int{25, 250} {
		b.Run(fmt.Sprint("nodes=", n), func(b *testing.B) {
			spec := replicas(2)
			all := regionalNodes(spec, n, 5)
			members, m := table(b, all[1:]...), all[0]
			for b.Loop() {
				b.StopTimer()
				m.State = ring.Left
				viewAfter(b, spec, members, m)
				b.StartTimer()
				for _, m.State = range []ring.State{ring.Joining, ring.Active, ring.Active} {
					viewAfter(b, spec, members, m)
				}
			}
		})
	}
}
