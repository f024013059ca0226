package sim

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/internal/controlplane/gatewayconfig"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/testing/suite"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// runWaitingWorld runs a test on regions with the given numbers of nodes, and one gateway each that has --auth-file cluster.
func runWaitingWorld(t *testing.T, seed uint64, nodes []int, test func(*settingsWorld)) {
	t.Helper()
	runStatusWorld(t, seed, func(base *statusWorld) {
		w := &settingsWorld{statusWorld: base}
		for i := range 100 {
			w.valid = append(w.valid, fmt.Sprint("t", i))
		}
		w.options = func(_ *machine, o *config.Options) { o.Private, o.RequireTokens = modulePath(1), o.Gateway }
		w.addRegions(nodes...)
		w.heal()
		time.Sleep(detectionTime)
		test(w)
	})
}

// runProtectedWorld is like runWaitingWorld, but applies the tokens first.
func runProtectedWorld(t *testing.T, seed uint64, nodes []int, test func(*settingsWorld)) {
	t.Helper()
	runWaitingWorld(t, seed, nodes, func(w *settingsWorld) {
		w.settle()
		test(w)
	})
}

// send is like 'ringmod settings apply' with its default timeout.
func (w *settingsWorld) send(at *machine, req *ringmodv1.ApplySettingsRequest) (*ringmodv1.ApplySettingsResponse, error) {
	ctx, cancel := context.WithTimeout(w.t.Context(), time.Minute)
	defer cancel()
	return ringmodv1.NewSettingsServiceClient(w.conn(at)).ApplySettings(ctx, req)
}

func (w *statusWorld) forgetMember(at *machine, id string) error {
	_, err := w.admin(at).SetState(w.t.Context(), &ringmodv1.SetStateRequest{MemberId: id, State: ringmodv1.MemberState_MEMBER_STATE_FORGOTTEN})
	return err
}

func TestGatewayThatRequiresTokensServesNothingUntilTheyAreApplied(t *testing.T) {
	t.Parallel()
	runWaitingWorld(t, 1, []int{2}, func(w *settingsWorld) {
		n1, g1 := w.machines["n1"], w.machines["g1"]
		wantWaiting := func() {
			w.t.Helper()
			w.wantToken(g1, "", http.StatusServiceUnavailable)
			w.wantPrivate(g1, "", http.StatusServiceUnavailable)
			w.wantProbe(g1, "/-/available", http.StatusServiceUnavailable)
			w.wantReported("settings-missing")
		}
		wantWaiting()
		r, err := w.send(n1, &ringmodv1.ApplySettingsRequest{Rules: new("rules: []")})
		if err != nil || len(unconfirmedIn(r)) > 0 || len(r.GetWarnings()) != 1 || len(r.GetNotes()) != 1 {
			t.Errorf("with only rules: got %v, %v", r, err)
		}
		wantWaiting()
		w.settle()
		if _, err := w.send(n1, &ringmodv1.ApplySettingsRequest{Tokens: new("")}); status.Code(err) != codes.FailedPrecondition {
			t.Errorf("removing the tokens: got %v", err)
		}
		w.wantEnforced(g1)

		w.stopAndWait(g1)
		_, err = w.send(n1, &ringmodv1.ApplySettingsRequest{Tokens: new("")})
		w.must(err)
		w.restart(g1)
		time.Sleep(detectionTime)
		wantWaiting()
	})
}

func TestGatewaysThatDoNotRequireTheRulesAreNamedInANote(t *testing.T) {
	t.Parallel()
	runProtectedWorld(t, 1, []int{2}, func(w *settingsWorld) {
		n1 := w.machines["n1"]
		w.options = func(_ *machine, o *config.Options) { o.Private = modulePath(1) }
		w.run(w.addMember("r1", ring.Gateway))
		w.awaitOK()
		applied, err := w.send(n1, &ringmodv1.ApplySettingsRequest{Tokens: w.tokenFile()})
		if err != nil || len(applied.GetNotes()) > 0 { // g2 does not require the tokens, which exposes no private module
			t.Fatalf("without rules: got %v, %v", applied, err)
		}
		applied, err = w.send(n1, &ringmodv1.ApplySettingsRequest{Rules: new("rules: []")})
		w.must(err)
		r, err := w.checkedStatus(n1)
		w.must(err)
		notes := applied.GetNotes()
		if len(notes) != 1 || !strings.Contains(notes[0], "g2") || !strings.Contains(notes[0], "g1") || len(unconfirmedIn(applied))+len(applied.GetWarnings()) > 0 {
			t.Fatalf("got %v", applied)
		}
		if !isOK(r) || !slices.Contains(r.GetHealth().GetAdvice(), notes[0]) {
			t.Errorf("got %v", r.GetHealth())
		}
	})
}

