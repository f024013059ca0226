package direct_test

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/node/credentials"
	"github.com/ringmod/ringmod/node/direct"
	"github.com/ringmod/ringmod/test/harness/gitserver"
)

// withEntry returns an option that makes git.example.com private, with one entry in a credentials file.
func withEntry(t *testing.T, entry string) func(*direct.Config) {
	t.Helper()
	return withEntryAndGitConfig(t, entry, "")
}

// withEntryAndGitConfig is like withEntry, but adds the operator's git configuration, unless that is empty.
func withEntryAndGitConfig(t *testing.T, entry, gitConfig string) func(*direct.Config) {
	t.Helper()
	if entry == "" {
		entry = "{}"
	}
	name := filepath.Join(t.TempDir(), "credentials")
	if err := os.WriteFile(name, []byte(entry), 0o600); err != nil {
		t.Fatal(err)
	}
	config := credentials.Config{File: name, Private: "git.example.com"}
	if gitConfig != "" {
		config.GitConfig = name + ".gitconfig"
		if err := os.WriteFile(config.GitConfig, []byte(gitConfig), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c, err := credentials.Open(config)
	if err != nil {
		t.Fatal(err)
	}
	return func(cfg *direct.Config) { cfg.Private, cfg.Credentials = "git.example.com", c }
}

func TestMappedRepositoryIsFetchedOverSSHWithoutAWebServer(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	ssh := h.SSH(t)
	h.direct, _ = newDirect(t, nil, withServer(h.Server, withEntry(t, fmt.Sprintf(
		"git.example.com/team/*: {repository: 'ssh://%s@%s/team/{1}.git', ssh-key: 'file:%s', known-hosts: %q}", ssh.User, ssh.Addr, ssh.Key, ssh.KnownHosts))))
	h.wantRelease(t, "v1.0.0")
	mustFetch(t, h.direct, team+"/@v/main.info")
	if got := h.Requests(); len(got) > 0 {
		t.Errorf("got HTTPS requests: %v", got)
	}
}

// appHost returns a host whose node has a GitHub App, with the tokens ghs_1, ghs_2 and so on.
func appHost(t *testing.T) *host {
	t.Helper()
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	text := pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})
	h := newHost(t, withEntry(t, fmt.Sprintf("git.example.com/team: {github-app-id: 1, github-installation-id: 2, github-app-key: %q}", text)))
	var issued atomic.Int32
	h.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.URL.Path != "/api/v3/app/installations/2/access_tokens" {
			next.ServeHTTP(w, r)
			return
		}
		w.WriteHeader(http.StatusCreated)
		fmt.Fprintf(w, `{"token": "ghs_%d", "expires_at": %q}`, issued.Add(1), time.Now().Add(time.Hour).Format(time.RFC3339))
	})
	return h
}

func TestNewTokenOfAGitHubAppIsRetriedUntilItWorks(t *testing.T) {
	t.Parallel()
	for _, manner := range []gitserver.Manner{gitserver.GitHub, gitserver.Plain} { // 404 and 401
		for _, path := range []string{team, team + ".git"} {
			t.Run(fmt.Sprint(manner, "/", path), func(t *testing.T) {
				t.Parallel()
				h := appHost(t)
				h.Guard(team, "x-access-token", "ghs_1")
				if err := h.SetProfile("git.example.com", gitserver.Profile{Manner: manner, TokenLag: 500 * time.Millisecond}); err != nil {
					t.Fatal(err)
				}
				mustFetch(t, h.direct, path+"/@v/list")
			})
		}
	}
}

func TestRevokedTokenOfAGitHubAppIsReplacedWithinTheRequest(t *testing.T) {
	t.Parallel()
	h := appHost(t)
	for _, n := range []string{"1", "2"} {
		h.Guard(team, "x-access-token", "ghs_"+n)
		h.release("v1.1." + n)
		h.wantRelease(t, "v1.1."+n)
	}
}

func TestErrorNamesTheHostKeyIfTheTokenWasWithheld(t *testing.T) {
	t.Parallel()
	h := newHost(t, withEntry(t, "git.example.com: {token: hunter2}"))
	h.Repo("code.example.com/x").Commit(filesOf("v1.0.0"), "v1.0.0")
	h.Guard("code.example.com", "me", "hunter2")
	h.Answer(team, metaTag(team+" git https://code.example.com/x.git"))
	if _, err := fetch(t, h.direct, team+"/@v/list"); err == nil || !strings.Contains(err.Error(), `"host"`) {
		t.Errorf("got %v, want an error that names the key", err)
	}
}
