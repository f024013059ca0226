package node_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
)

func TestVersionRemovedUpstreamStaysListedWhileANodeHasItsZip(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cached := resolve.CompleteInventory("v1.1.0")
		inventories := func(context.Context, string, bool) (resolve.Inventory, bool) { return cached, true }
		script := newScripted(nil)
		n, _ := newNode(t, node.Config{Source: script, Peers: newPeers(t, "self"), Inventories: inventories})
		for _, step := range []struct{ upstream, want string }{
			{"v1.0.0\nv1.1.0\nv1.2.0\nv2.0.0+incompatible\n", "v1.0.0\nv1.1.0\nv1.2.0\nv2.0.0+incompatible\n"},
			{"v1.2.0", "v1.2.0\nv1.1.0\n"},
			{"v1.2.0\nv1.3.0\n", "v1.2.0\nv1.3.0\nv1.1.0\n"},
			{"v1.1.0\nv1.2.0\n", "v1.1.0\nv1.2.0\n"},
			{"", "v1.1.0\n"},
			{"v1.2.0\n", "v1.2.0\nv1.1.0\n"},
		} {
			script.set(func() { script.bodies[listName] = []byte(step.upstream) })
			body, obj, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(listName)})
			if err != nil || string(body) != step.want || obj.Stale {
				t.Errorf("upstream lists %q: %q, %v, want %q", step.upstream, body, err, step.want)
			}
			time.Sleep(2 * time.Minute)
		}
		cached = nil
		script.set(func() { script.bodies[listName] = []byte("v1.2.0\nv1.4.0\n") })
		if body, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(listName)}); err != nil || strings.Contains(string(body), "v1.1.0") {
			t.Errorf("after the last copy is gone: %q, %v", body, err)
		}
	})
}