func TestRevocationSucceedsOnceASilentGatewayHasStoppedServingPrivateModules(t *testing.T) {
	t.Parallel()
	runProtectedWorld(t, 1, []int{2, 2}, func(w *settingsWorld) {
		n1, g2 := w.machines["n1"], w.machines["g2"]
		w.wantToken(g2, w.valid[0], http.StatusOK)
		w.addCut(cut{from: []*machine{g2}, to: w.members(ring.Node), both: true, kind: membertest.All})
		start, name := time.Now(), w.revoke()
		w.wantPrivate(g2, name, http.StatusOK) // from memory
		r, err := w.send(n1, &ringmodv1.ApplySettingsRequest{Tokens: w.tokenFile()})
		took := time.Since(start)
		if err != nil || len(unconfirmedIn(r)) > 0 || !slices.Equal(r.GetSilentGateways(), []string{"g2"}) || took > gatewayconfig.Validity+5*time.Second {
			t.Fatalf("after %v: got %v, %v", took, r, err)
		}
		w.wantPrivate(g2, name, http.StatusServiceUnavailable)
		w.wantToken(g2, "kept", http.StatusOK)
		w.wantReported("gateway-down")

		w.crash(g2)
		g2.gone = true
		w.run(w.addMember("r2", ring.Gateway))
		w.awaitOK()
		w.revoke()
		w.settle()
	})
}

func TestRemovedNodeAndItsGatewayStayUnconfirmedUntilItReturnsOrIsForgotten(t *testing.T) {
	t.Parallel()
	runProtectedWorld(t, 1, []int{2, 2}, func(w *settingsWorld) {
		n1, n4, g2 := w.machines["n1"], w.machines["n4"], w.machines["g2"]
		w.isolate(n4, g2)
		time.Sleep(3 * removalTime)
		others := []*machine{n1, w.machines["n2"], w.machines["n3"]}
		for _, m := range others {
			w.crash(m)
		}
		for _, m := range others {
			w.restart(m)
		}
		time.Sleep(time.Minute)
		name := w.revoke()
		w.apply(n1, "g2 n4")
		w.wantPrivate(g2, name, http.StatusOK)
		w.reconnect()
		w.settle()

		w.crash(n4)
		time.Sleep(removalTime)
		if !suite.Short() {
			time.Sleep(25 * time.Hour) // its entry leaves the member table
		}
		w.apply(n1, "n4")
		w.must(w.forgetMember(w.machines["n2"], "n4"))
		w.apply(n1, "")

		n3 := w.machines["n3"]
		w.crash(n3)
		w.crash(g2)
		time.Sleep(time.Minute)
		w.revoke()
		w.apply(n1, "g2 n3")
		w.must(w.forgetMember(w.machines["n2"], "n3"))
		time.Sleep(5 * time.Second)
		w.apply(n1, "")
	})
}

func TestNodeThatOnlyAGatewayRemembersStaysUnconfirmed(t *testing.T) {
	t.Parallel()
	runProtectedWorld(t, 1, []int{2, 2}, func(w *settingsWorld) {
		n1, n4, g2 := w.machines["n1"], w.machines["n4"], w.machines["g2"]
		others := []*machine{n1, w.machines["n2"], w.machines["n3"]}
		w.addCut(cut{from: []*machine{n4, g2}, to: append(others, w.machines["g1"]), both: true, kind: membertest.All})
		configure := w.options
		w.options = func(m *machine, o *config.Options) {
			configure(m, o)
			o.Join = w.seeds(n4)[:1] // an unreachable seed would be unconfirmed anyway
		}
		for _, m := range others {
			w.crash(m)
			w.wipe(m)
		}
		for _, m := range others {
			w.restart(m)
		}
		time.Sleep(2 * time.Minute)
		name := w.revoke()
		w.apply(n1, "n4")
		w.wantPrivate(g2, name, http.StatusOK)
		w.reconnect()
		w.settle()
	})
}

