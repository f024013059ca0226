package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
)

func TestUnverifiedZipIsRefusedOnlyIfUpstreamHasChangedItsMod(t *testing.T) {
	t.Parallel()
	m := upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0", Files: map[string]string{"go.mod": "module example.com/m // new\n"}}
	data, err := m.File(".zip")
	if err != nil {
		t.Fatal(err)
	}
	mod, zip := fileOf(t, m.Path, m.Version, target.Mod), fileOf(t, m.Path, m.Version, target.Zip)
	for _, moved := range []bool{false, true} {
		bodies := map[string]string{mod.String(): "module example.com/m // old\n", zip.String(): string(data)}
		up := newScripted(bodies)
		n, _ := newNode(t, node.Config{Source: up})
		if _, _, err := read(t.Context(), n, cacheapi.Request{Target: mod}); err != nil {
			t.Fatal(err)
		}
		if moved {
			up.set(func() { up.bodies[mod.String()] = []byte(m.Files["go.mod"]) })
		}
		if _, _, err := read(t.Context(), n, cacheapi.Request{Target: zip}); (err != nil) != moved || moved && cacheapi.ReasonOf(err) != cacheapi.Mismatch {
			t.Errorf("moved %v: got %v", moved, err)
		}
	}
}

func TestGoneVersionIsRequestedAgainAfterAMinute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		mod := fileOf(t, "example.com/m", "v1.0.0", target.Mod)
		up := newScripted(map[string]string{mod.String(): "module example.com/m\n"})
		up.fail = &cacheapi.Error{Reason: cacheapi.Gone}
		n, _ := newNode(t, node.Config{Source: up})
		_, _, early := read(t.Context(), n, cacheapi.Request{Target: mod})
		up.set(func() { up.fail = nil })
		time.Sleep(61 * time.Second)
		if _, _, err := read(t.Context(), n, cacheapi.Request{Target: mod}); cacheapi.ReasonOf(early) != cacheapi.Gone || err != nil {
			t.Errorf("got %v, and then %v", early, err)
		}
	})
}
