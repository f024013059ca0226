package gateway_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/controlplane/gatewayconfig"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/target"
)

const (
	aged        = "example.com/m"
	weekOld     = "/-/age/7d/" + aged
	firstCommit = "v0.0.0-20200101000000-aaaaaaaaaaaa"
	midCommit   = "v0.0.0-20210101000000-bbbbbbbbbbbb"
	headCommit  = "v0.0.0-20220101000000-cccccccccccc"
	laterCommit = "v0.0.0-20230101000000-dddddddddddd"
)

// agedModule is a fake Cache with one module, and also reports the ages of its versions. Fields
// that hold several versions separate them with spaces.
type agedModule struct {
	listed, young, known, uncached string
	latest                         string // the version that @latest and every query resolve to
	retract                        string // version that the go.mod of the latest version retracts
	agesErr, modErr                error
	lookups                        int
}

func (m *agedModule) Get(_ context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	var text string
	t := req.Target
	switch {
	case t.Path != aged:
		return nil, &cacheapi.Error{Reason: cacheapi.NotFound}
	case req.Mode == cacheapi.OnlyIfCached && t.Version != "" && t.Version == m.uncached:
		return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
	case t.Kind == target.List:
		text = listOf(m.listed)
	case t.Kind == target.Latest, t.Kind == target.Query:
		text = infoOf(m.latest)
	case t.Kind == target.Info:
		text = infoOf(t.Version)
	case t.Kind == target.Mod && m.modErr != nil:
		return nil, m.modErr
	case t.Kind == target.Mod && t.Version == m.latest && m.retract != "":
		text = "module " + aged + "\nretract " + m.retract + "\n"
	default:
		text = "module " + aged + "\ngo 1.21\n"
	}
	return storedObject([]byte(text), cacheapi.Object{TTL: time.Minute}), nil
}

func (m *agedModule) Ages(_ context.Context, q policy.AgeQuery) ([]policy.Age, error) {
	m.lookups++
	ages, young, now := make([]policy.Age, len(q.Versions)), strings.Fields(m.young), time.Now()
	for i, v := range q.Versions {
		ages[i] = policy.Age{Since: now.Add(-30 * 24 * time.Hour), Basis: policy.AgeFromTree}
		if slices.Contains(young, v) {
			ages[i].Since = now.Add(-48 * time.Hour)
		}
	}
	return ages, m.agesErr
}

func (m *agedModule) gateway(tb testing.TB, rules string, cfg gateway.Config) *gateway.Gateway {
	tb.Helper()
	var file string
	if rules != "" {
		file = filepath.Join(tb.TempDir(), "rules.yaml")
		if err := os.WriteFile(file, []byte("rules: ["+rules+"]\n"), 0o600); err != nil {
			tb.Fatal(err)
		}
	}
	var err error
	if cfg.Policy, err = engine.New(engine.Config{File: file, Ages: m}); err != nil {
		tb.Fatal(err)
	}
	cfg.Cache = m
	cfg.KnownVersions = func(context.Context, string) ([]string, error) { return strings.Fields(m.known), nil }
	cfg.IsLocal = isAlwaysLocal
	g, err := gateway.New(cfg)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(g.Close)
	return g
}

func listOf(versions string) string {
	return strings.TrimPrefix(strings.ReplaceAll(versions, " ", "\n")+"\n", "\n")
}

func infoOf(version string) string { return `{"Version":"` + version + `"}` }

// versionsAt returns the versions in a response, or its status if that is not 200.
func versionsAt(t *testing.T, g http.Handler, path string) string {
	t.Helper()
	r := do(g, http.MethodGet, path)
	switch text := body(t, r); {
	case r.StatusCode != http.StatusOK:
		return strconv.Itoa(r.StatusCode)
	case strings.HasPrefix(text, "{"):
		return target.VersionOf([]byte(text))
	default:
		return strings.Join(strings.Fields(text), " ")
	}
}