func TestRevocationAfterTheLossOfAllDisksOutlastsTheConfirmationsOfUnknownGateways(t *testing.T) {
	t.Parallel()
	runProtectedWorld(t, 1, []int{2, 2}, func(w *settingsWorld) {
		g2, nodes := w.machines["g2"], w.members(ring.Node)
		name := w.revoke()
		w.wantPrivate(g2, name, http.StatusOK)
		w.addCut(cut{from: []*machine{g2}, to: nodes, both: true, kind: membertest.All})
		for _, m := range nodes {
			w.crash(m)
			w.wipe(m)
		}
		for _, m := range nodes {
			w.restart(m)
		}
		req := &ringmodv1.ApplySettingsRequest{Tokens: w.tokenFile(), Rules: new(""), DryRun: true}
		for start := time.Now(); time.Since(start) < time.Minute; time.Sleep(time.Second) {
			if r, _ := w.send(nodes[0], req); r.GetNumber() > 1 { // g1 has checked in
				break
			}
		}
		w.wantPrivate(g2, name, http.StatusOK)
		req.DryRun = false
		r, err := w.send(nodes[0], req)
		if err != nil || len(unconfirmedIn(r)) > 0 || len(r.GetWarnings()) != 1 {
			t.Fatalf("got %v, %v", r, err)
		}
		w.wantPrivate(g2, name, http.StatusServiceUnavailable)
	})
}

func TestRevocationAfterTheLossOfAllDisksOutlastsTheConfirmationsIfNoGatewayHasReturned(t *testing.T) {
	t.Parallel()
	for _, restores := range []bool{false, true} {
		runProtectedWorld(t, 1, []int{2}, func(w *settingsWorld) {
			g1, nodes := w.machines["g1"], w.members(ring.Node)
			time.Sleep(time.Minute)
			parts, name := w.backup(nodes[0]), w.revoke()
			w.wantPrivate(g1, name, http.StatusOK)
			w.addCut(cut{from: []*machine{g1}, to: nodes, both: true, kind: membertest.All})
			for _, m := range nodes {
				w.crash(m)
				w.wipe(m)
			}
			for _, m := range nodes {
				w.restart(m)
			}
			time.Sleep(5 * time.Second)
			if restores {
				w.restoreTwice(nodes[0], parts)
			}
			w.wantPrivate(g1, name, http.StatusOK)
			r, err := w.send(nodes[0], &ringmodv1.ApplySettingsRequest{Tokens: w.tokenFile(), Rules: new("")})
			if err != nil || len(unconfirmedIn(r)) > 0 {
				t.Fatalf("got %v, %v", r, err)
			}
			w.wantPrivate(g1, name, http.StatusServiceUnavailable)
		})
	}
}

func TestRevocationWarnsIfItsDeadlineIsTooShortToOutlastUnknownGateways(t *testing.T) {
	t.Parallel()
	for timeout, warnings := range map[time.Duration]int{15 * time.Second: 1, 45 * time.Second: 0} {
		runProtectedWorld(t, 1, []int{2}, func(w *settingsWorld) {
			nodes := w.members(ring.Node)
			w.addCut(cut{from: w.members(ring.Gateway), to: nodes, both: true, kind: membertest.All})
			for _, m := range nodes {
				w.crash(m)
				w.wipe(m)
			}
			for _, m := range nodes {
				w.restart(m)
			}
			time.Sleep(5 * time.Second)
			ctx, cancel := context.WithTimeout(w.t.Context(), timeout)
			defer cancel()
			r, err := ringmodv1.NewSettingsServiceClient(w.conn(nodes[0])).ApplySettings(ctx, &ringmodv1.ApplySettingsRequest{Tokens: w.tokenFile(), Rules: new("")})
			if err != nil || len(r.GetWarnings()) != warnings {
				t.Errorf("with a timeout of %v, got %v, %v", timeout, r, err)
			}
		})
	}
}

