package direct_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/node/direct"
	"github.com/ringmod/ringmod/test/harness/gitserver"
)

// alias is a public name, whose go-import tag each test chooses.
const alias = "go.example.com/alias"

var moduleFiles = []string{"/@v/list", "/@latest", "/@v/main.info", "/@v/v1.0.0.info", "/@v/v1.0.0.mod", "/@v/v1.0.0.zip"}

func (h *host) pointAlias(vcs, url string) { h.Answer(alias, metaTag(alias+" "+vcs+" "+url)) }

// wantRefused checks that each file of a module is refused without a request to git.example.com.
func (h *host) wantRefused(t *testing.T, path string) {
	t.Helper()
	before := len(h.Requests())
	for _, file := range moduleFiles {
		if _, err := fetch(t, h.direct, path+file); cacheapi.ReasonOf(err) != cacheapi.NotFound || !errors.Is(err, upstream.ErrRefused) {
			t.Errorf("%s: got %v, want a refusal", path+file, err)
		}
	}
	if got := h.Requests()[before:]; slices.ContainsFunc(got, func(r gitserver.Request) bool { return r.Host == "git.example.com" }) {
		t.Errorf("got the requests %v", got)
	}
}

// withInternalHost makes git.example.com resolve to a private address. Requests still go to the test's forward proxy.
func withInternalHost(cfg *direct.Config) {
	cfg.LookupHost = func(_ context.Context, host string) ([]string, error) {
		if host == "git.example.com" {
			return []string{"10.0.0.7"}, nil
		}
		return nil, &net.DNSError{Name: host, IsNotFound: true}
	}
}

func withPrivateTeam(cfg *direct.Config) { cfg.Private, cfg.Invalidated = "git.example.com/team", nil }

func TestPublicNameOfAPrivateRepositoryIsRefused(t *testing.T) {
	t.Parallel()
	h := newHost(t, withPrivateTeam)
	h.wantRelease(t, "v1.0.0")
	for _, tag := range []string{
		"git https://" + team + ".git", "git https://GIT.example.com.:443//Team/x/", "git https://me@git.example.com/%74eam/x", "git https://git.example.com/other/../team/x",
		"git ssh://git@" + team, "git https://git.example.com team/x", "hg https://" + team, "mod https://" + team,
	} {
		vcs, url, _ := strings.Cut(tag, " ")
		h.pointAlias(vcs, url)
		h.wantRefused(t, alias)
	}
	h.wantRefused(t, "git.example.com/!team/x.git")

	h.pointAlias("git", "https://"+team+".git")
	if tags, err := h.direct.Refs(t.Context(), alias, "https://"+team+".git", cacheapi.Options{}); !errors.Is(err, upstream.ErrRefused) {
		t.Errorf("an audit: got %v, %v, want a refusal", tags, err)
	}
	h.Down("go.example.com")
	h.wantRefused(t, alias)
}

func TestRepositoryOfACredentialsEntryOrOfAnotherNodeIsPrivate(t *testing.T) {
	t.Parallel()
	for _, option := range []func(*direct.Config){
		func(cfg *direct.Config) {
			withEntry(t, "git.example.com/names/*: {repository: 'ssh://git@git.example.com:2222/team/{1}.git'}")(cfg)
			cfg.Private = "git.example.com/names"
		},
		func(cfg *direct.Config) { cfg.PrivateElsewhere = func() string { return team } },
	} {
		h := newHost(t, option)
		h.pointAlias("git", "https://"+team+".git")
		h.wantRefused(t, alias)
	}
}

