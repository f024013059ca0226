//go:build linux

// Package gitea fetches private modules from a real Gitea through three nodes. It is skipped unless
// run by 'make gitea-test'.
package gitea

import (
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

var giteaBinary = flag.String("gitea", "", "path of the Gitea binary")

func TestMain(m *testing.M) { systest.Main(m) }

const (
	tokenPattern = "git.example.com/" + login
	sshOnly      = "infra" // the repository for which nodes have an SSH key instead of the token
	hookSecret   = "whsec_b25seS1mb3ItdGhpcy10ZXN0LW9ubHktZm9yLXRoaXM="
)

func TestTokenGivesAccessToTagsAndBranches(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.wantTagsAndBranches(s.newRepository("lib"))
}

func TestSSHKeyGivesAccessToTagsAndBranches(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	r := s.newRepository(sshOnly)
	s.API(http.MethodPost, "/repos/"+r.name+"/keys", fmt.Sprintf(`{"title": "ringmod", "key": %q, "read_only": true}`, s.publicKey))
	s.wantTagsAndBranches(r)
}

func TestWebhookMakesANewTagVisibleBeforeTheListExpires(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	r := s.newRepository("lib")
	nodes := s.cluster.Running()
	wantLatest := func(version string) {
		s.cluster.Eventually(systest.Timeout, "the latest version to be "+version, func(node *harness.Process) error {
			if out, err := s.developer(node).Run("list", "-m", r.module+"@latest"); err != nil || !strings.Contains(out, version) {
				return fmt.Errorf("%s: %s", node.Name, out)
			}
			return nil
		})
	}
	s.API(http.MethodPost, "/repos/"+r.name+"/hooks", fmt.Sprintf(
		`{"type": "gitea", "active": true, "events": ["push"], "config": {"url": %q, "secret": %q, "content_type": "json"}}`,
		nodes[0].URL()+"/-/hooks/push", hookSecret))
	start := time.Now()
	wantLatest("v1.0.0")
	r.push("v1.1.0", "v1.1.0")
	wantLatest("v1.1.0")
	if took := time.Since(start); took > 45*time.Second {
		t.Errorf("the tag appeared after %v, when the list is refreshed even without a webhook", took)
	}
	s.wantProgram(r, "latest", "v1.1.0")
}

func TestRenamedRepositoryServesNewVersionsUnderItsOldPath(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	r := s.newRepository("old")
	s.wantProgram(r, "v1.0.0", "v1.0.0")
	s.API(http.MethodPatch, "/repos/"+r.name, `{"name": "new"}`)
	r.name = login + "/new"
	r.push("v1.1.0", "v1.1.0")
	s.wantProgram(r, "v1.1.0", "v1.1.0")

	r.push("v1.2.0", "v1.2.0")
	if status, out := s.cluster.Member("n1").Command(t.Context(), "refresh", r.module); status != 0 {
		t.Fatalf("refresh: exit status %d\n%s", status, out)
	}
	s.wantProgram(r, "latest", "v1.2.0")
}

func TestRevokedTokenIsReportedUntilItIsReplaced(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	r := s.newRepository("lib")
	s.wantProgram(r, "v1.0.0", "v1.0.0")
	s.awaitRejection(false)

	s.API(http.MethodDelete, "/users/"+login+"/tokens/first", "")
	r.push("v1.1.0", "v1.1.0")
	download := func(node *harness.Process) error {
		if out, err := s.developer(node).Run("mod", "download", r.module+"@v1.1.0"); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	}
	if err := download(s.cluster.Member("n1")); err == nil || !strings.Contains(err.Error(), "403 Forbidden") {
		t.Fatalf("with the revoked token: got %v, want 403", err)
	}
	s.wantProgram(r, "v1.0.0", "v1.0.0")
	s.awaitRejection(true)

	writeFile(t, s.tokenFile, s.newToken("second"))
	s.cluster.Eventually(systest.Timeout, "the new token to be used", download)
	s.awaitRejection(false)
}

// site is a Gitea and three nodes that have credentials for it.
type site struct {
	*host

	cluster   *harness.Cluster
	tokenFile string
	publicKey string // of the nodes
}

func newSite(t *testing.T) *site {
	t.Helper()
	if *giteaBinary == "" {
		t.Skip("run by make gitea-test")
	}
	dir := t.TempDir()
	s := &site{host: startGitea(t, *giteaBinary), tokenFile: filepath.Join(dir, "token"), publicKey: newSSHKey(t, filepath.Join(dir, "key"))}
	credentials, secret := filepath.Join(dir, "credentials.yaml"), filepath.Join(dir, "hook-secret")
	writeFile(t, s.tokenFile, s.newToken("first"))
	writeFile(t, secret, hookSecret)
	writeFile(t, credentials, fmt.Sprintf("%s: {token: 'file:token'}\n%[1]s/%s: {ssh-key: 'file:key', ssh-host: %q, known-hosts: %q}\n",
		tokenPattern, sshOnly, s.sshAddr, s.knownHosts))
	s.cluster = harness.NewCluster(t, "--upstream", "direct", "--private", "git.example.com", "--vulndb", "off",
		"--credentials", credentials, "--hook-secret-file", secret)
	env := append(s.front.Env(), "HOME="+t.TempDir(), "NETRC=", "GIT_CONFIG_GLOBAL=", "SSH_AUTH_SOCK=", "GIT_SSH_COMMAND=")
	for _, name := range []string{"n1", "n2", "n3"} {
		s.cluster.StartServe(harness.Spec{Name: name, Env: env})
	}
	s.cluster.WaitConverged()
	return s
}

// developer returns a go command with an empty module cache and no credentials.
func (s *site) developer(node *harness.Process) *harness.Go {
	return harness.NewGo(s.t, "GOPROXY="+node.URL(), "GOSUMDB=off", "GOVCS=*:off")
}

// wantProgram runs a version of the repository's program through each node.
func (s *site) wantProgram(r *repository, query, word string) {
	s.t.Helper()
	for _, node := range s.cluster.Running() {
		if out := s.developer(node).Must("run", r.module+"@"+query); !strings.HasSuffix(out, "this is "+word+"\n") {
			s.t.Fatalf("%s@%s through %s printed %q, want %s", r.module, query, node.Name, out, word)
		}
	}
}

func (s *site) wantTagsAndBranches(r *repository) {
	s.t.Helper()
	r.push("v1.1.0", "v1.1.0")
	r.push("untagged")
	s.wantProgram(r, "v1.0.0", "v1.0.0")
	s.wantProgram(r, "latest", "v1.1.0")
	s.wantProgram(r, "main", "untagged")
}

// awaitRejection waits until the status on each node does or does not report the token's entry as rejected.
func (s *site) awaitRejection(want bool) {
	s.t.Helper()
	type reason struct{ Code, Subject, Text string }
	s.cluster.Eventually(systest.Timeout, fmt.Sprint("credentials-rejected to be ", want), func(node *harness.Process) error {
		_, out, _ := harness.Run(s.t, nil, "status", "--json", "--addr", node.GRPC)
		reasons := decode[struct{ Health struct{ Reasons []reason } }](s.t, out).Health.Reasons
		got := slices.ContainsFunc(reasons, func(r reason) bool {
			return r.Code == "credentials-rejected" && strings.Contains(r.Subject+r.Text, tokenPattern)
		})
		if got != want {
			return fmt.Errorf("%s reports %+v", node.Name, reasons)
		}
		return nil
	})
}

func decode[T any](t *testing.T, text string) (v T) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatalf("%v in %s", err, text)
	}
	return v
}