func TestRevocationDoesNotWaitForARestartedClusterThatHasItsSettings(t *testing.T) {
	t.Parallel()
	runProtectedWorld(t, 1, []int{2}, func(w *settingsWorld) {
		time.Sleep(time.Minute)
		for _, m := range w.everyone() {
			w.stopAndWait(m)
		}
		for _, m := range w.everyone() {
			w.restart(m)
		}
		time.Sleep(5 * time.Second)
		w.revoke()
		start := time.Now()
		w.apply(w.machines["n1"], "")
		if took := time.Since(start); took > 5*time.Second {
			t.Errorf("the command took %v", took)
		}
	})
}

func TestPrivateModulesAreServedWhileAGatewayReachesAnyOneNode(t *testing.T) {
	t.Parallel()
	runProtectedWorld(t, 1, []int{3, 3}, func(w *settingsWorld) {
		g1, nodes := w.machines["g1"], w.members(ring.Node)
		build := func(d time.Duration) {
			w.t.Helper()
			for end := time.Now().Add(d); time.Until(end) > 0; time.Sleep(time.Second) {
				w.wantPrivate(g1, "kept", http.StatusOK)
			}
		}
		for _, n := range nodes {
			c := cut{from: []*machine{g1}, to: sliceutil.Filter(nodes, func(m *machine) bool { return m != n }), both: true, kind: membertest.All}
			w.logEvent("g1 reaches only %s", n.id)
			w.addCut(c)
			build(3 * gatewayconfig.Validity)
			w.removeCut(c)
			build(time.Duration(w.rand.IntN(20)) * time.Second)
		}
		for _, n := range nodes {
			w.logEvent("restart %s", n.id)
			w.stop(n)
			build(10 * time.Second)
			w.restart(n)
			build(5 * time.Second)
		}
		w.logEvent("freeze g1")
		w.freeze(g1)
		time.Sleep(3 * gatewayconfig.Validity)
		w.thaw(g1)
		build(5 * time.Second)
	})
}

func TestConcurrentChangesOfTokensAndRulesAreMerged(t *testing.T) {
	t.Parallel()
	runProtectedWorld(t, 1, []int{2, 2}, func(w *settingsWorld) {
		n1, n3 := w.machines["n1"], w.machines["n3"]
		deny := func(mod int) *ringmodv1.ApplySettingsRequest {
			return &ringmodv1.ApplySettingsRequest{Rules: new("rules: [{modules: " + modulePath(mod) + ", deny: No.}]")}
		}
		wantBoth := func(mod int, added string) {
			w.t.Helper()
			w.wantEnforced(w.members(ring.Gateway)...)
			for _, g := range w.members(ring.Gateway) {
				w.wantStatusFor(g, added, file(mod, 0, ".zip"), http.StatusForbidden)
			}
		}
		w.conn(n1)
		w.conn(n3)
		for round := range 10 {
			w.revoke()
			var commands sync.WaitGroup
			mod, added := 2+round%2, fmt.Sprint("added", round)
			for at, req := range map[*machine]*ringmodv1.ApplySettingsRequest{n1: {Tokens: w.tokenFile(added)}, n3: deny(mod)} {
				commands.Go(func() {
					if at == n3 {
						time.Sleep(time.Duration(round) * 10 * time.Millisecond)
					}
					if r, err := w.send(at, req); err != nil || len(unconfirmedIn(r)) > 0 {
						t.Errorf("round %d at %s: got %v, %v", round, at.id, r, err)
					}
				})
			}
			commands.Wait()
			wantBoth(mod, added)
		}

		w.isolate(append(w.nodes("r1"), w.machines["g1"])...)
		w.revoke()
		_, err := w.send(n1, &ringmodv1.ApplySettingsRequest{Tokens: w.tokenFile("last")})
		w.must(err)
		_, err = w.send(n3, deny(2))
		w.must(err)
		w.reconnect()
		wantBoth(2, "last")
		w.awaitOK()
		for _, m := range w.everyone() {
			w.crash(m)
		}
		w.repair()
		wantBoth(2, "last")

		parts := w.backup(n1)
		for _, m := range w.everyone() {
			w.crash(m)
			w.wipe(m)
		}
		w.heal()
		time.Sleep(time.Minute)
		w.restoreTwice(n1, parts)
		time.Sleep(detectionTime)
		wantBoth(2, "last")
	})
}
