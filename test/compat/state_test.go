package compat

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// applySettings runs "ringmod settings apply" until all members confirm.
func applySettings(t *testing.T, program string, node *harness.Process, flags ...string) {
	t.Helper()
	systest.Within(t, waitLimit, "all members to confirm the settings", func() error {
		status, out, text := harness.RunProgram(t, program, nil, append([]string{"settings", "apply", "--addr", node.GRPC}, flags...)...)
		if status != 0 {
			return fmt.Errorf("status %d\n%s%s", status, out, text)
		}
		return nil
	})
}

// releasedState is a running node n1 and gateway g1 of a release, and the state that they have stored.
type releasedState struct {
	*harness.Cluster

	signInToken string
	changes     []*ringmodv1.Change
	servedBytes uint64 // a lower bound
}

const (
	revokedToken = "revoked-0123456789abcdef"
	allowedZip   = "example.com/!upper/@v/v0.1.0.zip"
	deniedZip    = "example.com/a/@v/v1.0.0.zip" // by denyingRules
	purgedZip    = "example.com/bad/@v/v1.0.0.zip"
)

func storeState(t *testing.T, program string) *releasedState {
	t.Helper()
	fake, _ := newUpstream(t)
	issuer := oidctest.Start(t)
	s := &releasedState{Cluster: harness.NewCluster(t, "--upstream", fake.URL)}
	node := s.StartNode(harness.Spec{Name: "n1", Program: program})
	gateway := s.StartGateway(harness.Spec{Name: "g1", Program: program, ViewFrom: []string{node.GRPC}})
	gateway.WaitReady(waitLimit)

	tokens := fmt.Sprintf("ci %s *\nsign-in oidc:%s client=cli\ndev oidc:%[2]s * group=go\n", readerToken, issuer.URL)
	applySettings(t, program, node, "--auth-file", writeFile(t, tokens+"old "+revokedToken+" *\n"), "--rules", denyingRules(t))
	applySettings(t, program, node, "--auth-file", writeFile(t, tokens), "--reason", "leaked")
	run(t, program, "purge", "example.com/bad@v1.0.0", "--addr", node.GRPC)
	s.signInToken = exchangeToken(t, gateway, issuer.Token(oidctest.Claims{"aud": "cli", "groups": []string{"go"}}))
	s.wantEnforced(t, gateway)
	s.wantSignedIn(t, gateway)

	systest.EventuallyWithin(t, waitLimit, "the traffic to reach the node", func() bool {
		s.servedBytes = servedBytes(t, node)
		return s.servedBytes > 0
	})
	s.changes = listChanges(t, node)
	if len(s.changes) != 3 {
		t.Fatalf("the release lists %v, want two revisions and a purge", s.changes)
	}
	return s
}

// exchangeToken returns a sign-in token for an ID token.
func exchangeToken(t *testing.T, gateway *harness.Process, idToken string) string {
	t.Helper()
	var result struct{ Token string }
	systest.Within(t, waitLimit, "a sign-in token", func() error {
		resp, err := gateway.Client().Post(gateway.URL()+"/-/sign-in/token", "application/json", strings.NewReader(`{"id_token":"`+idToken+`"}`))
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return fmt.Errorf("status %d", resp.StatusCode)
		}
		return json.NewDecoder(resp.Body).Decode(&result)
	})
	return result.Token
}

