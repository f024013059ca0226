package direct_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/node/direct"
	"github.com/ringmod/ringmod/test/harness/gitserver"
)

const inSubgroup = "git.example.com/team/sub/y"

// loginKinds are the ways to give a node the login me:hunter2.
func loginKinds(t *testing.T) map[string]func(*direct.Config) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "netrc")
	if err := os.WriteFile(file, []byte("machine git.example.com login me password hunter2\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return map[string]func(*direct.Config){
		"entry": withEntry(t, "git.example.com: {login: me, password: hunter2}"),
		"netrc": func(cfg *direct.Config) { cfg.Private, cfg.Netrc = "git.example.com", file },
	}
}

// guardedHost returns a host that requires the login me:hunter2.
func guardedHost(t *testing.T, p gitserver.Profile, login func(*direct.Config)) *host {
	t.Helper()
	probing, rejected := withProber(t)
	h := newHost(t, probing, login, func(cfg *direct.Config) { cfg.Agent, cfg.Invalidated = "ringmod/1", nil })
	h.rejected = rejected
	h.Guard("git.example.com", "me", "hunter2")
	if err := h.SetProfile("git.example.com", p); err != nil {
		t.Fatal(err)
	}
	return h
}

// wantListsFail checks the reason for each path, and that exactly a denial is reported as a rejection.
func (h *host) wantListsFail(t *testing.T, want cacheapi.Reason, paths ...string) {
	t.Helper()
	for _, path := range paths {
		_, err := fetch(t, h.direct, path+"/@v/list")
		if cacheapi.ReasonOf(err) != want {
			t.Errorf("%s: got %v, want %v", path, err, want)
		}
		eventually(t, "a rejection to be reported for "+path+" only if it is denied", func() bool { return (len(h.rejected()) > 0) == (want == cacheapi.Denied) })
	}
}

func TestEachVendorReportsAbsenceOnlyToAcceptedCredentials(t *testing.T) {
	t.Parallel()
	for kind, login := range loginKinds(t) {
		for _, vendor := range []gitserver.Manner{gitserver.GitHub, gitserver.GitLab, gitserver.AzureDevOps} {
			t.Run(fmt.Sprint(kind, "/", vendor), func(t *testing.T) {
				t.Parallel()
				h := guardedHost(t, gitserver.Profile{Manner: vendor}, login)
				mustFetch(t, h.direct, team+"/@v/list")
				h.wantListsFail(t, cacheapi.NotFound, "git.example.com", "git.example.com/team", inSubgroup)
				h.Guard("git.example.com", "me", "replaced")
				h.wantListsFail(t, cacheapi.Denied, inSubgroup, team, team+"/nested", team+".git")
			})
		}
	}
}

func TestGitLabTokenThatMayOnlyCloneFindsProjectsInSubgroups(t *testing.T) {
	t.Parallel()
	h := guardedHost(t, gitserver.Profile{Manner: gitserver.GitLab, Token: gitserver.TokenCloneOnly}, loginKinds(t)["entry"])
	h.wantListsFail(t, cacheapi.NotFound, "git.example.com", "git.example.com/team")
	if got := h.Requests(); len(got) != 2 {
		t.Errorf("got %v, want one request for each prefix", got)
	}
	h.Repo(inSubgroup).Commit(map[string]string{"go.mod": "module " + inSubgroup, "z/go.mod": "module " + inSubgroup + "/z"}, "v1.0.0", "z/v1.0.0")
	for _, path := range []string{team, inSubgroup + "/z", inSubgroup} {
		mustFetch(t, h.direct, path+"/@v/v1.0.0.mod")
	}
	if _, err := fetch(t, h.direct, inSubgroup+"/pkg/@v/v1.0.0.info"); cacheapi.ReasonOf(err) != cacheapi.NotFound {
		t.Errorf("a package: got %v, want NotFound", err)
	}
	h.wantListsFail(t, cacheapi.NotFound, "git.example.com/team/sub", "git.example.com/team/sub/mistyped")
}

func TestSignInPageIsARejection(t *testing.T) {
	t.Parallel()
	for name, portal := range map[string]http.HandlerFunc{
		"redirect": redirectTo("https://sso.example.com/login?state=1"),
		"203":      page(http.StatusNonAuthoritativeInfo, "text/html", "<html>Sign in</html>\n"),
		"indented": page(http.StatusNonAuthoritativeInfo, "text/html", "<html>\n\tSign in\n</html>\n"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := guardedHost(t, gitserver.Profile{}, loginKinds(t)["entry"])
			h.Intercept(func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
				if r.Host == "sso.example.com" {
					html("<html>Sign in</html>")(w, r)
				} else {
					portal(w, r)
				}
			})
			h.wantListsFail(t, cacheapi.Denied, team, "git.example.com/vanity", team+".git")
		})
	}
}

func TestPagesOfOwnersAndPackagesAreAbsentIfGitAcceptsTheLogin(t *testing.T) {
	t.Parallel()
	h := guardedHost(t, gitserver.Profile{Manner: gitserver.Gitea}, loginKinds(t)["entry"])
	h.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		switch {
		case r.URL.Path == "/team":
			redirectTo("/user/login")(w, r)
		case r.URL.Path == "/user/login":
			html("<html>Sign in</html>")(w, r)
		case strings.HasSuffix(r.URL.Path, "/pkg"):
			http.NotFound(w, r)
		default:
			next.ServeHTTP(w, r)
		}
	})
	h.wantListsFail(t, cacheapi.NotFound, "git.example.com/team", team+"/pkg")
}

func TestRejectionByGitOverridesTheMissingPageOfAVanityPath(t *testing.T) {
	t.Parallel()
	const vanity = "git.example.com/x"
	h := guardedHost(t, gitserver.Profile{Manner: gitserver.GitHub}, loginKinds(t)["entry"])
	h.Name(vanity, team)
	mustFetch(t, h.direct, vanity+"/@v/list")
	h.Guard("git.example.com", "me", "replaced")
	h.wantListsFail(t, cacheapi.Denied, vanity)
}
