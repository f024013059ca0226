package clusterstate

import (
	"context"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// meet adds a member to the table of the node in cfg.
func meet(t *testing.T, cfg Config, role ring.Role, state ring.State) {
	t.Helper()
	view := cfg.Membership.Snapshot()
	other := view.GetMembers()[0]
	other.Id, other.Role, other.State = "n2", ringmodv1.Role(role), ringmodv1.MemberState(state)
	if err := cfg.Membership.Merge(view); err != nil || len(cfg.Membership.Members()) != 2 {
		t.Fatalf("merging %v: %v", other, err)
	}
}

func TestAnyOtherCurrentNodeMayHaveAPattern(t *testing.T) {
	t.Parallel()
	for state := ring.Joining; state <= ring.Forgotten; state++ {
		for _, role := range []ring.Role{ring.Node, ring.Gateway} {
			cfg := nodeConfig(t, ring.Active)
			meet(t, cfg, role, state)
			if got := Open(t.Context(), cfg).Learned(); got.Uninformed != (role == ring.Node && state < ring.Left) {
				t.Errorf("with a %v %v: got %+v", state, role, got)
			}
		}
	}
}

func TestFounderIsNotAloneUntilItsMissingSeedIsForgotten(t *testing.T) {
	t.Parallel()
	cfg := nodeConfig(t, ring.Joining)
	if err := cfg.Membership.SetState(t.Context(), ring.Active); err != nil {
		t.Fatal(err)
	}
	s := Open(t.Context(), cfg)
	if got := s.Learned(); !got.Uninformed || !got.Incomplete {
		t.Errorf("got %+v", got)
	}
	cfg.Membership.ForgetSeed(t.Context(), "127.0.0.1:2")
	if got := s.Learned(); got.Uninformed || got.Incomplete {
		t.Errorf("after forgetting the seed: got %+v", got)
	}
}

func TestFounderThatHasMetMostSeedsMayStillLackNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		network, seeds := membertest.New(1), []string{"127.0.0.1:1", "127.0.0.2:1", "127.0.0.3:1"}
		var m *member.Membership
		var running sync.WaitGroup
		ctx, cancel := context.WithCancel(t.Context())
		defer time.Sleep(time.Minute) // for memberlist's timers
		defer running.Wait()
		defer cancel()
		for i, id := range []string{"n2", "n1"} {
			transport, err := network.Listen(netip.MustParseAddrPort(seeds[i]))
			if err != nil {
				t.Fatal(err)
			}
			entry := ringtest.Node(id, "eu")
			entry.State = ring.Joining
			node, err := member.New(member.Config{Cluster: "ringmod", Spec: ring.DefaultSpec(), Transport: transport, Entry: entry, Seeds: seeds})
			if err != nil {
				t.Fatal(err)
			}
			running.Go(func() { _ = node.Run(ctx) })
			m = node
		}
		time.Sleep(20 * time.Second)
		s := Open(ctx, Config{Self: "n1", Membership: m})
		if s.isSettled() {
			t.Error("settled while joining")
		}
		if err := m.SetState(ctx, ring.Active); err != nil {
			t.Fatal(err)
		}
		if !s.isSettled() || !s.Learned().Incomplete {
			t.Errorf("got %+v, %v", s.Learned(), m.JoinError())
		}
	})
}

func TestRequestsWaitOnlyForRunningNodesThatWereNotSurveyed(t *testing.T) {
	t.Parallel()
	s := &State{cfg: Config{Self: "n1"}, surveyed: map[process]*response{{"n2", "first"}: {}}}
	for p, want := range map[process]bool{{"n1", "first"}: false, {"n2", "first"}: false, {"n2", "second"}: true, {"n3", "first"}: true} {
		entry := ring.Member{ID: p.id, Boot: p.boot, Role: ring.Node, State: ring.Active}
		if s.awaitsSurvey(member.Status{Entry: entry, Up: true}) != want || s.awaitsSurvey(member.Status{Entry: entry}) {
			t.Errorf("%v: want %v while it is up, and false otherwise", p, want)
		}
	}
}