func servedBytes(t *testing.T, node *harness.Process) (total uint64) {
	t.Helper()
	r, err := ringmodv1.NewAdminServiceClient(node.Conn()).Status(t.Context(), &ringmodv1.StatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for _, day := range r.GetTraffic().GetDays() {
		total += day.GetServedBytes()
	}
	return total
}

// listChanges returns the node's entries for revisions and purges.
func listChanges(t *testing.T, node *harness.Process) []*ringmodv1.Change {
	t.Helper()
	r, err := ringmodv1.NewChangeServiceClient(node.Conn()).ListChanges(t.Context(), &ringmodv1.ListChangesRequest{Kinds: []string{"settings", "purge"}})
	if err != nil {
		t.Fatal(err)
	}
	return r.GetChanges()
}

// wantEnforced checks that a gateway applies the tokens, the rules and the purge.
func (*releasedState) wantEnforced(t *testing.T, gateway *harness.Process) {
	t.Helper()
	for _, tt := range []struct {
		name, token string
		want        int
	}{
		{allowedZip, "", http.StatusUnauthorized},
		{allowedZip, revokedToken, http.StatusUnauthorized},
		{allowedZip, readerToken, http.StatusOK},
		{deniedZip, readerToken, http.StatusForbidden},
		{purgedZip, readerToken, http.StatusGone},
	} {
		if got := statusOf(t, gateway, tt.name, tt.token); got != tt.want {
			t.Errorf("%s: %s with token %q: status %d, want %d", gateway.Name, tt.name, tt.token, got, tt.want)
		}
	}
}

// wantSignedIn checks that a gateway has the release's signing key.
func (s *releasedState) wantSignedIn(t *testing.T, gateway *harness.Process) {
	t.Helper()
	if got := statusOf(t, gateway, allowedZip, s.signInToken); got != http.StatusOK {
		t.Errorf("%s: status %d for the release's sign-in token, want 200", gateway.Name, got)
	}
}

// wantHistory checks that a node has the changes and the daily records. Call it before new downloads.
func (s *releasedState) wantHistory(t *testing.T, node *harness.Process) {
	t.Helper()
	if got := listChanges(t, node); !slices.EqualFunc(got, s.changes, func(a, b *ringmodv1.Change) bool { return proto.Equal(a, b) }) {
		t.Errorf("changes %v, want %v", got, s.changes)
	}
	if got := servedBytes(t, node); got < s.servedBytes {
		t.Errorf("%d bytes served, want at least %d", got, s.servedBytes)
	}
}

func TestSettingsKeysAndHistoryOfAnOlderReleaseSurviveAnUpgrade(t *testing.T) {
	t.Parallel()
	eachReleaseFrom(t, releasesWithoutSettings, settingsKeysAndHistorySurvive)
}

func settingsKeysAndHistorySurvive(t *testing.T, program string) {
	t.Helper()
	s := storeState(t, program)
	s.Member("g1").Stop()
	s.Member("n1").Stop()
	node := s.Upgrade("n1")
	node.WaitReady(waitLimit)
	s.wantHistory(t, node)
	gateway := s.StartGateway(harness.Spec{Name: "g2"}) // has no state file
	gateway.WaitReady(waitLimit)
	s.wantEnforced(t, gateway)
	s.wantSignedIn(t, gateway)
}

func TestGatewayStateOfAnOlderReleaseIsUsedWhileNoNodeResponds(t *testing.T) {
	t.Parallel()
	eachReleaseFrom(t, releasesWithoutSettings, gatewayStateIsUsed)
}

func gatewayStateIsUsed(t *testing.T, program string) {
	t.Helper()
	s := storeState(t, program)
	s.Member("g1").Stop()
	s.Member("n1").Freeze() // keeps its port from other tests
	defer s.Member("n1").Thaw()
	gateway := s.Upgrade("g1")
	s.wantEnforced(t, gateway)
	s.wantSignedIn(t, gateway)
}

func TestBackupOfAnOlderReleaseRestoresSettingsAndHistory(t *testing.T) {
	t.Parallel()
	eachReleaseFrom(t, releasesWithoutSettings, backupRestoresSettingsAndHistory)
}

func backupRestoresSettingsAndHistory(t *testing.T, program string) {
	t.Helper()
	s, backup := storeState(t, program), filepath.Join(t.TempDir(), "backup")
	run(t, program, "backup", backup, "--addr", s.Member("n1").GRPC)
	s.Member("g1").Stop()
	s.Member("n1").Stop()
	node := s.StartNode(harness.Spec{Name: "n2"})
	node.WaitReady(waitLimit)
	run(t, harness.Binary(t), "restore", backup, "--addr", node.GRPC)
	s.wantHistory(t, node)
	gateway := s.StartGateway(harness.Spec{Name: "g2"})
	gateway.WaitReady(waitLimit)
	s.wantEnforced(t, gateway)
}

// No file of v1.1.0 is stored, so only a saved list can name it.
func TestListsSavedByAnOlderReleaseAreRepeatedWhileTheSourceFails(t *testing.T) {
	t.Parallel()
	eachReleaseFrom(t, releasesWithoutSettings, savedListsAreRepeated)
}

func savedListsAreRepeated(t *testing.T, program string) {
	t.Helper()
	const list, versions = "example.com/a/@v/list", "v1.0.0\nv1.1.0\nv1.2.0\n"
	fake, _ := newUpstream(t)
	fake.Add(upstreamtest.Module{Path: "example.com/a", Version: "v1.2.0"})
	dir, archive := t.TempDir(), t.TempDir()
	serve := func(program string, flags ...string) *harness.Process {
		return harness.ServeProgram(t, program, nil, append(flags, "--upstream", fake.URL, "--sumdb", "off")...)
	}
	old := serve(program, "--data-dir", dir, "--archive", "file://"+archive)
	files := []string{"example.com/a/@v/v1.0.0.info", "example.com/a/@v/v1.0.0.mod", "example.com/a/@v/v1.0.0.zip"}
	for _, name := range files {
		mustGet(t, old, name)
	}
	wantBody(t, old, list, versions)
	for _, name := range append(files, list, fmt.Sprintf(".ringmod-lists/%x", sha256.Sum256([]byte(list)))) {
		systest.Within(t, waitLimit, name+" to be archived", func() error {
			_, err := os.Stat(filepath.Join(archive, name))
			return err
		})
	}
	old.Stop()

	fake.Fault("", upstreamtest.Fault{Status: http.StatusInternalServerError})
	wantBody(t, serve(harness.Binary(t), "--data-dir", dir), list, versions)
	wantBody(t, serve(harness.Binary(t), "--data-dir", t.TempDir(), "--archive", "file://"+archive), list, versions)
}

// A gateway of 0.9.0 issues sign-in tokens only if every node says that it may.
func TestSignInWorksAtAReleasedGatewayWithUpgradedNodes(t *testing.T) {
	t.Parallel()
	fake, _ := newUpstream(t)
	issuer, c := oidctest.Start(t), harness.NewCluster(t, "--upstream", fake.URL)
	node := c.StartNode(harness.Spec{Name: "n1"})
	c.StartNode(harness.Spec{Name: "n2"})
	old, upgraded := c.StartGateway(harness.Spec{Name: "g1", Program: released(t)}), c.StartGateway(harness.Spec{Name: "g2"})
	c.WaitConverged()
	tokens := fmt.Sprintf("sign-in oidc:%s client=cli\ndev oidc:%[1]s * group=go\n", issuer.URL)
	applySettings(t, harness.Binary(t), node, "--auth-file", writeFile(t, tokens))
	for _, issuing := range []*harness.Process{old, upgraded} {
		token := exchangeToken(t, issuing, issuer.Token(oidctest.Claims{"aud": "cli", "groups": []string{"go"}}))
		for _, g := range []*harness.Process{old, upgraded} {
			if got := statusOf(t, g, allowedZip, token); got != http.StatusOK {
				t.Errorf("%s returned %d for a sign-in token from %s, want 200", g.Name, got, issuing.Name)
			}
		}
	}
}
