package sim

import (
	"context"
	"net/http"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// editor returns a function that is like 'ringmod token', and returns the members that did not confirm.
func (w *settingsWorld) editor(at *machine, req *ringmodv1.EditTokensRequest) func() ([]string, error) {
	client := ringmodv1.NewSettingsServiceClient(w.conn(at))
	return func() ([]string, error) {
		ctx, cancel := context.WithTimeout(w.t.Context(), time.Minute)
		defer cancel()
		r, err := client.EditTokens(ctx, req)
		return unconfirmedIn(r.GetResult()), err
	}
}

func creation(name string) *ringmodv1.EditTokensRequest {
	return &ringmodv1.EditTokensRequest{Create: name + " " + secretOf(name) + " *"}
}

func revocation(name string) *ringmodv1.EditTokensRequest {
	return &ringmodv1.EditTokensRequest{Revoke: []string{name}}
}

// editConcurrently sends each request to another node. All must be confirmed.
func (w *settingsWorld) editConcurrently(requests ...*ringmodv1.EditTokensRequest) {
	w.t.Helper()
	var commands sync.WaitGroup
	for i, req := range requests {
		edit := w.editor(w.nodes("")[i], req)
		commands.Go(func() {
			if unconfirmed, err := edit(); err != nil || len(unconfirmed) > 0 {
				w.t.Errorf("%v: %v, unconfirmed by %q", req, err, unconfirmed)
			}
		})
	}
	commands.Wait()
}

func (w *settingsWorld) wantEverywhere(want int, names ...string) {
	w.t.Helper()
	for _, g := range w.members(ring.Gateway) {
		for _, name := range names {
			w.wantPrivate(g, name, want)
		}
	}
}

func TestConcurrentTokenCommandsAllTakeEffect(t *testing.T) {
	t.Parallel()
	runSettingsWorld(t, 1, func(w *settingsWorld) {
		w.editConcurrently(creation("x"), revocation(w.revoke()), creation("y"), revocation(w.revoke()))
		w.wantEverywhere(http.StatusOK, "x", "y")
		w.wantEnforced(w.members(ring.Gateway)...)
		w.awaitOK()
	})
}

func TestAcrossAPartitionRevocationWinsAndCreationIsRefused(t *testing.T) {
	t.Parallel()
	runSettingsWorld(t, 1, func(w *settingsWorld) {
		w.editConcurrently(creation("x"), creation("y"))
		w.isolate(append(w.nodes("r1"), w.machines["g1"])...)
		if _, err := w.editor(w.machines["n3"], creation("z"))(); status.Code(err) != codes.FailedPrecondition {
			t.Fatalf("creating a token: %v", err)
		}
		if unconfirmed, err := w.editor(w.machines["n1"], revocation("x"))(); err != nil || len(unconfirmed) == 0 {
			t.Fatalf("revoking a token: %v, unconfirmed by %q", err, unconfirmed)
		}
		w.revoke()
		w.apply(w.machines["n3"], "g1 n1 n2") // it keeps x
		w.reconnect()
		w.wantEverywhere(http.StatusUnauthorized, "x", "z")
		w.settle()
		w.wantEverywhere(http.StatusUnauthorized, "x", "z")
		w.wantEverywhere(http.StatusOK, "y")
	})
}

func TestCreatedTokenOutlastsFilesRestartsAndAConfirmedRestore(t *testing.T) {
	t.Parallel()
	runSettingsWorld(t, 1, func(w *settingsWorld) {
		n1 := w.machines["n1"]
		applyAnotherFile := func() {
			w.revoke()
			w.settle()
			w.wantEverywhere(http.StatusOK, "x")
		}
		w.editConcurrently(creation("x"))
		applyAnotherFile()
		w.restartEveryone()
		applyAnotherFile()

		parts := w.backup(n1)
		for _, m := range w.everyone() {
			w.stopAndWait(m)
			w.wipe(m)
		}
		for _, m := range w.everyone() {
			w.restart(m)
		}
		time.Sleep(repairTime)
		w.restoreTwice(n1, parts)
		time.Sleep(detectionTime)
		_, err := w.send(n1, &ringmodv1.ApplySettingsRequest{ConfirmRestored: true})
		w.must(err)
		applyAnotherFile()
	})
}
