package gateway_test

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/iotest"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/cacheapi"
)

// fakePurges implements gateway.Purges for versions of example.com/m.
type fakePurges struct {
	mu       sync.Mutex
	versions []string
}

func (g *fakePurges) add(version string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.versions = append(g.versions, version)
}

func (g *fakePurges) find(version string) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if slices.Contains(g.versions, version) {
		return &cacheapi.Error{Reason: cacheapi.Purged, Text: "purged: it leaks"}
	}
	return nil
}

func (g *fakePurges) Check(name string) error {
	version, ok := strings.CutPrefix(name, "example.com/m/@v/")
	if !ok {
		return nil
	}
	return g.find(strings.TrimSuffix(strings.TrimSuffix(version, ".info"), ".zip"))
}

func (g *fakePurges) purged(name string) bool { return g.Check(name) != nil }

func (g *fakePurges) CheckVersion(m module.Version) error { return g.find(m.Version) }

func (g *fakePurges) List(_ string, list []byte) []byte {
	var kept []byte
	for line := range bytes.Lines(list) {
		if g.find(strings.TrimSpace(string(line))) == nil {
			kept = append(kept, line...)
		}
	}
	return kept
}

const (
	listPath   = "example.com/m/@v/list"
	latestPath = "example.com/m/@latest"
	infoPath   = "example.com/m/@v/v1.0.0.info"
	zipPath    = "example.com/m/@v/v1.0.0.zip"
)

func TestPurgedVersionReturns410WithoutACacheRequest(t *testing.T) {
	t.Parallel()
	f, purges := newFakeCache(t), &fakePurges{}
	g := newGateway(t, gateway.Config{Cache: f, Purges: purges})
	for _, name := range []string{infoPath, zipPath} {
		f.serve(name, []byte("bytes"), cacheapi.Object{})
		if r := do(g, http.MethodGet, "/"+name); r.StatusCode != http.StatusOK {
			t.Fatalf("%s: %d", name, r.StatusCode)
		}
	}
	purges.add("v1.0.0")
	g.Drop(purges.purged)
	before := len(f.requests())
	for _, name := range []string{infoPath, zipPath, "cached-only/" + infoPath} {
		r := do(g, http.MethodGet, "/"+name)
		if r.StatusCode != http.StatusGone || body(t, r) != "not found: example.com/m@v1.0.0: purged: it leaks\n" {
			t.Errorf("%s: %d %q", name, r.StatusCode, body(t, r))
		}
		checkHeaders(t, r, "Cache-Control", "public, max-age=60", "Cache-Status", "ringmod; fwd=miss; detail=purged")
	}
	if more := len(f.requests()) - before; more != 0 {
		t.Errorf("got %d cache requests, want none", more)
	}
}

// The fake cache keeps returning the purged version, like a node that has not received the purge.
func TestPurgedVersionIsOmittedFromListsAndMakesLatestReturn404(t *testing.T) {
	t.Parallel()
	f, purges := newFakeCache(t), &fakePurges{}
	g := newGateway(t, gateway.Config{Cache: f, Purges: purges})
	f.serve(listPath, []byte("v1.0.0\nv1.1.0\n"), cacheapi.Object{TTL: 1 << 40})
	f.serve(latestPath, []byte(`{"Version":"v1.0.0"}`), cacheapi.Object{TTL: 1 << 40})
	f.serve("example.com/m/@v/main.info", []byte(`{"Version":"v1.1.0"}`), cacheapi.Object{TTL: 1 << 40})
	get := func(name string) string { return body(t, do(g, http.MethodGet, "/"+name)) }
	if got := get(listPath) + get(latestPath); got != "v1.0.0\nv1.1.0\n"+`{"Version":"v1.0.0"}` {
		t.Fatalf("before: %q", got)
	}
	purges.add("v1.0.0")
	g.Drop(purges.purged)
	for range 2 {
		if got := get(listPath); got != "v1.1.0\n" {
			t.Errorf("list: %q", got)
		}
		if r := do(g, http.MethodGet, "/"+latestPath); r.StatusCode != http.StatusNotFound {
			t.Errorf("latest: %d", r.StatusCode)
		}
		if got := get("example.com/m/@v/main.info"); got != `{"Version":"v1.1.0"}` {
			t.Errorf("query: %q", got)
		}
	}
}

func TestPurgeKeepsAnUnrelatedListInMemory(t *testing.T) {
	t.Parallel()
	f, purges := newFakeCache(t), &fakePurges{}
	g := newGateway(t, gateway.Config{Cache: f, Purges: purges})
	const other = "example.com/other/@v/list"
	f.serve(other, []byte("v1.2.0\n"), cacheapi.Object{TTL: 1 << 40})
	if got := body(t, do(g, http.MethodGet, "/"+other)); got != "v1.2.0\n" {
		t.Fatalf("before: %q", got)
	}
	f.serve(other, []byte("v1.1.0\n"), cacheapi.Object{TTL: 1 << 40, Age: 1 << 35})
	purges.add("v1.0.0")
	g.Drop(purges.purged)
	if got := body(t, do(g, http.MethodGet, "/"+other)); got != "v1.2.0\n" {
		t.Errorf("after: %q", got)
	}
}

func TestVersionPurgedWhileAListLoadsIsOmittedFromIt(t *testing.T) {
	t.Parallel()
	f, purges := newFakeCache(t), &fakePurges{}
	g := newGateway(t, gateway.Config{Cache: f, Purges: purges})
	f.on(listPath, func(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
		purges.add("v1.1.0")
		g.Drop(purges.purged)
		return storedObject([]byte("v1.0.0\nv1.1.0\n"), cacheapi.Object{TTL: 1 << 40}), nil
	})
	for range 2 {
		if got := body(t, do(g, http.MethodGet, "/"+listPath)); got != "v1.0.0\n" {
			t.Errorf("got %q", got)
		}
	}
}

func TestPurgedVersionIsRemovedFromAListTooLargeForMemory(t *testing.T) {
	t.Parallel()
	f := newFakeCache(t)
	g := newGateway(t, gateway.Config{Cache: f, Purges: &fakePurges{versions: []string{"v1.0.0"}}})
	rest := strings.Repeat("v1.1.0\n", cacheapi.MaxText/7+1)
	f.serve(listPath, []byte("v1.0.0\n"+rest), cacheapi.Object{})
	if got := body(t, do(g, http.MethodGet, "/"+listPath)); got != rest {
		t.Errorf("got %d bytes starting with %.14q, want %d without v1.0.0", len(got), got, len(rest))
	}
}

func TestFilteringPurgesDoesNotHideAnInterruptedList(t *testing.T) {
	t.Parallel()
	const name = "example.com/m/@v/list"
	f := newFakeCache(t)
	f.on(name, func(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
		cut := io.MultiReader(strings.NewReader("v1.0.0\n"), iotest.ErrReader(&cacheapi.Error{Reason: cacheapi.Broken}))
		return &cacheapi.Object{Body: io.NopCloser(cut), Size: -1}, nil
	})
	if r := do(newGateway(t, gateway.Config{Cache: f}), http.MethodGet, "/"+name); r.StatusCode != http.StatusBadGateway {
		t.Errorf("got %d %q", r.StatusCode, body(t, r))
	}
}
