package engine_test

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
)

// cluster fakes the go.mod files, ages and inventory of a cluster. A name such as "lib@v1.0.0"
// stands for a version of example.com/lib. Versions are a year old unless they are in since.
type cluster struct {
	mu       sync.Mutex
	requires map[string]string    // space-separated names
	since    map[string]time.Time // zero if undated
	stored   []string
	started  []string
	fetched  []string      // the paths of the requests that may go upstream
	listTime time.Duration // of the inventory
	calls    int           // that read a go.mod or the inventory
}

func versionOf(name string) module.Version {
	p, version, _ := strings.Cut(name, "@")
	return module.Version{Path: "example.com/" + p, Version: version}
}

func nameOf(m module.Version) string { return strings.TrimPrefix(m.String(), "example.com/") }

func (c *cluster) Ages(_ context.Context, q policy.AgeQuery) (all []policy.Age, _ error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !q.CachedOnly {
		c.fetched = append(c.fetched, q.Path)
	}
	for _, version := range q.Versions {
		since, ok := c.since[nameOf(module.Version{Path: q.Path, Version: version})]
		if !ok {
			since = time.Now().Add(-365 * day)
		}
		all = append(all, policy.Age{Since: since, Recorded: !since.IsZero()})
	}
	return all, nil
}

func (c *cluster) get(_ context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls++
	if req.Mode != cacheapi.OnlyIfCached {
		c.fetched = append(c.fetched, req.Target.Path)
	}
	var text strings.Builder
	for name := range strings.FieldsSeq(c.requires[nameOf(req.Target.Module())]) {
		fmt.Fprintln(&text, "require", versionOf(name).Path, versionOf(name).Version)
	}
	return &cacheapi.Object{Size: -1, Body: io.NopCloser(strings.NewReader(text.String()))}, nil
}

// gateway returns a new Engine. Its database knows lib@v1.0.1 as a fix, and evil as malware.
func (c *cluster) gateway(t *testing.T, rules string) *engine.Engine {
	t.Helper()
	d := &database{}
	d.current.Store(vulndbtest.Snapshot(t, time.Now(),
		vulndbtest.Record{ID: "GO-2000-1", Module: "example.com/lib", Fixed: "v1.0.1"}, vulndbtest.Record{ID: "MAL-2000-1", Module: "example.com/evil"}))
	private := privacy.New("example.com/private*")
	private.Learn("example.com/private,example.com/private2")
	e, _ := open(t, rules, engine.Config{
		Ages: c, VulnDB: d, Get: c.get,
		Private:    private,
		StartAging: func(m module.Version) { c.started = append(c.started, nameOf(m)) },
		Stored: func(context.Context, []string) (versions []module.Version, _ error) {
			c.calls++
			time.Sleep(c.listTime)
			for _, name := range c.stored {
				versions = append(versions, versionOf(name))
			}
			return versions, nil
		},
	})
	return e
}

func youngVersions(names string) map[string]time.Time {
	since := map[string]time.Time{}
	for name := range strings.FieldsSeq(names) {
		since[name] = time.Now()
	}
	return since
}

func serves(t *testing.T, e *engine.Engine, name string) bool {
	t.Helper()
	m := versionOf(name)
	v, err := e.CheckZip(t.Context(), m.Path+"/@v/"+m.Version+".zip", false, nil)
	if err != nil {
		t.Fatal(err)
	}
	return v == nil || !v.Denied
}

// offered returns the versions in q that are not denied.
func offered(t *testing.T, e *engine.Engine, q engine.Query) (versions []string) {
	t.Helper()
	decisions, err := e.Decide(t.Context(), q)
	if err != nil {
		t.Fatal(err)
	}
	for i, d := range decisions {
		if !d.Denied {
			versions = append(versions, q.Versions[i])
		}
	}
	return versions
}

const fixRules = "rules: [{modules: example.com/banned, deny: Banned.}, {modules: example.com/lib, vulnerable: deny}, {modules: '*', min-age: 7d}]\n"

