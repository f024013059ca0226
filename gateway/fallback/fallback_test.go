package fallback

import (
	"io"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
)

// The last resort is a gateway's direct access to upstream while no node is reachable. It must not
// serve a page meant for browsers, such as that of a captive portal, as a module file.
func TestUpstreamFallbackRejectsMalformedFilesAndPrivateModules(t *testing.T) {
	t.Parallel()
	server := upstreamtest.New(t, upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0"})
	client, err := upstream.New(upstream.Config{List: server.URL, Dial: upstreamtest.Dial})
	if err != nil {
		t.Fatal(err)
	}
	fallback := &Cache{Upstream: client, Private: privacy.New("")}
	fallback.Private.Learn("corp.example.com")
	for archive, want := range map[bool]cacheapi.Reason{false: cacheapi.NotFound, true: cacheapi.Busy} {
		fallback.State = fixedState{archive}
		if _, err := read(t, fallback, "example.com/absent/@v/list"); cacheapi.ReasonOf(err) != want {
			t.Errorf("upstream lacks it, nodes have an archive = %v: got %v, want %v", archive, err, want)
		}
	}
	names := []string{"/@v/list", "/@latest", "/@v/v1.0.0.info", "/@v/v1.0.0.mod"}
	for _, name := range append(names, "/@v/v1.0.0.zip") {
		if data, err := read(t, fallback, "example.com/m"+name); err != nil || len(data) == 0 {
			t.Errorf("%s: got %q, %v", name, data, err)
		}
	}
	for _, name := range []string{"corp.example.com/m/@v/v1.0.0.zip", "sumdb/sum.golang.org/lookup/corp.example.com/m@v1.0.0"} {
		if _, err := read(t, fallback, name); cacheapi.ReasonOf(err) != cacheapi.Busy || strings.Contains(strings.Join(server.Requests(), " "), "corp.") {
			t.Errorf("%s: got %v, want Busy and no upstream request", name, err)
		}
	}
	server.Fault("", upstreamtest.Fault{Body: "please sign in to the wireless network"})
	for _, name := range names {
		if data, err := read(t, fallback, "example.com/m"+name); cacheapi.ReasonOf(err) != cacheapi.Broken {
			t.Errorf("%s: got %q, %v, want a broken upstream", name, data, err)
		}
	}
}

type fixedState struct{ archive bool }

func (fixedState) Known() error    { return nil }
func (s fixedState) Archive() bool { return s.archive }

func read(t *testing.T, fallback *Cache, name string) ([]byte, error) {
	t.Helper()
	parsed, err := target.Parse(name)
	if err != nil {
		t.Fatal(err)
	}
	obj, err := fallback.Get(t.Context(), cacheapi.Request{Target: parsed})
	if err != nil {
		return nil, err
	}
	defer obj.Body.Close()
	return io.ReadAll(obj.Body)
}