func TestPublicNameGetsNeitherTheLoginNorTheCloneOfAPrivateOne(t *testing.T) {
	t.Parallel()
	netrc := filepath.Join(t.TempDir(), "netrc")
	if err := os.WriteFile(netrc, []byte("machine git.example.com login me password pw\nmachine go.example.com login me password pw\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	gitConfig := func(text string) func(*direct.Config) { return withEntryAndGitConfig(t, "", text) }
	for name, login := range map[string]func(*direct.Config){
		"netrc":   func(cfg *direct.Config) { cfg.Netrc = netrc },
		"helper":  gitConfig("[credential]\nhelper = \"!f() { echo username=me; echo password=pw; }; f\"\n"),
		"header":  gitConfig("[http]\nextraHeader = Authorization: Basic bWU6cHc=\n"),
		"rewrite": gitConfig("[url \"https://me:pw@git.example.com/\"]\ninsteadOf = https://git.example.com/\n"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const private = "corp.example.com/x" // its repository does not match the pattern
			h := newHost(t, login, func(cfg *direct.Config) { cfg.Private = private })
			h.Guard("git.example.com", "me", "pw")
			h.Name(private, team)
			h.Name(alias, team)
			mustFetch(t, h.direct, private+"/@v/v1.0.0.zip")
			before := len(h.Requests())
			for _, file := range moduleFiles {
				if _, err := fetch(t, h.direct, alias+file); cacheapi.ReasonOf(err) != cacheapi.Denied {
					t.Errorf("%s: got %v, want Denied", file, err)
				}
			}
			if got := h.Requests()[before:]; slices.ContainsFunc(got, func(r gitserver.Request) bool { return r.Login != "" }) {
				t.Errorf("got the requests %v", got)
			}
		})
	}
}

func TestPublicNameNeverUsesSSH(t *testing.T) {
	t.Parallel()
	h := newHost(t, withEntryAndGitConfig(t, "", "[url \"git@git.example.com:\"]\ninsteadOf = https://git.example.com/\n"), func(cfg *direct.Config) { cfg.Private = "" })
	h.wantRelease(t, "v1.0.0")
	for _, vcs := range []string{"git", "hg"} {
		h.pointAlias(vcs, "ssh://git@"+team)
		h.direct, _ = newDirect(t, nil, withServer(h.Server, func(*direct.Config) {}))
		h.wantRefused(t, alias)
	}
}

func TestPublicNameReachesNoInternalAddress(t *testing.T) {
	t.Parallel()
	h := newHost(t, withInternalHost, func(cfg *direct.Config) { cfg.Invalidated = nil })
	h.wantRefused(t, team)
	h.wantRefused(t, team+".git")
	for _, vcs := range []string{"git", "hg", "mod"} {
		h.pointAlias(vcs, "https://"+team+".git")
		h.wantRefused(t, alias)
	}
	h.Answer(alias, redirectTo("https://"+team+"?go-get=1"))
	h.wantRefused(t, alias)
}

func TestRedirectOfAPublicNameIsCheckedBeforeItIsFollowed(t *testing.T) {
	t.Parallel()
	for name, option := range map[string]func(*direct.Config){"internal": withInternalHost, "private": withPrivateTeam} {
		for _, vcs := range []string{"git", "mod"} {
			t.Run(name+"/"+vcs, func(t *testing.T) {
				t.Parallel()
				h := newHost(t, option)
				h.pointAlias(vcs, "https://code.example.com/first")
				h.Move("code.example.com/first", "https://code.example.com/second")
				h.Move("code.example.com/second", "https://"+team+".git")
				h.wantRefused(t, alias)
			})
		}
	}
}

func TestPublicNameFollowsARedirectToAPublicRepository(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.Answer(team, metaTag(team+" git https://code.example.com/old"))
	h.Move("code.example.com/old", "https://"+team+".git")
	h.wantRelease(t, "v1.0.0")
}

func TestOperatorCanLeadToAnInternalAddress(t *testing.T) {
	t.Parallel()
	for name, option := range map[string]func(*direct.Config){
		"private name":         func(cfg *direct.Config) { cfg.Private = alias },
		"no checksum database": func(cfg *direct.Config) { cfg.AllowInternal = true },
	} {
		h := newHost(t, withInternalHost, option)
		h.Name(alias, team)
		if got := mustFetch(t, h.direct, alias+"/@v/list"); got != "v1.0.0\n" {
			t.Errorf("%s: got %q", name, got)
		}
	}

	// The mirror is on a private host, but patterns apply before rewrites.
	mirror := withEntryAndGitConfig(t, "", "[url \"https://git.example.com/team/\"]\ninsteadOf = https://code.example.com/\n")
	h := newHost(t, withInternalHost, mirror, func(cfg *direct.Config) { cfg.Invalidated = nil })
	h.pointAlias("git", "https://code.example.com/x.git")
	mustFetch(t, h.direct, alias+"/@v/v1.0.0.zip")
	h.pointAlias("git", "https://code.example.com/%2E%2E/other/x.git")
	h.wantRefused(t, alias)
}

func TestModuleProxyInAGoImportTagServesAPublicNameWithoutALogin(t *testing.T) {
	t.Parallel()
	netrc := filepath.Join(t.TempDir(), "netrc")
	if err := os.WriteFile(netrc, []byte("machine proxy.example.com login me password pw\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	h := newHost(t, func(cfg *direct.Config) { cfg.Netrc = netrc })
	h.pointAlias("mod", "https://proxy.example.com/base")
	files := map[string]string{"list": "v1.0.0\n", "v1.0.0.info": `{"Version":"v1.0.0"}`, "v1.0.0.mod": "module " + alias + "\n"}
	h.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Header.Get("Authorization") != "" {
			t.Errorf("%s has a login", r.URL)
		}
		if text, ok := files[strings.TrimPrefix(r.URL.Path, "/base/"+alias+"/@v/")]; ok {
			_, _ = io.WriteString(w, text)
		} else {
			next.ServeHTTP(w, r)
		}
	})
	for name, want := range files {
		if got := mustFetch(t, h.direct, fmt.Sprint(alias, "/@v/", name)); got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
	if _, err := fetch(t, h.direct, alias+"/@v/v2.0.0+incompatible.info"); cacheapi.ReasonOf(err) != cacheapi.NotFound {
		t.Errorf("a missing version: got %v, want NotFound", err)
	}
}

// A second response of the vanity host could name a repository that was never checked.
func TestGoCommandGetsTheGoImportTagThatWasChecked(t *testing.T) {
	t.Parallel()
	bin := t.TempDir()
	calls := filepath.Join(bin, "calls")
	gitserver.WriteProgram(t, filepath.Join(bin, "hg"), "#!/bin/sh\necho \"$* $SSH_AUTH_SOCK $HGRCPATH\" >>"+calls+"; exit 1\n")
	h := newHost(t, func(cfg *direct.Config) {
		cfg.Env = append(cfg.Env, "PATH="+bin+string(os.PathListSeparator)+os.Getenv("PATH"), "SSH_AUTH_SOCK=/secret", "HGRCPATH=/secret")
	})
	h.Answer(alias, func(w http.ResponseWriter, r *http.Request) {
		h.pointAlias("hg", "https://code.example.com/secret")
		metaTag(alias+" hg https://code.example.com/checked")(w, r)
	})
	_, _ = fetch(t, h.direct, alias+"/@v/list")
	if got, err := os.ReadFile(calls); err != nil || strings.Contains(string(got), "secret") || len(h.Requests()) != 1 {
		t.Errorf("got the requests %v, and hg was called with %q, %v", h.Requests(), got, err)
	}
}