func TestListAndLatestAreFilteredByRulesAndByTheMinimumAgeInTheURL(t *testing.T) {
	t.Parallel()
	const (
		three   = "v1.0.0 v1.1.0 v1.2.0"
		commits = firstCommit + " " + laterCommit + " " + midCommit + " " + headCommit
		minAge  = `{modules: "*", min-age: 7d}`
		denyAll = `{modules: "*", deny: Not approved.}`
		denyTop = `{modules: example.com/m, versions: ">=v1.2.0", deny: Broken.}`
	)
	tagged := agedModule{listed: three, latest: "v1.2.0", young: "v1.2.0"}
	untagged := agedModule{latest: headCommit, young: headCommit, known: commits, uncached: midCommit}
	for name, test := range map[string]struct {
		module                      agedModule
		rules, prefix, list, latest string
	}{
		"no policy":               {tagged, "", "", three, "v1.2.0"},
		"prefix":                  {tagged, "", "/-/age/7d", "v1.0.0 v1.1.0", "v1.1.0"},
		"short prefix":            {tagged, "", "/-/age/36h", three, "v1.2.0"},
		"prefix, cached-only":     {tagged, "", "/-/age/7d/cached-only", "v1.0.0 v1.1.0", "v1.1.0"},
		"cached-only, prefix":     {tagged, "", "/cached-only/-/age/7d", "v1.0.0 v1.1.0", "v1.1.0"},
		"longest prefix wins":     {tagged, "", "/-/age/7d//-/age/1h", "v1.0.0 v1.1.0", "v1.1.0"},
		"rule":                    {tagged, minAge, "", "v1.0.0 v1.1.0", "v1.1.0"},
		"prefix cannot loosen":    {tagged, minAge, "/-/age/1h", "v1.0.0 v1.1.0", "v1.1.0"},
		"nothing old enough":      {tagged, minAge, "/-/age/60d", "", "404"},
		"denied":                  {tagged, denyTop, "", "v1.0.0 v1.1.0", "v1.1.0"},
		"all denied":              {tagged, denyAll, "", three, "v1.2.0"},
		"denied or young":         {tagged, denyTop, "/-/age/60d", "", "404"},
		"dry run":                 {tagged, `{modules: "*", min-age: 7d, dry-run: true}`, "", three, "v1.2.0"},
		"hidden retraction":       {agedModule{listed: three, latest: "v1.2.0", young: "v1.2.0", retract: "v1.1.0"}, minAge, "", "v1.0.0", "v1.0.0"},
		"@latest ahead of list":   {agedModule{listed: "v1.0.0", latest: "v1.2.0", young: "v1.2.0"}, minAge, "", "v1.0.0", "v1.0.0"},
		"untagged":                {untagged, minAge, "", "", midCommit},
		"untagged, cached-only":   {untagged, minAge, "/cached-only", "", firstCommit},
		"untagged, all young":     {untagged, "", "/-/age/60d", "", "404"},
		"untagged, all denied":    {untagged, denyAll, "", "", headCommit},
		"commit instead of a tag": {agedModule{listed: "v1.0.0", latest: "v1.0.0", young: "v1.0.0", known: commits}, minAge, "", "", "404"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g := test.module.gateway(t, test.rules, gateway.Config{})
			for range 2 { // first from Config.Cache, then from the gateway's memory
				for path, want := range map[string]string{
					aged + "/@v/list": test.list, aged + "/@latest": test.latest, aged + "/@v/latest.info": test.latest,
					aged + "/@v/v1.2.0.info": "v1.2.0", aged + "/sub/@v/list": "404", aged + "/sub/@latest": "404", aged + "/sub/@v/main.info": "404",
				} {
					if got := versionsAt(t, g, test.prefix+"/"+path); got != want {
						t.Errorf("%s: got %q, want %q", path, got, want)
					}
				}
			}
		})
	}
}

func TestFilteredListHasTheETagOfItsFilteredContent(t *testing.T) {
	t.Parallel()
	for name, memory := range map[string]int64{"memory": 0, "no memory": -1} {
		m := &agedModule{listed: "v1.0.0 v1.1.0", latest: "v1.1.0", young: "v1.1.0"}
		g := m.gateway(t, "", gateway.Config{Memory: memory, Private: aged})
		for _, method := range []string{http.MethodGet, http.MethodHead} {
			checkHeaders(t, do(g, method, weekOld+"/@v/list"),
				"Etag", digest("v1.0.0\n"), "Content-Length", "7", "Cache-Control", "private, max-age=60, must-revalidate")
		}
		for etag, want := range map[string]int{digest("v1.0.0\n"): http.StatusNotModified, digest(listOf(m.listed)): http.StatusOK} {
			if r := do(g, http.MethodGet, weekOld+"/@v/list", "If-None-Match", etag); r.StatusCode != want {
				t.Errorf("%s, If-None-Match %s: got %d, want %d", name, etag, r.StatusCode, want)
			}
		}
		checkHeaders(t, do(g, http.MethodGet, weekOld+"/@latest"), "Etag", digest(infoOf("v1.0.0")), "Content-Type", "application/json")
		lookups := m.lookups
		if got := versionsAt(t, g, "/"+aged+"/@v/list"); got != m.listed || m.lookups != lookups {
			t.Errorf("%s, without the prefix: got %q after %d lookups", name, got, m.lookups-lookups)
		}
	}
}

func TestListTooLargeForMemoryIsFiltered(t *testing.T) {
	t.Parallel()
	old := "v1.0.0-" + strings.Repeat("a", cacheapi.MaxText) + " v1.0.0"
	m := &agedModule{listed: old + " v1.1.0", latest: "v1.1.0", young: "v1.1.0"}
	if got := versionsAt(t, m.gateway(t, "", gateway.Config{}), weekOld+"/@v/list"); got != old {
		t.Errorf("got %d bytes, want %d", len(got), len(old))
	}
}