func TestFixExemptsExactlyTheAllowedVersionsThatItRequiresOnAnyGateway(t *testing.T) {
	t.Parallel()
	results := map[string]bool{
		"lib@v1.0.1": true, "dep@v1.1.0": true, "deep@v1.0.0": true,
		"lib@v1.0.2": false, "dep@v1.2.0": false, "banned@v1.0.0": false, "evil@v1.0.0": false, "behind@v1.0.0": false,
	}
	for name, served := range results {
		c := &cluster{
			requires: map[string]string{
				"lib@v1.0.1": "dep@v1.1.0 banned@v1.0.0 evil@v1.0.0", "lib@v1.0.2": "dep@v1.2.0", "dep@v1.1.0": "deep@v1.0.0 lib@v1.0.1",
				"banned@v1.0.0": "behind@v1.0.0", "evil@v1.0.0": "behind@v1.0.0",
			},
			since:  youngVersions("lib@v1.0.1 lib@v1.0.2 dep@v1.1.0 dep@v1.2.0 deep@v1.0.0 banned@v1.0.0 evil@v1.0.0 behind@v1.0.0"),
			stored: []string{"lib@v1.0.1", "lib@v1.0.2"},
		}
		if got := serves(t, c.gateway(t, fixRules), name); got != served {
			t.Errorf("%s: served %v, want %v", name, got, served)
		}
		c.stored = nil
		q := engine.Query{Path: versionOf(name).Path, Versions: []string{versionOf(name).Version}, Build: []module.Version{versionOf("lib@v1.0.1")}}
		if got := len(offered(t, c.gateway(t, fixRules), q)) == 1; got != served {
			t.Errorf("%s: passes a check %v, want %v", name, got, served)
		}
	}
}

func TestRequirementOfAFixIsServedOnceTheFixIsStoredButIsNotListed(t *testing.T) {
	t.Parallel()
	c := &cluster{requires: map[string]string{"lib@v1.0.1": "dep@v1.1.0"}, since: youngVersions("lib@v1.0.1 dep@v1.1.0")}
	e := c.gateway(t, fixRules)
	before := serves(t, e, "dep@v1.1.0")
	c.stored = []string{"lib@v1.0.1"}
	if after := serves(t, e, "dep@v1.1.0"); before || !after {
		t.Errorf("served %v before the fix was stored, and %v after it", before, after)
	}
	for path, version := range map[string]string{"example.com/lib": "v1.0.1", "example.com/dep": "v1.0.0"} {
		q := engine.Query{Path: path, Versions: []string{version, "v1.1.0"}, Offer: true}
		if got := offered(t, e, q); got[0] != version || path == "example.com/dep" && len(got) != 1 {
			t.Errorf("%s: got %v", path, got)
		}
	}
	c.stored = nil
	e.Drop(func(name string) bool { return strings.HasPrefix(name, "example.com/lib/") })
	if serves(t, e, "dep@v1.1.0") {
		t.Error("the exemption outlived the purge of the fix")
	}
}

func TestRepeatedRefusalsListTheInventoryAFractionOfTheTimeAndSeeNewFixes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{requires: map[string]string{"lib@v1.0.1": "dep@v1.1.0"}, since: youngVersions("lib@v1.0.1 dep@v1.1.0"), listTime: 100 * time.Millisecond}
		e := c.gateway(t, fixRules)
		var clients sync.WaitGroup
		for range 100 {
			clients.Go(func() { serves(t, e, "dep@v1.1.0") })
			time.Sleep(c.listTime)
		}
		clients.Wait()
		if c.calls > 21 {
			t.Errorf("100 refusals caused %d listings", c.calls)
		}
		c.stored = []string{"lib@v1.0.1"}
		if !serves(t, e, "dep@v1.1.0") {
			t.Error("a requirement of the new fix was refused")
		}
	})
}

func TestExemptVersionIsHiddenUntilItsRequirementsAreAllowed(t *testing.T) {
	t.Parallel()
	const all = "{modules: '*', min-age: 7d}]\n"
	for name, test := range map[string]struct{ module, rules string }{
		"no minimum age": {"m", "rules: [{modules: example.com/m, min-age: 0}, " + all},
		"shorter age":    {"m", "rules: [{modules: example.com/m, min-age: 1h}, " + all},
		"no rule":        {"m", "rules: [{modules: example.com/dep, min-age: 7d}]\n"},
		"exception":      {"m", "rules: [" + all + "exceptions: [{modules: example.com/m, versions: '>=v1.0.0', reason: Urgent., expires: 2000-03-01}]\n"},
		"private":        {"private", "rules: [" + all},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := &cluster{
					requires: map[string]string{test.module + "@v1.0.1": "dep@v1.1.0", test.module + "@v1.0.2": "private2@v1.0.0", "private2@v1.0.0": "dep@v1.1.0"},
					since:    youngVersions("m@v1.0.0 m@v1.0.1 m@v1.0.2 dep@v1.1.0"),
				}
				e, q := c.gateway(t, test.rules), engine.Query{Path: "example.com/" + test.module, Versions: []string{"v1.0.0", "v1.0.1", "v1.0.2"}, Offer: true}
				time.Sleep(day)
				if got := offered(t, e, q); !e.Applies(q.Path) || !slices.Equal(got, q.Versions[:1]) || !serves(t, e, test.module+"@v1.0.2") {
					t.Errorf("got %v, want only the first version listed and all served", got)
				}
				time.Sleep(6 * day)
				if got := offered(t, e, q); !slices.Equal(got, q.Versions) {
					t.Errorf("a week later: got %v", got)
				}
			})
		})
	}
}

