package node_test

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
)

const listName = "example.com/m/@v/list"

// step is one request for a list, and its expected result.
type step struct {
	after   time.Duration
	change  func(*scriptedUpstream)
	body    string // empty if an error is expected
	reason  cacheapi.Reason
	stale   bool
	fetched int           // expected total of upstream requests, including a background fetch that this step starts
	took    time.Duration // expected latency; checked only if stale is set
}

func TestListIsRefetchedOrServedStaleDependingOnItsAge(t *testing.T) {
	t.Parallel()
	down := func(s *scriptedUpstream) {
		s.fail = &cacheapi.Error{Reason: cacheapi.Broken, Text: "connection refused"}
	}
	up := func(s *scriptedUpstream) { s.fail, s.delay = nil, 0 }
	grow := func(s *scriptedUpstream) { s.bodies[listName] = []byte("v1.0.0\nv1.1.0\n") }
	unresponsive := func(s *scriptedUpstream) {
		down(s)
		s.delay = 30 * time.Second
	}
	slow := func(s *scriptedUpstream) { grow(s); s.delay = 55 * time.Second }
	gone := func(s *scriptedUpstream) { delete(s.bodies, listName) }
	tests := []struct {
		name  string
		steps []step
	}{
		{"refreshed in the background before it is a minute old", []step{
			{body: "v1.0.0\n", fetched: 1},
			{after: 44 * time.Second, change: grow, body: "v1.0.0\n", fetched: 1},
			{after: 2 * time.Second, body: "v1.0.0\n", fetched: 2},
			{after: time.Second, body: "v1.0.0\nv1.1.0\n", fetched: 2},
		}},
		{"refreshed first when more than a minute old", []step{
			{body: "v1.0.0\n", fetched: 1},
			{after: 61 * time.Second, change: grow, body: "v1.0.0\nv1.1.0\n", fetched: 2},
		}},
		{"a slow upstream is awaited", []step{
			{body: "v1.0.0\n", fetched: 1},
			{after: 2 * time.Minute, change: slow, body: "v1.0.0\nv1.1.0\n", fetched: 2},
		}},
		{"an unresponsive upstream delays later clients only long enough to see a recovery", []step{
			{body: "v1.0.0\n", fetched: 1},
			{after: time.Hour, change: unresponsive, body: "v1.0.0\n", stale: true, fetched: 2, took: 30 * time.Second},
			{after: time.Second, body: "v1.0.0\n", stale: true, fetched: 2},
			{after: 10 * time.Second, body: "v1.0.0\n", stale: true, fetched: 3, took: 10 * time.Second},
			{after: 10 * time.Second, body: "v1.0.0\n", stale: true, fetched: 3},
			{after: 20 * time.Second, change: up, body: "v1.0.0\n", fetched: 4},
		}},
		{"waits for upstream when it is too old", []step{
			{body: "v1.0.0\n", fetched: 1},
			{after: 12 * time.Minute, change: grow, body: "v1.0.0\nv1.1.0\n", fetched: 2},
		}},
		{"stale for as long as upstream fails", []step{
			{body: "v1.0.0\n", fetched: 1},
			{after: 24 * time.Hour, change: down, body: "v1.0.0\n", stale: true, fetched: 2},
			{after: time.Second, body: "v1.0.0\n", stale: true, fetched: 2},
			{after: 10 * time.Second, body: "v1.0.0\n", stale: true, fetched: 3},
			{after: 700 * 24 * time.Hour, body: "v1.0.0\n", stale: true, fetched: 4},
			{after: 10 * time.Second, change: up, body: "v1.0.0\n", fetched: 5},
		}},
		{"404 is cached for a minute", []step{
			{change: gone, reason: cacheapi.NotFound, fetched: 1},
			{after: 59 * time.Second, change: grow, reason: cacheapi.NotFound, fetched: 1},
			{after: 2 * time.Second, body: "v1.0.0\nv1.1.0\n", fetched: 2},
		}},
		{"404 is cached even if a stale list exists", []step{
			{body: "v1.0.0\n", fetched: 1},
			{after: 2 * time.Minute, change: gone, reason: cacheapi.NotFound, fetched: 2},
			{after: time.Second, reason: cacheapi.NotFound, fetched: 2},
			{after: 50 * time.Second, reason: cacheapi.NotFound, fetched: 2},
		}},
		{"upstream failure is not cached", []step{
			{change: down, reason: cacheapi.Broken, fetched: 1},
			{change: up, body: "v1.0.0\n", fetched: 2},
		}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				script := newScripted(map[string]string{listName: "v1.0.0\n"})
				n, _ := newNode(t, node.Config{Source: script})
				for i, s := range test.steps {
					time.Sleep(s.after)
					if s.change != nil {
						script.set(func() { s.change(script) })
					}
					start := time.Now()
					body, obj, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(listName)})
					if took := time.Since(start); s.stale && took != s.took {
						t.Errorf("step %d: response after %v, want %v", i, took, s.took)
					}
					synctest.Wait()
					if s.body == "" {
						if err == nil || cacheapi.ReasonOf(err) != s.reason {
							t.Errorf("step %d: %q, %v, want reason %v", i, body, err, s.reason)
						}
					} else if err != nil || string(body) != s.body || obj.Stale != s.stale {
						t.Errorf("step %d: %q, %v, want %q, stale %v", i, body, err, s.body, s.stale)
					}
					if got := script.count(listName); got != s.fetched {
						t.Errorf("step %d: %d upstream requests, want %d", i, got, s.fetched)
					}
				}
			})
		})
	}
}

