package sim

import (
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
	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// settingsWorld has shared settings, whose token file has the token "kept" and those in valid. Module 1 is private.
type settingsWorld struct {
	*statusWorld

	valid, revoked []string
}

func secretOf(name string) string { return name + "-0123456789abcdef" }

// runSettingsWorld runs a test on two regions with two nodes and a gateway each, and the edge g3.
func runSettingsWorld(t *testing.T, seed uint64, test func(*settingsWorld)) {
	t.Helper()
	runStatusWorld(t, seed, func(base *statusWorld) {
		w := &settingsWorld{statusWorld: base, valid: strings.Fields("a b c d e f g h i j")}
		w.options = func(m *machine, o *config.Options) {
			o.Private = modulePath(1)
			if m.id == "g3" {
				o.DiskCache = "64MiB"
			}
		}
		w.addRegions(2, 2)
		w.addMember("r2", ring.Gateway)
		w.repair()
		w.wantResponse(w.machines["g3"], 0, http.StatusOK)
		w.settle()
		test(w)
	})
}

// revoke removes a token from the file, and returns it.
func (w *settingsWorld) revoke() string {
	name := w.valid[0]
	w.valid, w.revoked = w.valid[1:], append(w.revoked, name)
	return name
}

// tokenFile returns the file with some more tokens.
func (w *settingsWorld) tokenFile(more ...string) *string {
	var file string
	for _, name := range slices.Concat([]string{"kept"}, more, w.valid) {
		file += name + " " + secretOf(name) + " *\n"
	}
	return &file
}

func unconfirmedIn(r *ringmodv1.ApplySettingsResponse) (ids []string) {
	for _, m := range r.GetMembers() {
		if m.GetResult() != ringmodv1.SettingsResult_SETTINGS_RESULT_CONFIRMED {
			ids = append(ids, m.GetId())
		}
	}
	return ids
}

// prepare returns a function that applies the file, plus some more tokens, and returns the members that did not confirm.
func (w *settingsWorld) prepare(at *machine, more ...string) func() []string {
	file := w.tokenFile(more...)
	client := ringmodv1.NewSettingsServiceClient(w.conn(at))
	return func() []string {
		r, err := client.ApplySettings(w.t.Context(), &ringmodv1.ApplySettingsRequest{Tokens: file, Rules: new("")})
		if err != nil {
			w.t.Error(err)
		}
		return unconfirmedIn(r)
	}
}

func (w *settingsWorld) apply(at *machine, unconfirmed string, more ...string) {
	w.t.Helper()
	if got := strings.Join(w.prepare(at, more...)(), " "); got != unconfirmed {
		w.t.Fatalf("at %s: unconfirmed are %q, want %q", at.id, got, unconfirmed)
	}
}

// statusFor requests a file with the token of the given name, or without one if that is empty.
func (w *settingsWorld) statusFor(g *machine, name string, t target.Target) (status int, detail string) {
	client, token := w.clients.client(g), ""
	if name != "" {
		token = secretOf(name)
	}
	status, _, detail = w.requestAs(token, g.host, client, http.MethodGet, t.String(), nil)
	return status, detail
}

func (w *settingsWorld) wantStatusFor(g *machine, name string, t target.Target, want int) {
	w.t.Helper()
	if got, detail := w.statusFor(g, name, t); got != want {
		w.t.Fatalf("%s returned %d for %s with token %q (%s), want %d", g.id, got, t, name, detail, want)
	}
}

func (w *settingsWorld) wantToken(g *machine, name string, want int) {
	w.t.Helper()
	w.wantStatusFor(g, name, file(0, 0, ".mod"), want)
}

func (w *settingsWorld) wantPrivate(g *machine, name string, want int) {
	w.t.Helper()
	w.wantStatusFor(g, name, file(1, 0, ".mod"), want)
}

func (w *settingsWorld) wantEnforced(gateways ...*machine) {
	w.t.Helper()
	for _, g := range gateways {
		for _, name := range append([]string{"unknown"}, w.revoked...) {
			w.wantToken(g, name, http.StatusUnauthorized)
		}
		w.wantToken(g, "kept", http.StatusOK)
	}
}

func (w *settingsWorld) wantReported(code string) {
	w.t.Helper()
	r, err := w.checkedStatus(w.anyOf(w.members(ring.Node)))
	if !slices.ContainsFunc(r.GetHealth().GetReasons(), func(r *ringmodv1.HealthReason) bool { return r.GetCode() == code }) || isOK(r) {
		w.t.Fatalf("got %v (%v), want %s", r.GetHealth(), err, code)
	}
}

// settle applies the file, which all members must confirm and enforce immediately.
func (w *settingsWorld) settle() {
	w.t.Helper()
	w.apply(w.anyOf(w.members(ring.Node)), "")
	w.wantEnforced(w.members(ring.Gateway)...)
	for _, g := range w.members(ring.Gateway) {
		w.wantPrivate(g, "kept", http.StatusOK)
	}
	w.awaitOK()
}

func (w *settingsWorld) isolate(side ...*machine) {
	rest := sliceutil.Filter(w.everyone(), func(m *machine) bool { return !slices.Contains(side, m) })
	w.addCut(cut{from: side, to: rest, both: true, kind: membertest.All})
	time.Sleep(time.Duration(w.rand.IntN(40)) * time.Second)
}

func (w *settingsWorld) reconnect() {
	w.heal()
	time.Sleep(repairTime)
	w.wantEnforced(w.members(ring.Gateway)...)
}

func (w *settingsWorld) revokeOnBothSidesOfAPartition() {
	w.isolate(append(w.nodes("r1"), w.machines["g1"])...)
	first := w.revoke()
	w.apply(w.anyOf(w.nodes("r1")), "g2 g3 n3 n4")
	w.wantEnforced(w.machines["g1"])
	w.revoke()
	w.apply(w.anyOf(w.nodes("r2")), "g1 n1 n2", first)
	w.reconnect()
	w.wantReported("settings-conflict")
}

func (w *settingsWorld) revokeConcurrently() {
	var commands sync.WaitGroup
	var failed [2][]string
	a, b := w.revoke(), w.revoke()
	for i, apply := range []func() []string{w.prepare(w.machines["n1"], a), w.prepare(w.machines["n3"], b)} {
		commands.Go(func() { failed[i] = apply() })
	}
	commands.Wait()
	if len(failed[0]) == 0 || len(failed[1]) == 0 {
		w.t.Fatalf("a command did not notice the other: %q", failed)
	}
	w.reconnect()
	w.wantReported("settings-conflict")
}

func (w *settingsWorld) restartEdgeOffline() {
	edge := w.machines["g3"]
	time.Sleep(detectionTime)
	w.isolate(edge)
	w.stop(edge)
	w.restart(edge)
	w.wantEnforced(edge)
	w.wantPrivate(edge, "kept", http.StatusOK)
	w.revoke()
	w.apply(w.anyOf(w.members(ring.Node)), "g3")
	w.reconnect()
}

func (w *settingsWorld) revokeAfterALongCut() {
	added := w.addMember("r1", ring.Gateway) // it counts as a replacement
	w.isolate(w.machines["g1"])
	time.Sleep(detectionTime)
	w.run(added)
	time.Sleep(2*presence.GatewayForgetAfter + time.Minute)
	name := w.revoke()
	w.apply(w.anyOf(w.members(ring.Node)), "")
	w.wantPrivate(w.machines["g1"], name, http.StatusServiceUnavailable)
	w.reconnect()
	w.stop(added)
	added.gone = true
}

func (w *settingsWorld) restartWithAnOutdatedNodeFirst() {
	outdated := w.anyOf(w.nodes("r2"))
	w.crash(outdated)
	name := w.revoke()
	w.apply(w.anyOf(w.nodes("r1")), outdated.id)
	time.Sleep(time.Second)
	for _, m := range w.everyone() {
		if m != outdated {
			w.crash(m)
		}
	}
	w.restart(outdated)
	w.restart(w.machines["g1"])
	time.Sleep(detectionTime)
	w.wantToken(w.machines["g1"], name, http.StatusUnauthorized)
	w.wipe(w.machines["g2"])
	w.reconnect()
}

func (w *settingsWorld) startEmptyGatewayNextToAnEmptyNode() {
	n, g := w.machines["n4"], w.machines["g2"]
	w.isolate(n, g)
	for _, m := range []*machine{n, g} {
		w.kill(m)
		w.wipe(m)
		w.restart(m)
	}
	time.Sleep(detectionTime)
	w.wantToken(g, "unknown", http.StatusServiceUnavailable)
	_, err := ringmodv1.NewSettingsServiceClient(w.conn(n)).ApplySettings(w.t.Context(), &ringmodv1.ApplySettingsRequest{Tokens: new(""), Rules: new("")})
	if status.Code(err) != codes.FailedPrecondition {
		w.t.Fatalf("a change through the empty node returned %v", err)
	}
	w.wantProbe(g, "/-/available", http.StatusServiceUnavailable)
	w.reconnect()
}

func TestSeedsNeverBringBackARevokedToken(t *testing.T) {
	t.Parallel()
	eachSeed(t, 2, func(t *testing.T, seed uint64) {
		t.Helper()
		runSettingsWorld(t, seed, func(w *settingsWorld) {
			events := []func(){
				w.revokeOnBothSidesOfAPartition, w.revokeConcurrently, w.revokeAfterALongCut,
				w.restartEdgeOffline, w.restartWithAnOutdatedNodeFirst, w.startEmptyGatewayNextToAnEmptyNode,
			}
			for _, i := range w.rand.Perm(len(events)) {
				w.logEvent("event %d", i)
				events[i]()
				w.settle()
			}
		})
	})
}

func TestRestoredSettingsAreReportedAndNeverReplaceLaterOnes(t *testing.T) {
	t.Parallel()
	runSettingsWorld(t, 1, func(w *settingsWorld) {
		n1, g1, g2 := w.machines["n1"], w.machines["g1"], w.machines["g2"]
		parts := w.backup(n1)
		restore := func(wantWarning bool) {
			warned := false
			for _, part := range parts {
				r, err := ringmodv1.NewBackupServiceClient(w.conn(n1)).Restore(w.t.Context(), &ringmodv1.RestoreRequest{Part: part})
				w.must(err)
				warned = warned || r.GetRestoredSettings()
			}
			if time.Sleep(detectionTime); warned != wantWarning {
				w.t.Fatalf("the restore warned: %t", warned)
			}
		}
		w.revoke()
		w.settle()
		restore(false)
		w.wantEnforced(w.members(ring.Gateway)...)

		for _, m := range append(w.nodes(""), g2) {
			w.kill(m)
			w.wipe(m)
		}
		for _, m := range w.nodes("") {
			w.restart(m)
		}
		time.Sleep(repairTime)
		w.restart(g2)
		w.wantToken(g2, "unknown", http.StatusServiceUnavailable)
		w.wantReported("settings-missing")
		restore(true)
		w.wantEnforced(g1)
		w.wantToken(g2, "kept", http.StatusOK)
		w.wantPrivate(g1, "kept", http.StatusOK)
		w.wantPrivate(g2, w.revoked[0], http.StatusServiceUnavailable)
		w.wantReported("settings-restored")
		w.settle()
	})
}

func TestStoppedGatewaysThatMissARevocationAreNamed(t *testing.T) {
	t.Parallel()
	runSettingsWorld(t, 1, func(w *settingsWorld) {
		n1 := w.machines["n1"]
		w.stop(w.machines["g2"])
		w.stop(w.machines["g3"])
		w.revoke()
		w.apply(n1, "g3")
		r, err := ringmodv1.NewSettingsServiceClient(w.conn(n1)).ApplySettings(w.t.Context(), &ringmodv1.ApplySettingsRequest{})
		if err != nil || r.GetChanged() || !slices.Equal(r.GetStoppedGateways(), []string{"g2"}) {
			w.t.Errorf("got %v, %v", r, err)
		}
		time.Sleep(detectionTime)
		w.wantReported("cluster-settings-differ")
		w.reconnect()
		w.awaitOK()
	})
}

func TestStatusShowsAConfirmedRevisionImmediately(t *testing.T) {
	t.Parallel()
	runSettingsWorld(t, 1, func(w *settingsWorld) {
		n1 := w.machines["n1"]
		w.revoke()
		w.apply(n1, "")
		r, err := w.checkedStatus(n1)
		w.must(err)
		got := sliceutil.Map(presence.Gateways(r), func(g *ringmodv1.GatewayReport) uint64 { return g.GetSettings().GetNumber() })
		if !slices.Equal(got, []uint64{2, 2, 2}) {
			w.t.Errorf("the gateways have the revisions %v, want 2", got)
		}
	})
}

func TestApplyListsANodeThatHasJustJoined(t *testing.T) {
	t.Parallel()
	runSettingsWorld(t, 1, func(w *settingsWorld) {
		n1, added := w.machines["n1"], w.addMember("r2", ring.Node)
		changed := n1.running.Membership.Changed()
		w.run(added)
		<-changed // n1 knows of the node, but delays its next view
		r, err := w.send(n1, &ringmodv1.ApplySettingsRequest{Tokens: w.tokenFile("new")})
		w.must(err)
		if got := sliceutil.Map(r.GetMembers(), (*ringmodv1.SettingsMember).GetId); !slices.Contains(got, added.id) {
			w.t.Errorf("got the members %q, want also %s", got, added.id)
		}
	})
}
