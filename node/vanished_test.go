package node_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
)

func TestVersionRemovedUpstreamStaysListedWhileANodeHasItsZip(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cached := "v1.1.0"
		peers := newPeers(t, "self")
		peers.peek = func(requested target.Target) (*cacheapi.Object, error) {
			if requested.Kind == target.Zip && requested.Version == cached {
				return storedObject([]byte("zip"), ""), nil
			}
			return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
		}
		script := newScripted(nil)
		n, _ := newNode(t, node.Config{Source: script, Peers: peers})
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
		cached = "none"
		script.set(func() { script.bodies[listName] = []byte("v1.2.0\nv1.4.0\n") })
		if body, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(listName)}); err != nil || strings.Contains(string(body), "v1.1.0") {
			t.Errorf("after the last copy is gone: %q, %v", body, err)
		}
	})
}
