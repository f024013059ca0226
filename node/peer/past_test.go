package peer_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/node/peer"
	"github.com/ringmod/ringmod/ring"
)

// nodesOf returns n active nodes of region "a".
func nodesOf(n int) []ring.Member {
	var all []ring.Member
	for i := range n {
		all = append(all, member(fmt.Sprintf("a-%02d", i+1), ring.Active))
	}
	return all
}

func ids(view *ring.View, ranks []ring.Index) []string {
	var all []string
	for _, i := range ranks {
		all = append(all, view.Member(i).ID)
	}
	return all
}

// findMovedObject returns an object and the IDs of its former replicas: nodes that are replicas in
// the old view but are not ranked for it in the new one. Node a-01 is not ranked for it in the new
// view either.
func findMovedObject(t *testing.T, before, after *ring.View) (_ target.Target, former []string) {
	t.Helper()
	for i := range 100_000 {
		name := target.MustParse(fmt.Sprintf("example.com/m%d/@v/v1.0.0.zip", i))
		p := ring.OfTarget(name)
		ranks := ids(after, after.Next().Ranks("a", p))
		former = slices.DeleteFunc(ids(before, before.Current().Replicas("a", p)), func(id string) bool { return slices.Contains(ranks, id) })
		if len(former) > 0 && !slices.Contains(ranks, "a-01") {
			return name, former
		}
	}
	t.Fatal("found no object whose replica lost its rank")
	return target.Target{}, nil
}

// Peek queries an object's former replicas for 30 minutes after the view changes. A process that
// has just started has no earlier view, so it queries 16 nodes instead.
func TestPeekQueriesFormerReplicasFor30Minutes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		before, after := ringtest.View(t, nodesOf(24)...), ringtest.View(t, nodesOf(30)...)
		name, former := findMovedObject(t, before, after)
		nodes := newNodes(t)
		nodes.respond = func(context.Context, string) (*cacheapi.Object, error) {
			return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
		}
		view := before
		p := peer.New(peer.Config{Self: "a-01", Region: "a", View: func() *ring.View { return view }, Nodes: nodes})
		queried := func() []string {
			nodes.queried = nil
			_, _ = p.Peek(t.Context(), name)
			return nodes.queried
		}
		if got := queried(); len(got) != 16 {
			t.Errorf("a new process queried %d nodes, want 16", len(got))
		}
		time.Sleep(31 * time.Minute)
		if got := queried(); len(got) != 5 {
			t.Errorf("after 31 min, queried %v, want the 5 ranks", got)
		}
		view = after
		for range 2 {
			got := queried()
			if missing := slices.ContainsFunc(former, func(id string) bool { return !slices.Contains(got, id) }); missing || len(got) > 7 {
				t.Errorf("queried %v, want %v among 7 at most", got, former)
			}
			time.Sleep(29 * time.Minute)
		}
		time.Sleep(2 * time.Minute)
		if got := queried(); len(got) != 5 || slices.Contains(got, former[0]) {
			t.Errorf("after the history expired, queried %v, want the 5 ranks without %v", got, former)
		}
		nodes.setDown(former...)
		view = before
		if got := queried(); slices.Contains(got, former[0]) {
			t.Errorf("queried %v, of which %v are down", got, former)
		}
	})
}

// If all nodes ranked for an object in view.Next are still joining, the active nodes of
// view.Current coordinate it.
func TestOnlyActiveNodesAreCoordinatorsWhileManyNodesAreJoining(t *testing.T) {
	t.Parallel()
	members := nodesOf(2)
	for i := range 30 {
		members = append(members, member(fmt.Sprintf("a-j%02d", i), ring.Joining))
	}
	view := ringtest.View(t, members...)
	withoutActiveRank := 0
	for i := range 200 {
		name := target.MustParse(fmt.Sprintf("example.com/m%d/@v/v1.0.0.zip", i))
		ranks := ids(view, view.Next().Ranks("a", ring.OfTarget(name)))
		if !slices.Contains(ranks, "a-01") && !slices.Contains(ranks, "a-02") {
			withoutActiveRank++
		}
		p := peer.New(peer.Config{Self: "a-02", Region: "a", View: func() *ring.View { return view }, Nodes: newNodes(t)})
		got := p.Coordinators(name)
		if len(got) != 2 || got[0].ID[:3] != "a-0" || got[1].ID[:3] != "a-0" {
			t.Errorf("%s: %v, want the two that are active", name, got)
		}
	}
	if withoutActiveRank == 0 {
		t.Error("every object has an active node among its ranks, so the test proves nothing")
	}
}