func TestConcurrentListRequestsShareOneUpstreamFetch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		script := newScripted(map[string]string{listName: "v1.0.0\n"})
		script.delay = time.Second
		n, _ := newNode(t, node.Config{Source: script})
		for range 100 {
			go func() {
				if body, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(listName)}); err != nil || string(body) != "v1.0.0\n" {
					t.Errorf("read %q, %v", body, err)
				}
			}()
		}
		time.Sleep(2 * time.Second)
		synctest.Wait()
		if got := script.count(listName); got != 1 {
			t.Errorf("%d upstream requests, want 1", got)
		}
	})
}

// slowBodies is an upstream whose response bodies pause before EOF.
type slowBodies struct {
	*scriptedUpstream

	pause time.Duration
}

func (s slowBodies) Fetch(ctx context.Context, t target.Target, v upstream.Validators, o cacheapi.Options) (*upstream.Response, error) {
	resp, err := s.scriptedUpstream.Fetch(ctx, t, v, o)
	if err == nil {
		resp.Body = slowBody{resp.Body, s.pause}
	}
	return resp, err
}

type slowBody struct {
	io.ReadCloser

	pause time.Duration
}

func (b slowBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil {
		time.Sleep(b.pause)
	}
	return n, err
}

func TestListAgeCountsFromTheStartOfTheUpstreamRequest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const pause = 8 * time.Second
		n, _ := newNode(t, node.Config{Source: slowBodies{newScripted(map[string]string{listName: "v1.0.0\n"}), pause}})
		if _, obj, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(listName)}); err != nil || obj.Age != pause {
			t.Errorf("age %v, %v, want %v", obj.Age, err, pause)
		}
	})
}

func TestNotModifiedResponseKeepsTheListAndResetsItsAge(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		script := newScripted(map[string]string{listName: "v1.0.0\n"})
		script.etags[listName] = `"a"`
		n, _ := newNode(t, node.Config{Source: script})
		for range 2 {
			body, obj, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(listName)})
			if err != nil || string(body) != "v1.0.0\n" || obj.Age != 0 {
				t.Errorf("read %q with age %v, %v", body, obj.Age, err)
			}
			time.Sleep(time.Hour)
		}
	})
}

// A version that appears in a list must be downloadable, even if it returned 404 just before.
func TestCached404IsClearedWhenTheVersionAppearsInAList(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		info := "example.com/m/@v/v1.0.0.info"
		script := newScripted(nil)
		n, _ := newNode(t, node.Config{Source: script})
		if _, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(info)}); cacheapi.ReasonOf(err) != cacheapi.NotFound {
			t.Fatalf("an absent version: %v", err)
		}
		script.set(func() {
			script.bodies[info], script.bodies[listName] = []byte(`{"Version":"v1.0.0"}`), []byte("v1.0.0\n")
		})
		if _, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(listName)}); err != nil {
			t.Fatal(err)
		}
		if _, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(info)}); err != nil {
			t.Errorf("a listed version: %v", err)
		}
	})
}

