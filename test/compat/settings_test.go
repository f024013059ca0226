package compat

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

func TestRevocationNamesEachGatewayThatMayStillAcceptTheToken(t *testing.T) {
	t.Parallel()
	const kept, revoked = "kept-0123456789abcdef", "gone-0123456789abcdef"
	program, dir := released(t), t.TempDir()
	before, after := filepath.Join(dir, "before"), filepath.Join(dir, "after")
	if err := errors.Join(os.WriteFile(before, []byte("a "+kept+" *\nb "+revoked+" *\n"), 0o600), os.WriteFile(after, []byte("a "+kept+" *\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	fake, targets := newUpstream(t)
	c := harness.NewCluster(t, "--upstream", fake.URL, "--sumdb", "off")
	n1, n2 := c.StartNode(harness.Spec{Name: "n1", Region: "eu"}), c.StartServe(harness.Spec{Name: "n2", Region: "us"})
	gateway := func(name, program string, flags ...string) *harness.Process {
		return c.StartGateway(harness.Spec{Name: name, Region: "eu", Program: program, Flags: flags})
	}
	near, edge := gateway("near", ""), gateway("edge", "", "--disk-cache", "64MiB", "--cache-dir", t.TempDir())
	c.WaitConverged()
	apply := func(file string, flags ...string) string {
		status, out, errOut := harness.Run(t, nil, append([]string{"settings", "apply", "--addr", n1.GRPC, "--json", "--auth-file", file}, flags...)...)
		var r ringmodv1.ApplySettingsResponse
		if err := protojson.Unmarshal([]byte(out), &r); err != nil || strings.Contains(out+errOut, revoked) {
			t.Fatalf("%v: %s%s", err, out, errOut)
		}
		got := fmt.Sprint("exit ", status, " revision ", r.GetNumber())
		for _, m := range r.GetMembers() {
			if m.GetResult() != ringmodv1.SettingsResult_SETTINGS_RESULT_CONFIRMED {
				got += " " + m.GetId() + ":" + strings.TrimPrefix(m.GetResult().String(), "SETTINGS_RESULT_")
			}
		}
		return got
	}
	wantApply := func(file, want string, flags ...string) {
		systest.Within(t, systest.Timeout, want, func() error {
			if got := apply(file, flags...); got != want {
				return errors.New(got)
			}
			return nil
		})
	}
	wantStatus := func(token string, want int) {
		for _, g := range []*harness.Process{n2, near, edge} {
			resp, err := g.Client().Get("http://token:" + token + "@" + g.HTTP + "/" + targets[0])
			if err != nil {
				t.Fatal(err)
			}
			if resp.Body.Close(); resp.StatusCode != want {
				t.Errorf("%s returned %d for %s, want %d", g.HTTP, resp.StatusCode, token, want)
			}
		}
	}
	wantApply(before, "exit 0 revision 1")
	wantApply(after, "exit 0 revision 2", "--dry-run")
	wantStatus(revoked, http.StatusOK)

	old := gateway("old", program)
	gateway("own", program, "--auth-file", before)
	gateway("lab", "", "--auth-file", before, "--own-settings")
	c.WaitConverged()
	wantApply(before, "exit 1 revision 1 lab:INTENDED own:OWN_FILE")
	wantApply(after, "exit 1 revision 2 lab:INTENDED own:OWN_FILE")
	if got := statusOf(t, old, targets[0], revoked); got != http.StatusUnauthorized {
		t.Errorf("the released gateway returned %d for the revoked token, want 401", got)
	}
	wantStatus(revoked, http.StatusUnauthorized)
	wantStatus(kept, http.StatusOK)
}
