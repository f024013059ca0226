package ring_test

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/ringmod/ringmod/ring"
)

// nodesWithReplicas returns one node for each number, configured with that many replicas.
func nodesWithReplicas(numbers ...int) []ring.Member {
	members := nodes(ring.DefaultSpec(), len(numbers), 3)
	for i, n := range numbers {
		members[i].Spec = replicas(n).Hash()
	}
	return members
}

func TestAgreePicksTheMostCommonReplicaCount(t *testing.T) {
	t.Parallel()
	incompatible := replicas(5)
	incompatible.VirtualNodes++
	change := func(members []ring.Member, do func(*ring.Member)) []ring.Member {
		for i := range members {
			if members[i].Spec == replicas(4).Hash() {
				do(&members[i])
			}
		}
		return members
	}
	for _, test := range []struct {
		name    string
		members []ring.Member
		want    int
	}{
		{"no nodes", nil, 1},
		{"one node", nodesWithReplicas(3), 3},
		{"majority", nodesWithReplicas(2, 2, 3), 2},
		{"most common of three counts", nodesWithReplicas(5, 1, 4, 1), 1},
		{"two-way tie picks the higher count", nodesWithReplicas(2, 3, 3, 2), 3},
		{"five-way tie picks the highest count", nodesWithReplicas(5, 4, 3, 2, 1), 5},
		{"gateways do not count", change(nodesWithReplicas(2, 4, 4), func(m *ring.Member) { m.Role = ring.Gateway }), 2},
		{"a node that has left does not count", change(nodesWithReplicas(2, 4, 4), func(m *ring.Member) { m.State = ring.Left }), 2},
		{"a forgotten node does not count", change(nodesWithReplicas(2, 4, 4), func(m *ring.Member) { m.State = ring.Forgotten }), 2},
		{"a joining node counts", change(nodesWithReplicas(2, 4, 4), func(m *ring.Member) { m.State = ring.Joining }), 4},
		{"a leaving node counts", change(nodesWithReplicas(2, 4, 4), func(m *ring.Member) { m.State = ring.Leaving }), 4},
		{"a node with an incompatible spec does not count", change(nodesWithReplicas(2, 4, 4), func(m *ring.Member) { m.Spec = incompatible.Hash() }), 2},
	} {
		if got := replicas(1).Agree(table(t, test.members...)).Replicas; got != test.want {
			t.Errorf("%s: got %d, want %d", test.name, got, test.want)
		}
	}
}

// Processes with the same table compute the same replica count and placement, regardless of their
// own configuration and of the order in which they received the entries.
func TestReplicaCountDependsOnlyOnTheMemberTable(t *testing.T) {
	t.Parallel()
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 2))
		numbers := make([]int, 1+random.IntN(8))
		for i := range numbers {
			numbers[i] = 1 + random.IntN(ring.MaxReplicas)
		}
		members := nodesWithReplicas(numbers...)
		want := replicas(1).Agree(table(t, members...)).Replicas
		if !slices.Contains(numbers, want) {
			t.Fatalf("%v: agreed on %d, which no node has", numbers, want)
		}
		random.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
		for own := 1; own <= ring.MaxReplicas; own++ {
			if got := replicas(own).Agree(table(t, members...)).Replicas; got != want {
				t.Fatalf("%v: a process configured with %d replicas agrees on %d, want %d", numbers, own, got, want)
			}
		}
		if seed > 5 { // the checks below build views, which is slow
			continue
		}
		one, other := view(t, replicas(1), members...), view(t, replicas(5), members...)
		if one.Digest() != other.Digest() || one.Spec().Replicas != want || len(one.Members()) != len(members) {
			t.Fatalf("%v: views of %d and %d nodes with %d replicas differ", numbers, len(one.Members()), len(other.Members()), one.Spec().Replicas)
		}
		checkRanks(t, one.Current(), "default", replicas(want))
	}
}

func TestRollingOutANewReplicaCountChangesTheAgreedCountOnlyOnce(t *testing.T) {
	t.Parallel()
	for from := 1; from <= ring.MaxReplicas; from++ {
		for to := 1; to <= ring.MaxReplicas; to++ {
			for n := 1; n <= 9; n++ {
				numbers := slices.Repeat([]int{from}, n)
				changes, last := 0, from
				for _, i := range rand.New(rand.NewPCG(uint64(n), 0)).Perm(n) {
					numbers[i] = to
					now := replicas(from).Agree(table(t, nodesWithReplicas(numbers...)...)).Replicas
					if now != last {
						changes, last = changes+1, now
					}
				}
				if last != to || changes > 1 {
					t.Errorf("%d nodes from %d to %d: got %d after %d changes", n, from, to, last, changes)
				}
			}
		}
	}
}

func TestRaisingTheReplicaCountKeepsExistingReplicas(t *testing.T) {
	t.Parallel()
	few, many := view(t, replicas(2), nodesWithReplicas(2, 2, 2, 2, 2, 2)...).Current(), view(t, replicas(2), nodesWithReplicas(3, 3, 3, 3, 3, 3)...).Current()
	for p := range ring.Partition(ring.Partitions) {
		if two, three := few.Replicas("default", p), many.Replicas("default", p); len(two) != 2 || len(three) != 3 || !slices.Equal(two, three[:2]) {
			t.Fatalf("partition %d: %v with 2 replicas, %v with 3", p, two, three)
		}
	}
}

func TestReplicaCountIsDecodedOnlyFromCompatibleSpecHashes(t *testing.T) {
	t.Parallel()
	incompatible := ring.DefaultSpec()
	incompatible.LoadPermille++
	for n := 1; n <= ring.MaxReplicas; n++ {
		if got, ok := ring.DefaultSpec().ReplicasOf(replicas(n).Hash()); got != n || !ok {
			t.Errorf("got %d, %t, want %d", got, ok, n)
		}
		if got, ok := incompatible.ReplicasOf(replicas(n).Hash()); ok {
			t.Errorf("got %d for an incompatible spec", got)
		}
	}
}
