package gateway_test

import (
	"context"
	"net/http"
	"path/filepath"
	"testing"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
)

func TestVanityHostDoesNotNameAnUnreadableParentModule(t *testing.T) {
	t.Parallel()
	readers, err := access.New(access.Config{File: writeConfigFile(t, filepath.Join(t.TempDir(), "tokens"), "team "+teamToken+" go.example.com/lib/pkg\n")})
	if err != nil {
		t.Fatal(err)
	}
	g := newGateway(t, gateway.Config{Cache: vanityCache(t), VanityHosts: []string{"go.example.com"}, Access: readers})
	for path, want := range map[string]int{"/lib/pkg": 404, "/lib/pkg?go-get=1": 502, "/lib?go-get=1": 403} {
		if r := do(g, http.MethodGet, "http://go.example.com"+path, "Authorization", "Bearer "+teamToken); r.StatusCode != want {
			t.Errorf("%s: got %d %q, want %d", path, r.StatusCode, body(t, r), want)
		}
	}
}

func TestPrivateVanityPathStaysOutOfSharedCachesAndBrowsersFetchNothing(t *testing.T) {
	t.Parallel()
	g := newGateway(t, gateway.Config{Cache: vanityCache(t), VanityHosts: []string{"go.example.com"}, Private: "go.example.com"})
	checkHeaders(t, do(g, http.MethodGet, "http://go.example.com/typo?go-get=1"), "Cache-Control", "private, max-age=60")
	if got := versionsAt(t, g, "http://go.example.com/new"); got != "404" {
		t.Errorf("a browser got %q for an uncached module", got)
	}
}

// failingKind fails the requests for one kind of file.
type failingKind struct {
	*agedModule

	kind target.Kind
	err  error
}

func (f failingKind) Get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	if req.Target.Kind == f.kind {
		return nil, f.err
	}
	return f.agedModule.Get(ctx, req)
}

func TestFilteredLatestIsNeitherGuessedNorAbsentIfOneFileFails(t *testing.T) {
	t.Parallel()
	for _, kind := range []target.Kind{target.Latest, target.List, target.Mod, target.Info} {
		for _, reason := range []cacheapi.Reason{cacheapi.Internal, cacheapi.Busy, cacheapi.Broken, cacheapi.Slow} {
			m := &agedModule{listed: "v1.0.0 v1.1.0", latest: "v1.1.0", young: "v1.1.0"}
			rules, _ := openZipRules(t, weekOldRules, m)
			g := newGateway(t, gateway.Config{Policy: rules, Cache: failingKind{m, kind, &cacheapi.Error{Reason: reason}}})
			if r := do(g, http.MethodGet, "/"+aged+"/@latest"); r.StatusCode < http.StatusInternalServerError {
				t.Errorf("%v is %v: got %d %q", kind, reason, r.StatusCode, body(t, r))
			}
		}
	}
}

func TestBranchIsNotServedIfItsAgeIsUnavailable(t *testing.T) {
	t.Parallel()
	for reason := range cacheapi.Purged + 1 {
		m := &agedModule{latest: headCommit, agesErr: &cacheapi.Error{Reason: reason}}
		if got := versionsAt(t, m.gateway(t, "", gateway.Config{}), weekOld+"/@v/main.info"); got != "503" {
			t.Errorf("%v: got %q, want 503", reason, got)
		}
	}
}

func TestFilteredResponseIsNotReusedAfterAPurgeOrAChangeOfRules(t *testing.T) {
	t.Parallel()
	for change, want := range map[string]string{"none": "v1.0.0", "purge": "503", "rules": "503"} {
		m, purges := &agedModule{listed: "v1.0.0 v1.1.0", latest: "v1.1.0", young: "v1.1.0"}, &fakePurges{}
		rules, _ := openZipRules(t, weekOldRules, m)
		g := newGateway(t, gateway.Config{Policy: rules, Cache: m, Purges: purges})
		versionsAt(t, g, "/"+aged+"/@latest")
		m.agesErr = &cacheapi.Error{Reason: cacheapi.Busy}
		switch change {
		case "purge":
			purges.add("v1.0.0")
		case "rules":
			rules.Drop(purges.purged)
		}
		if got := versionsAt(t, g, "/"+aged+"/@latest"); got != want {
			t.Errorf("%s: got %q, want %q", change, got, want)
		}
	}
}
