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
	program, dir := lastWithoutSettings(t), t.TempDir()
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

	gateway("old", program, "--auth-file", before)
	gateway("own", "", "--auth-file", before)
	gateway("lab", "", "--auth-file", before, "--own-settings")
	frozen := gateway("frozen", releases(t)[releasesWithoutSettings].program) // the settings of 0.7.0 never expire
	c.WaitConverged()
	wantApply(before, "exit 1 revision 1 lab:INTENDED old:OLD_RELEASE own:OWN_FILE")
	frozen.Freeze()
	defer frozen.Thaw()
	wantApply(after, "exit 1 revision 2 frozen:UNSPECIFIED lab:INTENDED old:OLD_RELEASE own:OWN_FILE")
	wantStatus(revoked, http.StatusUnauthorized)
	wantStatus(kept, http.StatusOK)
}

func TestOlderReleasesRefuseToStartWithTheValueCluster(t *testing.T) {
	t.Parallel()
	for _, r := range releases(t)[:releasesWithoutSettings+1] {
		status, out, errOut := harness.RunProgram(t, r.program, nil, "serve", "--auth-file", "cluster", "--upstream", "off", "--data-dir", t.TempDir(),
			"--http-addr", "127.0.0.1:0", "--grpc-addr", "127.0.0.1:0", "--gossip-addr", "127.0.0.1:0", "--admin-addr", "127.0.0.1:0")
		if status <= 0 || !strings.Contains(errOut, "cluster: no such file") {
			t.Errorf("%s: got status %d: %s%s", r.name, status, out, errOut)
		}
	}
}

func TestConditionalChangeIsNotSentToANodeThatIgnoresTheCondition(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, "--upstream", "off", "--sumdb", "off")
	node := c.StartNode(harness.Spec{Name: "n1", Program: releases(t)[releasesWithoutSettings].program})
	c.WaitConverged()
	if status, out := node.Command(t.Context(), "settings", "apply", "--auth-file", systest.TokenFile(t), "--if-revision", "7"); status != 1 {
		t.Errorf("got status %d: %s", status, out)
	}
	_, out := node.Command(t.Context(), "settings", "history", "--json")
	var r ringmodv1.GetSettingsResponse
	if err := protojson.Unmarshal([]byte(out), &r); err != nil || len(r.GetHistory()) > 0 {
		t.Errorf("got %v and the history %s", err, out)
	}
}