func TestGatewayServesThePreviousListOr503IfAgeFilteringFails(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(*agedModule){
		"age":        func(m *agedModule) { m.agesErr = &cacheapi.Error{Reason: cacheapi.Broken} },
		"absent age": func(m *agedModule) { m.agesErr = &cacheapi.Error{Reason: cacheapi.NotFound} },
		"go.mod":     func(m *agedModule) { m.modErr = &cacheapi.Error{Reason: cacheapi.Slow} },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				m := &agedModule{listed: "v1.0.0 v1.1.0", latest: "v1.1.0", young: "v1.1.0 v1.2.0"}
				g := m.gateway(t, "", gateway.Config{})
				versionsAt(t, g, weekOld+"/@v/list")
				m.listed, m.latest = m.listed+" v1.2.0", "v1.2.0"
				fail(m)
				time.Sleep(2 * time.Minute)
				for path, want := range map[string]string{weekOld + "/@v/list": "v1.0.0", weekOld + "/@latest": "503", "/-/age/8d/" + aged + "/@v/list": "503"} {
					if got := versionsAt(t, g, path); got != want {
						t.Errorf("%s: got %q, want %q", path, got, want)
					}
				}
				checkHeaders(t, do(g, http.MethodGet, weekOld+"/@v/list"), "Cache-Status", "ringmod; fwd=stale; detail=memory")
				time.Sleep(cacheapi.MaxStale)
				if got := versionsAt(t, g, weekOld+"/@v/list"); got != "503" {
					t.Errorf("after a week: got %q, want 503", got)
				}
			})
		})
	}
}

func TestAgePrefixRejectsRecentBranchHeadsButServesExactVersions(t *testing.T) {
	t.Parallel()
	public, err := gatewayconfig.ParsePublicURL("https://example.com/go")
	if err != nil {
		t.Fatal(err)
	}
	m := &agedModule{listed: "v1.0.0 v1.1.0 v1.1.1", latest: "v1.1.1", young: "v1.1.1"}
	g := m.gateway(t, "", gateway.Config{PublicURL: public, Sumdbs: []string{"sum.golang.org"}})
	for path, want := range map[string]int{
		weekOld + "/@v/main.info": 403, "/-/age/1d/" + aged + "/@v/main.info": 200, weekOld + "/@v/0123abcd.info": 200,
		weekOld + "/@v/v1.1.1.info": 200, weekOld + "/@v/v1.1.1.mod": 200, weekOld + "/@v/v1.1.1.zip": 200,
		"/-/age/7d/sumdb/sum.golang.org/supported": 200, "/-/age/7d/sumdb/other.example.com/supported": 404,
		"/-/age/7d": 200, "/-/age/7d/": 200, "/-/age": 400, "/-/age/7": 400, "/-/age/" + aged + "/@v/list": 400,
		"/-/age/week/" + aged + "/@v/list": 400, "/-/age/-7d/" + aged + "/@latest": 400, "/-/age/7/sumdb/sum.golang.org/supported": 400,
	} {
		for _, prefix := range []string{"", "/go"} {
			if r := do(g, http.MethodGet, prefix+path); r.StatusCode != want {
				t.Errorf("%s%s: got %d %q, want %d", prefix, path, r.StatusCode, body(t, r), want)
			}
		}
	}
	if got := versionsAt(t, g, weekOld+"/@v/v1.1.info"); got != "v1.1.0" {
		t.Errorf("version prefix: got %q, want v1.1.0", got)
	}
	if got := body(t, do(g, http.MethodGet, "/go/-/age/7d")); !strings.Contains(got, "GOPROXY=https://example.com/go/-/age/7d\n") {
		t.Errorf("the hint lacks the URL: %s", got)
	}
}

// BenchmarkFilteredList filters 2,000 versions whose ages are known.
func BenchmarkFilteredList(b *testing.B) {
	var versions []string
	for i := range 1000 {
		versions = append(versions, fmt.Sprintf("v1.%d.0-rc.1", i), fmt.Sprintf("v1.%d.0", i))
	}
	young := strings.Join(versions[1995:], " ")
	latest := versions[1999]
	slices.Sort(versions) // string order, because the public mirror does not sort lists by semantic version
	m := &agedModule{listed: strings.Join(versions, " "), young: young, latest: latest, retract: "v1.996.0"}
	g := m.gateway(b, `{modules: "*", min-age: 7d}`, gateway.Config{})
	for _, name := range []string{"@v/list", "@latest"} {
		b.Run(name, func(b *testing.B) {
			r := httptest.NewRequest(http.MethodGet, "/"+aged+"/"+name, nil)
			b.ReportAllocs()
			for b.Loop() {
				w := httptest.NewRecorder()
				if g.ServeHTTP(w, r); w.Code != http.StatusOK {
					b.Fatal(w.Body)
				}
			}
		})
	}
}
