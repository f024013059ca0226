package peersync_test

import (
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/ring"
)

func TestReplicasAreLackingIfAnyRegionHasLostAPartition(t *testing.T) {
	t.Parallel()
	view := ringtest.View(t, ringtest.Node("a", "eu"), ringtest.Node("b", "eu"), ringtest.Node("c", "eu"), ringtest.Node("x", "us"), ringtest.Node("y", "us"))
	for down, want := range map[string]bool{"": false, "a": false, "a x": false, "a b": true, "x y": true} {
		if got := peersync.LacksReplicas(view, func(m ring.Member) bool { return !strings.Contains(down, m.ID) }); got != want {
			t.Errorf("with %q down: got %t, want %t", down, got, want)
		}
	}
	if peersync.LacksReplicas(nil, func(ring.Member) bool { return false }) {
		t.Error("a node without a cluster lacks replicas")
	}
}
