package sim

import (
	"net/http"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

func (w *settingsWorld) restartEveryone() {
	for _, m := range w.everyone() {
		w.stopAndWait(m)
	}
	for _, m := range w.everyone() {
		w.restart(m)
	}
	time.Sleep(repairTime)
}

func (w *settingsWorld) wantRefused(at *machine, req *ringmodv1.ApplySettingsRequest) {
	w.t.Helper()
	if r, err := w.send(at, req); status.Code(err) != codes.FailedPrecondition {
		w.t.Fatalf("%v: got %v, %v", req, r, err)
	}
}

func TestRestoredTokensReadNoPrivateModuleUntilTheyAreConfirmed(t *testing.T) {
	t.Parallel()
	runSettingsWorld(t, 1, func(w *settingsWorld) {
		n1, gateways := w.machines["n1"], w.members(ring.Gateway)
		early := w.revoke()
		w.settle()
		parts := w.backup(n1)
		w.restoreTwice(n1, parts) // into the running cluster, which changes nothing
		time.Sleep(detectionTime)
		for _, g := range gateways {
			w.wantPrivate(g, "kept", http.StatusOK)
			w.stopAndWait(g) // it keeps the revision of the backup, and may miss a later one
		}
		w.wipe(w.machines["g2"])
		for _, m := range w.nodes("") {
			w.kill(m)
			w.wipe(m)
		}
		for _, m := range w.nodes("") {
			w.restart(m)
		}
		time.Sleep(repairTime)
		w.restoreTwice(n1, parts)
		for _, g := range gateways {
			w.restart(g)
		}
		time.Sleep(detectionTime)
		wantSuspended := func(gateways ...*machine) {
			for _, g := range gateways {
				w.wantPrivate(g, "kept", http.StatusServiceUnavailable)
				w.wantToken(g, "kept", http.StatusOK)
			}
		}
		wantSuspended(gateways...)
		w.wantRefused(n1, &ringmodv1.ApplySettingsRequest{Rules: new("rules: []")})
		w.restartEveryone()
		wantSuspended(gateways...)

		edge := w.machines["g3"]
		w.isolate(edge)
		w.stopAndWait(edge)
		w.restart(edge)
		wantSuspended(edge)
		w.reconnect()

		r, err := w.send(n1, &ringmodv1.ApplySettingsRequest{ConfirmRestored: true})
		if err != nil || len(unconfirmedIn(r)) > 0 || len(r.GetConfirmedTokens()) != len(w.valid)+1 {
			t.Fatalf("got %v, %v", r, err)
		}
		for _, g := range gateways {
			w.wantPrivate(g, "kept", http.StatusOK)
		}
		w.wantRefused(w.machines["n4"], &ringmodv1.ApplySettingsRequest{Tokens: w.tokenFile(early)})
		w.awaitOK()
	})
}

func TestRevocationsOnBothSidesOfAPartitionOutlastTheirRevisions(t *testing.T) {
	t.Parallel()
	runSettingsWorld(t, 1, func(w *settingsWorld) {
		n1 := w.machines["n1"]
		w.revokeOnBothSidesOfAPartition()
		w.settle()
		for i := range 25 {
			_, err := w.send(n1, &ringmodv1.ApplySettingsRequest{Urls: new([]string{"https://a.test", "https://b.test"}[i%2])})
			w.must(err)
		}
		w.restartEveryone()
		for _, name := range w.revoked {
			w.wantRefused(w.anyOf(w.members(ring.Node)), &ringmodv1.ApplySettingsRequest{Tokens: w.tokenFile(name)})
		}
		w.wantEnforced(w.members(ring.Gateway)...)
		_, err := w.send(n1, &ringmodv1.ApplySettingsRequest{Tokens: w.tokenFile(w.revoked[0]), Force: true})
		w.must(err)
		w.wantPrivate(w.machines["g1"], w.revoked[0], http.StatusOK)
	})
}
