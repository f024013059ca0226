package member

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/ringmod/ringmod/ring"
)

func seedAddr(n int) netip.AddrPort { return netip.MustParseAddrPort(fmt.Sprintf("127.0.0.%d:1", n)) }

// idleNode returns a Joining node at seedAddr(1) that never runs. Its seeds are one address per result,
// from seedAddr(2) on, and its own address at the index own, unless that is negative.
func idleNode(t *testing.T, own int, results ...outcome) *Membership {
	t.Helper()
	self := entry("self", 1)
	self.State = ring.Joining
	cfg := Config{Cluster: "test", Spec: ring.DefaultSpec(), Entry: self, Transport: idleTransport{}}
	for i := range results {
		cfg.Seeds = append(cfg.Seeds, seedAddr(i+2).String())
	}
	if own >= 0 {
		cfg.Seeds = slices.Insert(cfg.Seeds, own, seedAddr(1).String())
	}
	m, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	for i, result := range results {
		m.rejoin.attempts[seedAddr(i+2)] = attempt{outcome: result}
	}
	m.rejoin.publish(m.rejoin.wanted(t.Context()))
	return m
}

type idleTransport struct{ Transport }

func (idleTransport) Addr() netip.AddrPort { return seedAddr(1) }

func TestFounderMustMeetMoreThanHalfOfItsSeeds(t *testing.T) {
	t.Parallel()
	for _, failure := range []outcome{untried, absent, unreachable, rejected} {
		for _, tt := range []struct {
			own, met, unmet int
			want            bool
		}{
			{0, 0, 1, false},
			{0, 1, 1, true},
			{0, 1, 2, false},
			{0, 2, 2, true},
			{-1, 1, 0, true},
			{-1, 1, 1, false},
			{-1, 2, 1, true},
		} {
			m := idleNode(t, tt.own, slices.Concat(slices.Repeat([]outcome{reached}, tt.met), slices.Repeat([]outcome{failure}, tt.unmet))...)
			if err := m.SetState(t.Context(), ring.Active); err != nil {
				t.Fatal(err)
			}
			if missing, got := m.checkSeeds(); got != tt.want || len(missing) != tt.unmet {
				t.Errorf("%+v, outcome %d: got %v with %v missing", tt, failure, got, missing)
			}
			if !tt.want && m.JoinError() == nil {
				t.Errorf("%+v, outcome %d: no join error", tt, failure)
			}
		}
	}
}

func TestSeedsAreCountedByMachine(t *testing.T) {
	t.Parallel()
	at := func(host string, machines ...int) seed {
		sd := seed{host: host, port: 1}
		for _, n := range machines {
			sd.addrs = append(sd.addrs, seedAddr(n))
		}
		return sd
	}
	sameHost := ring.Member{Addr: "127.0.0.3:2"}
	for name, tt := range map[string]struct {
		named []seed // only machine 2 has responded
		known Status
		want  bool
	}{
		"a met machine has two names":     {named: []seed{at("a", 2), at("b", 2), at("c", 3, 4)}},
		"an unmet machine has two names":  {named: []seed{at("a", 2, 3), at("b", 3)}, want: true},
		"a name does not resolve":         {named: []seed{{host: "a", err: errors.New("no such host")}}},
		"forgotten":                       {named: []seed{at("forgotten", 3)}, want: true},
		"forgotten is not met":            {named: []seed{at("forgotten", 3), at("b", 4)}},
		"known by gossip":                 {named: []seed{at("a", 3)}, known: Status{Gossip: seedAddr(3)}, want: true},
		"a down member on its host":       {named: []seed{at("a", 3)}, known: Status{Entry: sameHost}, want: true},
		"a running member on its host":    {named: []seed{at("a", 3)}, known: Status{Entry: sameHost, Up: true}},
		"a member that gossips elsewhere": {named: []seed{at("a", 3)}, known: Status{Entry: sameHost, Gossip: seedAddr(4)}},
	} {
		s := seedReport{self: true, named: tt.named, outcomes: map[netip.AddrPort]outcome{seedAddr(2): reached}}
		if _, got := s.tally([]Status{tt.known}, []string{"forgotten:1"}); got != tt.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestNewNodesMustOutnumberTheSeedsThatMayBelongToACluster(t *testing.T) {
	t.Parallel()
	for own, harmless := range map[int][]outcome{-1: nil, 0: {reached, absent, unreachable}, 1: {reached, absent}} {
		for result := range rejected + 1 {
			if err := idleNode(t, own, result).JoinError(); (err == nil) != slices.Contains(harmless, result) {
				t.Errorf("own index %d, outcome %d: got %v", own, result, err)
			}
		}
	}
	m := idleNode(t, 0, rejected)
	for state := ring.Joining; state <= ring.Forgotten; state++ {
		for _, role := range []ring.Role{ring.Node, ring.Gateway} {
			for _, up := range []bool{true, false} {
				members := []Status{{Entry: m.Entry(), Up: true}, {Entry: ring.Member{Role: role, State: state}, Up: up}}
				hasData, breaksTie := state == ring.Active || state == ring.Leaving, state == ring.Joining && up
				if got := m.admitted(m.rejoin.report.Load(), members); got != (role == ring.Node && (hasData || breaksTie)) {
					t.Errorf("with a %v %v, up = %v: got %v", state, role, up, got)
				}
			}
		}
	}
}

func TestDowntimeCountsOnlyWhileHalfOfTheRegionsNodesAreUp(t *testing.T) {
	t.Parallel()
	// overdue sweeps a table with one running node, some down ones and another member.
	overdue := func(down int, other ring.Member, up bool) bool {
		tab := newTestTable("self")
		err := tab.put(other)
		for i := range down {
			err = errors.Join(err, tab.put(entry(fmt.Sprint("down", i), 1)))
		}
		if err != nil {
			t.Fatal(err)
		}
		for id, r := range tab.records {
			r.Up = id == "self" || (id == other.ID && up)
		}
		return slices.Contains(tab.sweep(time.Minute, time.Minute), entry("down0", 1))
	}
	for state := ring.Joining; state <= ring.Forgotten; state++ {
		for _, role := range []ring.Role{ring.Node, ring.Gateway} {
			for _, region := range []string{"eu", "us"} {
				other := entry("other", 1)
				other.State, other.Role, other.Region = state, role, region
				votes := role == ring.Node && region == "eu" && state < ring.Left
				if overdue(2, other, true) != votes || overdue(1, other, false) == votes {
					t.Errorf("a %v %v in %s: want it to count = %v", state, role, region, votes)
				}
			}
		}
	}
}

func TestFollowerNeedsHalfOfTheNodesToShareThePlacementSettings(t *testing.T) {
	t.Parallel()
	for state := ring.Joining; state <= ring.Forgotten; state++ {
		for _, role := range []ring.Role{ring.Node, ring.Gateway} {
			var ws watchState
			var known ring.Members
			second, third := entry("b", 1), entry("c", 1)
			second.Spec++
			third.Spec, third.State, third.Role = second.Spec, state, role
			for m, table := range map[ring.Member]*ring.Members{entry("a", 1): &ws.members, second: &known, third: &known} {
				if _, err := table.Put(m); err != nil {
					t.Fatal(err)
				}
			}
			outvoted := role == ring.Node && state < ring.Left
			if err := ws.updateSpec(encodeSpec(ring.DefaultSpec()), &known); (err != nil) != outvoted {
				t.Errorf("with a %v %v: got %v", state, role, err)
			}
		}
	}
}
