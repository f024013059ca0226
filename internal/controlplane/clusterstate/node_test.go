package clusterstate

import (
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/ring"
)

// idleTransport is for a Membership that never runs.
type idleTransport struct{ member.Transport }

func (idleTransport) Addr() netip.AddrPort { return netip.MustParseAddrPort("127.0.0.1:1") }

// nodeConfig returns the Config of n1. As a Joining node, it has not reached its seed.
func nodeConfig(t *testing.T, state ring.State) Config {
	t.Helper()
	entry := ringtest.Node("n1", "eu")
	entry.State = state
	m, err := member.New(member.Config{Cluster: "ringmod", Spec: ring.DefaultSpec(), Transport: idleTransport{}, Entry: entry, Seeds: []string{"127.0.0.1:2"}})
	if err != nil {
		t.Fatal(err)
	}
	return Config{Cluster: "ringmod", Self: "n1", Tables: memTable{rows: map[string][]byte{}}, Membership: m}
}

// usedIndex is the index of a node that stores objects.
type usedIndex struct {
	memTable

	damage table.Damage
}

func (usedIndex) Stats() table.Stats           { return table.Stats{Objects: 1} }
func (i usedIndex) Damage(string) table.Damage { return i.damage }

func TestRestartedNodeVouchesOnlyForPatternsThatItHasKept(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		rows             map[string][]byte
		damage           table.Damage
		uninformed, lost bool
	}{
		"upgraded":          {},
		"never informed":    {rows: map[string][]byte{informedKey: []byte("false"), patternsKey: {}}, uninformed: true},
		"lost other rows":   {rows: map[string][]byte{informedKey: []byte("true"), patternsKey: {}}, damage: 1},
		"lost the patterns": {rows: map[string][]byte{informedKey: []byte("true")}, damage: 1, uninformed: true, lost: true},
		"lost the index":    {damage: 1, uninformed: true, lost: true},
	} {
		cfg := nodeConfig(t, ring.Joining)
		cfg.Tables = usedIndex{memTable{rows: tt.rows}, tt.damage}
		s := Open(t.Context(), cfg)
		if got := s.Learned(); got.Uninformed != tt.uninformed || s.HasLostPatterns() != tt.lost {
			t.Errorf("%s: got %+v, lost = %v", name, got, s.HasLostPatterns())
		}
	}
}

func TestNodeTakesAGatewaysPatternsOnlyWithoutABetterSource(t *testing.T) {
	t.Parallel()
	for state, want := range map[ring.State]member.LearnedPatterns{
		ring.Active:  {All: "first.example"},
		ring.Joining: {All: "first.example,second.example", Incomplete: true},
	} {
		s := Open(t.Context(), nodeConfig(t, state))
		s.LearnFromGateway("first.example")
		s.LearnFromGateway("second.example")
		if got := s.Learned(); got != want {
			t.Errorf("%v: got %+v, want %+v", state, got, want)
		}
	}
}

func TestSingleNodeHasNothingToLearn(t *testing.T) {
	t.Parallel()
	if got := Open(t.Context(), nodeConfig(t, ring.Active)).Learned(); got.Uninformed {
		t.Errorf("got %+v", got)
	}
}

func TestJoiningNodeLearnsOnlyFromAnInformedNodeAndDropsNoPattern(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := start(t, nodeConfig(t, ring.Joining))
		for _, settings := range []*message{nil, {Uninformed: true}} {
			n.setNode(2, ring.Active, settings)
			if !n.Learned().Uninformed {
				t.Errorf("informed by %v", settings)
			}
		}
		n.setNode(3, ring.Active, &message{LearnedPrivate: "corp.example.com"})
		if n.Learned().Uninformed {
			t.Error("not informed by an informed node")
		}
		n.setNode(2, ring.Active, &message{})
		n.wantPrivate("corp.example.com")
	})
}

func TestPatternFromABackupAppliesUntilANodeHasHadItInItsSettings(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg := nodeConfig(t, ring.Active)
		if err := Open(t.Context(), cfg).Restore("corp.example.com"); err != nil {
			t.Fatal(err)
		}
		n := start(t, cfg)
		n.setNode(2, ring.Active, &message{})
		n.wantPrivate("corp.example.com")
		n.setNode(2, ring.Active, &message{Private: "corp.example.com"})
		n.setNode(2, ring.Active, &message{})
		n.wantPrivate("")
	})
}

func TestNodeOfANewClusterIsInformedOnceAllOthersKnowTheirSeeds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, incomplete := range []bool{true, false} {
			others := start(t, Config{Cluster: "ringmod"})
			others.setNode(2, ring.Active, &message{Uninformed: true, Incomplete: incomplete})
			s := Open(t.Context(), nodeConfig(t, ring.Active))
			s.survey(t.Context(), others.Members(), others, nil)
			if got := s.informed.IsOpen(); got == incomplete {
				t.Errorf("incomplete = %v: informed = %v", incomplete, got)
			}
		}
	})
}

func TestHalfOfTheNodesKeepWaitingForTheOtherHalf(t *testing.T) {
	t.Parallel()
	s := &State{opened: time.Now().Add(-2 * minorityWait), missing: []string{"n2"}}
	members := []member.Status{{Entry: ringtest.Node("n1", "eu")}, {Entry: ring.Member{ID: "g1", Role: ring.Gateway, State: ring.Active}}}
	if got := s.missingNodes(members); len(got) != 1 {
		t.Errorf("got the missing nodes %v, want n2", got)
	}
}
