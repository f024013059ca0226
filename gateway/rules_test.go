package gateway_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/target"
)

const (
	denyZipRules  = "rules:\n  - modules: golang.org/x/mod\n    deny: Leaks credentials.\n"
	denyElseRules = "rules:\n  - modules: example.org/unrelated\n    deny: Banned.\n"
	weekOldRules  = "rules:\n  - modules: '*'\n    min-age: 7d\n"
)

// uniformAges gives every version the same age or error.
type uniformAges struct {
	since time.Time
	err   error
}

func (a uniformAges) Ages(_ context.Context, q policy.AgeQuery) ([]policy.Age, error) {
	all := make([]policy.Age, len(q.Versions))
	for i := range all {
		all[i] = policy.Age{Since: a.since, Recorded: true}
	}
	return all, a.err
}

func writeConfigFile(tb testing.TB, file, text string) string {
	tb.Helper()
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		tb.Fatal(err)
	}
	if err := os.Chtimes(file, time.Now(), time.Now()); err != nil { // uses the fake clock inside a synctest bubble
		tb.Fatal(err)
	}
	return file
}

func openZipRules(tb testing.TB, rules string, ages policy.Ages) (e *engine.Engine, file string) {
	tb.Helper()
	file = writeConfigFile(tb, filepath.Join(tb.TempDir(), "rules.yaml"), rules)
	e, err := engine.New(engine.Config{File: file, Ages: ages})
	if err != nil {
		tb.Fatal(err)
	}
	return e, file
}

func TestAddedDenyRuleBlocksAZipThatIsAlreadyInMemory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		var downloads int
		rules, file := openZipRules(t, denyElseRules, nil)
		g := newGateway(t, gateway.Config{
			Cache: &coldCache{}, Policy: rules, VanityHosts: []string{"golang.org"}, Logger: slog.New(slog.NewTextHandler(&log, nil)),
			Downloaded: func(module.Version, string, time.Time) { downloads++ },
		})
		for _, header := range [][]string{nil, {"Range", "bytes=0-1"}, {"If-None-Match", "*"}} {
			checkHeaders(t, do(g, http.MethodGet, "/"+zipName, header...), "Cache-Control", "public, max-age=60, must-revalidate")
		}
		writeConfigFile(t, file, denyZipRules)
		time.Sleep(time.Second)
		downloads = 0
		requests := [][]string{
			{http.MethodGet, "/" + zipName},
			{http.MethodHead, "/" + zipName},
			{http.MethodGet, "/" + zipName, "Range", "bytes=0-1"},
			{http.MethodGet, "/" + zipName, "If-None-Match", "*"},
			{http.MethodGet, "/" + zipName, "Disable-Module-Fetch", "true"},
			{http.MethodGet, "/cached-only//" + zipName},
			{http.MethodGet, "//" + zipName + "?x=.mod"},
			{http.MethodGet, "/golang.org/x/%6dod/%40v/v0.20.0.zi%70"},
			{http.MethodGet, "https://golang.org/" + zipName},
		}
		for _, req := range requests {
			r := do(g, req[0], req[1], req[2:]...)
			if text := body(t, r); r.StatusCode != http.StatusForbidden || req[0] == http.MethodGet && !strings.Contains(text, "Leaks credentials.") {
				t.Errorf("%v: got %d %q", req, r.StatusCode, text)
			}
			checkHeaders(t, r, "Cache-Control", "no-store", "Content-Type", "text/plain; charset=utf-8", "Etag", "")
		}
		if logged := strings.Count(log.String(), "decision=denied rule_kind=deny rule_line=2"); downloads > 0 || logged != len(requests) || int(rules.Recent()[0].GetCount()) != len(requests) {
			t.Errorf("got %d downloads, %d access log lines and the decisions %v", downloads, logged, rules.Recent())
		}
		for _, name := range []string{modName, infoName} {
			if r := do(g, http.MethodGet, "/"+name); r.StatusCode != http.StatusOK {
				t.Errorf("%s: got %d", name, r.StatusCode)
			}
		}
	})
}

func TestDryRunRuleServesTheZipAndRecordsEachRequest(t *testing.T) {
	t.Parallel()
	rules, _ := openZipRules(t, denyZipRules+"    dry-run: true\n", nil)
	g := newGateway(t, gateway.Config{Cache: &coldCache{}, Policy: rules, Private: "golang.org"})
	for range 2 {
		checkHeaders(t, do(g, http.MethodGet, "/"+zipName), "Content-Type", "application/zip", "Cache-Control", "private, max-age=60, must-revalidate")
	}
	if recent := rules.Recent(); len(recent) != 1 || !recent[0].GetDryRun() || recent[0].GetCount() != 2 {
		t.Errorf("got the decisions %v", recent)
	}
}