func TestRequirementsOfAPrivateModuleAreFetchedOnlyIfTheNodesKeepThemPrivate(t *testing.T) {
	t.Parallel()
	for rules, listed := range map[string]int{minAge: 1, "rules: [{modules: example.com/private, min-age: 1d}, {modules: '*', min-age: 7d}]\n": 0} {
		c := &cluster{
			requires: map[string]string{
				"private@v1.0.0":  "secret@v1.0.0 private2@v1.0.0 private-on-gateway@v1.0.0",
				"private2@v1.0.0": "secret2@v1.0.0", "private-on-gateway@v1.0.0": "secret3@v1.0.0",
			},
			since: map[string]time.Time{"private@v1.0.0": {}, "secret@v1.0.0": {}, "secret2@v1.0.0": {}},
		}
		got := offered(t, c.gateway(t, rules), engine.Query{Path: "example.com/private", Versions: []string{"v1.0.0"}, Offer: true})
		if len(got) != listed || listed == 1 && !slices.Contains(c.fetched, "example.com/private2") {
			t.Errorf("%s: listed %v after fetching %v", rules, got, c.fetched)
		}
		for _, name := range slices.Concat(c.fetched, c.started) {
			if strings.Contains(name, "secret") || strings.Contains(name, "on-gateway") {
				t.Errorf("%s: fetched %s", rules, name)
			}
		}
	}
}

func TestOrdinaryListReadsNoRequirements(t *testing.T) {
	t.Parallel()
	c := &cluster{since: youngVersions("m@v1.1.0")}
	got := offered(t, c.gateway(t, fixRules), engine.Query{Path: path, Versions: []string{"v1.0.0", "v1.1.0"}, Offer: true})
	if len(got) != 1 || c.calls > 0 || len(c.started) > 0 {
		t.Errorf("got %v after %d calls, and started %v", got, c.calls, c.started)
	}
}

func TestListStartsTheAgesOfOnlyTheNewestUndatedVersions(t *testing.T) {
	t.Parallel()
	c := &cluster{requires: map[string]string{"m@v1.999.1": "dep@v1.0.0"}, since: map[string]time.Time{"dep@v1.0.0": {}}}
	e, q := c.gateway(t, minAge), engine.Query{Path: path, Offer: true, CachedOnly: true}
	for i := range 2000 {
		version := fmt.Sprintf("v1.%d.%d", i/2, i%2)
		q.Versions, c.since["m@"+version] = append(q.Versions, version), time.Time{}
	}
	delete(c.since, "m@v1.5.0")
	if offered(t, e, q); len(c.started) > 0 {
		t.Errorf("a cached-only list started %v", c.started)
	}
	q.CachedOnly = false
	offered(t, e, q)
	if len(c.started) != 10 || !slices.Equal(c.started[:3], []string{"m@v1.999.1", "dep@v1.0.0", "m@v1.999.0"}) || c.started[9] != "m@v1.5.1" {
		t.Errorf("started %v, want eight releases, a requirement and the patch of the dated version", c.started)
	}
	for _, name := range c.started {
		c.since[name] = time.Now()
	}
	c.started = nil
	if offered(t, e, q); len(c.started) > 0 {
		t.Errorf("the next list started %v", c.started)
	}
}

func TestOnlyZipsThatAreOldEnoughArePrefetched(t *testing.T) {
	t.Parallel()
	e := (&cluster{since: youngVersions("m@v1.1.0")}).gateway(t, minAge)
	for object, want := range map[string]bool{zip: true, path + "/@v/v1.1.0.zip": false} {
		if got := e.MayPrefetch(t.Context(), object) && e.ConfirmPrefetch(t.Context(), object); got != want {
			t.Errorf("%s: got %v, want %v", object, got, want)
		}
	}
}