// The node has cached .info files of the module, but has never fetched its list.
func TestListAndLatestFallBackToCachedVersionsOnlyForAnImportedModule(t *testing.T) {
	t.Parallel()
	versions := []string{"v1.0.0", "v1.2.0", "v1.10.0", "v2.0.0-rc.1", "v1.10.1-0.20260101000000-abcdefabcdef"}
	bodies := map[string]string{}
	for _, v := range versions {
		bodies["example.com/m/@v/"+v+".info"] = `{"Version":"` + v + `"}`
	}
	delete(bodies, "example.com/m/@v/v2.0.0-rc.1.info")
	script := newScripted(bodies)
	n, _ := newNode(t, node.Config{Source: script})
	for name := range bodies {
		if _, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(name)}); err != nil {
			t.Fatal(err)
		}
	}
	latest, err := target.ForModule("example.com/m", target.Latest)
	if err != nil {
		t.Fatal(err)
	}
	script.set(func() { script.fail = &cacheapi.Error{Reason: cacheapi.Slow, Text: "no answer"} })
	for _, file := range []target.Target{target.MustParse(listName), latest} {
		if body, _, err := read(t.Context(), n, cacheapi.Request{Target: file}); cacheapi.ReasonOf(err) != cacheapi.Slow {
			t.Errorf("%v before the import: %q, %v, want upstream's error", file, body, err)
		}
	}
	n.Name(t.Context(), module.Version{Path: "example.com/m", Version: versions[len(versions)-1]})
	tests := []struct {
		target target.Target
		want   string
	}{
		{target.MustParse(listName), "v1.0.0\nv1.2.0\nv1.10.0\n"},
		{latest, `{"Version":"v1.10.0"}`},
	}
	for _, test := range tests {
		body, obj, err := read(t.Context(), n, cacheapi.Request{Target: test.target})
		if err != nil || string(body) != test.want || !obj.Stale {
			t.Errorf("%v: %q, %v, want %q, stale", test.target, body, err, test.want)
		}
	}
	if _, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse("example.com/m/@v/main.info")}); cacheapi.ReasonOf(err) != cacheapi.Slow {
		t.Errorf("a query during the outage: %v, want upstream's error", err)
	}
}

func TestStaleListAndLatestIncludeCachedVersionsThatUpstreamDidNotList(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const latest, versions = "example.com/m/@latest", "example.com/m/@v/"
		script := newScripted(map[string]string{
			listName: "v1.0.0\n", latest: `{"Version":"v1.0.0"}`,
			versions + "v1.1.0.info": `{"Version":"v1.1.0"}`, versions + "v1.1.0.mod": "module example.com/m\n",
			versions + "v1.2.0.info":                               `{"Version":"v1.2.0"}`, // without its zip
			versions + "v1.1.1-0.20260101000000-abcdefabcdef.info": `{"Version":"v1.1.1-0.20260101000000-abcdefabcdef"}`,
		})
		n, mem := newNode(t, node.Config{Source: script})
		for name := range script.bodies {
			if _, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(name)}); err != nil {
				t.Fatal(err)
			}
		}
		storetest.Put(t, mem, versions+"v1.1.0.zip", "zip", "")
		time.Sleep(time.Hour)
		script.set(func() { script.fail = &cacheapi.Error{Reason: cacheapi.Slow, Text: "no answer"} })
		for name, want := range map[string]string{listName: "v1.0.0\nv1.1.0\n", latest: `{"Version":"v1.1.0"}`} {
			if body, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(name)}); err != nil || string(body) != want {
				t.Errorf("%s: %q, %v, want %q", name, body, err, want)
			}
		}
	})
}

func TestBranchQueryWaitsForASlowSource(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const query = "example.com/m/@v/main.info"
		script := newScripted(map[string]string{})
		script.delay = 8 * time.Second
		n, _ := newNode(t, node.Config{Source: script})
		for _, want := range []string{`{"Version":"v0.0.0-20260101000000-aaaaaaaaaaaa"}`, `{"Version":"v0.0.0-20260102000000-bbbbbbbbbbbb"}`} {
			script.set(func() { script.bodies[query] = []byte(want) })
			if body, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(query)}); err != nil || string(body) != want {
				t.Errorf("got %s, %v; want %s", body, err, want)
			}
			time.Sleep(2 * time.Minute)
		}
	})
}

func TestOfflineMissReturnsNotCachedWithoutContactingUpstream(t *testing.T) {
	t.Parallel()
	script := newScripted(map[string]string{listName: "v1.0.0\n"})
	script.offline = true
	n, _ := newNode(t, node.Config{Source: script})
	for _, name := range []string{listName, "example.com/m/@latest", "example.com/m/@v/main.info", "example.com/m/@v/v1.0.0.zip"} {
		if _, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(name)}); cacheapi.ReasonOf(err) != cacheapi.NotCached {
			t.Errorf("%s: %v, want reason %v", name, err, cacheapi.NotCached)
		}
		if got := script.count(name); got != 0 {
			t.Errorf("%s: %d upstream requests, want 0", name, got)
		}
	}
}