func TestTokensAreCheckedBeforeRules(t *testing.T) {
	t.Parallel()
	tokens, err := access.New(access.Config{File: writeConfigFile(t, filepath.Join(t.TempDir(), "tokens"), "ci "+teamToken+" *\n")})
	if err != nil {
		t.Fatal(err)
	}
	rules, _ := openZipRules(t, denyZipRules, nil)
	g := newGateway(t, gateway.Config{Access: tokens, Policy: rules})
	if r := getWithToken(g, "", "/"+zipName); r.StatusCode != http.StatusUnauthorized || len(rules.Recent()) > 0 {
		t.Errorf("without a token: got %d and %v", r.StatusCode, rules.Recent())
	}
	if r := getWithToken(g, teamToken, "/"+zipName); r.StatusCode != http.StatusForbidden || rules.Recent()[0].GetReader() != "ci" {
		t.Errorf("with a token: got %d and %v", r.StatusCode, rules.Recent())
	}
}

func TestMinimumAgeRuleServesOnlyZipsKnownToBeOldEnough(t *testing.T) {
	t.Parallel()
	notFound, busy := &cacheapi.Error{Reason: cacheapi.NotFound}, &cacheapi.Error{Reason: cacheapi.Busy}
	for name, row := range map[string]struct {
		ages   uniformAges
		mod    error
		status int
	}{
		"old":                   {uniformAges{since: time.Unix(1, 0)}, nil, http.StatusOK},
		"young":                 {uniformAges{since: time.Now()}, notFound, http.StatusForbidden},
		"unknown":               {uniformAges{}, nil, http.StatusForbidden},
		"unknown and not found": {uniformAges{}, notFound, http.StatusNotFound},
		"no nodes":              {uniformAges{err: busy}, nil, http.StatusServiceUnavailable},
	} {
		f := newFakeCache(t)
		f.serve(zipName, []byte("zip"), cacheapi.Object{})
		f.serve(modName, []byte("module m"), cacheapi.Object{})
		if row.mod != nil {
			f.fail(modName, row.mod)
		}
		rules, _ := openZipRules(t, weekOldRules, row.ages)
		r := do(newGateway(t, gateway.Config{Cache: f, Policy: rules}), http.MethodGet, "/"+zipName)
		if r.StatusCode != row.status || (len(rules.Recent()) > 0) != (row.status == http.StatusForbidden) {
			t.Errorf("%s: got %d and the decisions %v, want %d", name, r.StatusCode, rules.Recent(), row.status)
		}
	}
}

func TestOnlyAllowedZipsArePrefetched(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]bool{
		denyElseRules: true, strings.Replace(denyElseRules, "example.org/unrelated", "example.com", 1): false,
		weekOldRules: true, strings.NewReplacer("'*'", "example.com", "7d", "60d").Replace(weekOldRules): false,
	} {
		synctest.Test(t, func(t *testing.T) {
			rules, _ := openZipRules(t, text, uniformAges{since: time.Now().Add(-30 * 24 * time.Hour)})
			c := &coldCache{override: func(req cacheapi.Request) *cacheapi.Object {
				if req.Target.String() != zipName {
					return nil
				}
				return &cacheapi.Object{Source: cacheapi.Upstream, Size: largeSize, Body: seeker{}}
			}}
			g := newGateway(t, gateway.Config{Cache: c, Policy: rules, Readahead: true})
			defer g.Close()
			do(g, http.MethodHead, "/"+zipName) // a large fetch adds enough readahead budget to prefetch zips
			readGraph(g)
			if n := c.prefetched(target.Zip); (n > 0) != want || len(rules.Recent()) > 0 {
				t.Errorf("%q: %d zips were prefetched, with the decisions %v", text, n, rules.Recent())
			}
		})
	}
}

// BenchmarkHitWithRules compares memory hits with and without 1,000 rules and 1,000 tokens.
func BenchmarkHitWithRules(b *testing.B) {
	var rulesText, tokensText strings.Builder
	rulesText.WriteString(weekOldRules)
	tokensText.WriteString("ci " + teamToken + " *\n")
	for i := range 999 {
		fmt.Fprintf(&rulesText, "  - modules: example.com/m%d\n    deny: Banned.\n", i)
		fmt.Fprintf(&tokensText, "team%d %s-%d example.com/m%d\n", i, teamToken, i, i)
	}
	rules, _ := openZipRules(b, rulesText.String(), uniformAges{since: time.Unix(1, 0)})
	tokens, err := access.New(access.Config{File: writeConfigFile(b, filepath.Join(b.TempDir(), "tokens"), tokensText.String())})
	if err != nil {
		b.Fatal(err)
	}
	for _, object := range []string{modName, zipName} {
		for _, c := range []struct {
			name string
			cfg  gateway.Config
		}{{"plain", gateway.Config{}}, {"rules", gateway.Config{Policy: rules}}, {"tokens", gateway.Config{Access: tokens}}, {"both", gateway.Config{Policy: rules, Access: tokens}}} {
			b.Run(filepath.Ext(object)[1:]+"/"+c.name, func(b *testing.B) {
				c.cfg.Cache = &coldCache{}
				g, err := gateway.New(c.cfg)
				if err != nil {
					b.Fatal(err)
				}
				r, w := httptest.NewRequest(http.MethodGet, "/"+object, nil), &sink{http.Header{}}
				r.Header.Set("Authorization", "Bearer "+teamToken)
				b.ReportAllocs()
				for b.Loop() {
					clear(w.header)
					g.ServeHTTP(w, r)
				}
				if w.header["Etag"] == nil {
					b.Fatalf("the object was not served: %v", w.header)
				}
			})
		}
	}
}
