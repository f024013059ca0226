package direct_test

import (
	"context"
	"encoding/base64"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/source/prober"
	"github.com/ringmod/ringmod/internal/store/table/tabletest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/credentials"
	"github.com/ringmod/ringmod/node/direct"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness/gitserver"
)

// withProber returns an option that adds a running prober, and a function that returns the credentials that it reports.
func withProber(t *testing.T) (option func(*direct.Config), rejected func() []string) {
	t.Helper()
	p := prober.New(prober.Config{
		Tables: new(tabletest.DB), IsPathLookup: func(target.Target) bool { return false }, CheckPath: func(context.Context, string) error { return nil },
		IsStored: func(string) bool { return false },
	})
	// The first call registers the removal of all temporary directories, which must follow the prober's last request.
	t.TempDir()
	var running sync.WaitGroup
	running.Go(func() { _ = p.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return func(cfg *direct.Config) { cfg.Prober = p }, func() []string {
		var report ringmodv1.MemberReport
		p.AddTo(&report)
		return sliceutil.Map(report.GetRejectedCredentials(), (*ringmodv1.RejectedCredentials).GetEntry)
	}
}

func awaitRejected(t *testing.T, rejected func() []string, want ...string) {
	t.Helper()
	eventually(t, fmt.Sprintf("the rejected entries to be %q", want), func() bool { return slices.Equal(rejected(), want) })
}

func TestRejectedCredentialsAreReportedUntilTheyWork(t *testing.T) {
	t.Parallel()
	for _, guarded := range []string{team, team + ".git"} { // with and without the go-import page
		probing, rejected := withProber(t)
		h := newHost(t, probing, withEntry(t, "git.example.com/team: {login: me, password: first}"))
		h.Guard(guarded, "me", "second")
		if _, err := fetch(t, h.direct, team+"/@v/list"); cacheapi.ReasonOf(err) != cacheapi.Denied {
			t.Errorf("%s: got %v", guarded, err)
		}
		awaitRejected(t, rejected, "git.example.com/team")
		h.Guard(guarded, "me", "first")
		h.wantRelease(t, "v1.0.0")
		_, _ = fetch(t, h.direct, "git.example.com/team/mistyped.git/@v/list")
		if got := rejected(); len(got) > 0 {
			t.Errorf("%s: got the rejected entries %q, want none", guarded, got)
		}
	}
}

func TestOneTeamsExpiredTokenInTheGitConfigurationIsReported(t *testing.T) {
	t.Parallel()
	for name, section := range map[string]func(prefix string) string{
		"insteadOf": func(prefix string) string {
			return fmt.Sprintf("[url \"https://me:first@%s/\"]\n\tinsteadOf = https://%[1]s/\n", prefix)
		},
		"helper": func(string) string { // the configuration does not name the teams
			return "[credential]\n\tuseHttpPath = true\n\thelper = \"!f() { echo username=me; echo password=first; }; f\"\n"
		},
		"extraHeader": func(prefix string) string {
			return fmt.Sprintf("[http \"https://%s\"]\n\textraHeader = Authorization: Basic %s\n", prefix, base64.StdEncoding.EncodeToString([]byte("me:first")))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const red, blue = "git.example.com/red", "git.example.com/blue"
			file := filepath.Join(t.TempDir(), "gitconfig")
			if err := os.WriteFile(file, []byte(section(red)+section(blue)), 0o600); err != nil {
				t.Fatal(err)
			}
			c, err := credentials.Open(credentials.Config{GitConfig: file})
			if err != nil {
				t.Fatal(err)
			}
			probing, rejected := withProber(t)
			h := newHost(t, probing, func(cfg *direct.Config) { cfg.Private, cfg.Credentials = "git.example.com", c })
			for _, owner := range []string{red, blue} {
				h.Repo(owner+"/m").Commit(map[string]string{"go.mod": "module " + owner + "/m.git\n"}, "v1.0.0")
				h.Guard(owner, "me", "first")
				mustFetch(t, h.direct, owner+"/m.git/@v/list")
			}
			h.Guard(red, "me", "second")
			if _, err := fetch(t, h.direct, red+"/m.git/@v/list"); err == nil || !strings.Contains(err.Error(), "rejected") {
				t.Errorf("got %v, want a rejection", err)
			}
			mustFetch(t, h.direct, blue+"/m.git/@v/list")
			scope := red
			if name == "helper" {
				scope = "git.example.com"
			}
			awaitRejected(t, rejected, scope+" (netrc, SSH or --git-config)")
		})
	}
}

func TestPublicRepositoryDoesNotHideAnExpiredToken(t *testing.T) {
	t.Parallel()
	const public, private = "git.example.com/org/public.git", "git.example.com/org/private.git"
	probing, rejected := withProber(t)
	h := newHost(t, probing, withEntry(t, "git.example.com/org: {login: me, password: first}"))
	h.Guard("git.example.com/org/private", "me", "first")
	for _, module := range []string{private, public} {
		h.Repo(strings.TrimSuffix(module, ".git")).Commit(map[string]string{"go.mod": "module " + module + "\n"}, "v1.0.0")
		mustFetch(t, h.direct, module+"/@v/list")
	}
	h.Guard("git.example.com/org/private", "me", "second")
	if _, err := fetch(t, h.direct, private+"/@v/v1.1.0.info"); cacheapi.ReasonOf(err) != cacheapi.Denied {
		t.Errorf("got %v", err)
	}
	mustFetch(t, h.direct, public+"/@v/list")
	awaitRejected(t, rejected, "git.example.com/org")
}

func TestLostAccessIsReportedAndClearedByTestsThatFetchNothing(t *testing.T) {
	t.Parallel()
	probing, rejected := withProber(t)
	h := newHost(t, probing, withEntry(t, "git.example.com/team: {login: me, password: first}"))
	h.wantRelease(t, "v1.0.0")
	var blocked atomic.Bool
	blocked.Store(true)
	h.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if blocked.Load() {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
	h.release("v1.1.0")
	if _, err := fetch(t, h.direct, team+"/@v/v1.1.0.info"); cacheapi.ReasonOf(err) != cacheapi.Denied {
		t.Errorf("got %v", err)
	}
	awaitRejected(t, rejected, "git.example.com/team")
	before := h.direct.CloneBytes()
	blocked.Store(false)
	awaitRejected(t, rejected)
	if after := h.direct.CloneBytes(); after != before {
		t.Errorf("the clones have grown from %d to %d bytes", before, after)
	}
}

func TestRejectedLoginIsSentOnceAndItsReplacementIsTestedImmediately(t *testing.T) {
	t.Parallel()
	for kind, format := range map[string]string{
		"entry": "git.example.com: {login: me, password: %s}\n",
		"netrc": "machine git.example.com login me password %s\n",
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			file := filepath.Join(t.TempDir(), kind)
			setPassword := func(password string) {
				if err := os.WriteFile(file, fmt.Appendf(nil, format, password), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			setPassword("hunter2")
			h := guardedHost(t, gitserver.Profile{Manner: gitserver.GitLab}, func(cfg *direct.Config) {
				cfg.Private = "git.example.com"
				if kind == "netrc" {
					cfg.Netrc = file
					return
				}
				var err error
				if cfg.Credentials, err = credentials.Open(credentials.Config{File: file, Private: cfg.Private}); err != nil {
					t.Fatal(err)
				}
			})
			mustFetch(t, h.direct, team+"/@v/v1.0.0.mod")
			h.Guard("git.example.com", "me", "replacement")
			var logins atomic.Int32
			h.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				if r.Header.Get("Authorization") != "" && strings.HasPrefix("git.example.com"+r.URL.Path, team) {
					logins.Add(1)
				}
				next.ServeHTTP(w, r)
			})
			h.wantListsFail(t, cacheapi.Denied, "git.example.com/other/m")
			if n := logins.Load(); n != 1 {
				t.Errorf("the test has sent %d logins, want 1", n)
			}
			replaced := time.Now()
			setPassword("replacement")
			awaitRejected(t, h.rejected)
			if d := time.Since(replaced); d > 45*time.Second {
				t.Errorf("the report ended after %v", d)
			}
		})
	}
}
