package cluster_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/ring"
)

func TestGatewayWithRestoredStateWaitsForNodesOnlyAtStartup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		u := &slowUpstream{gate: make(chan struct{})}
		close(u.gate)
		c := newCluster(t, newNodes(t), func(cfg *cluster.Config) { cfg.Upstream, cfg.Restored, cfg.Private = u, true, "corp.example.com" })
		for want := 5 * time.Second; want >= -time.Minute; want -= 7 * time.Second {
			start := time.Now()
			checkGet(t, c, request(t, "example.com/m/@v/list"), []byte("x"))
			if took := time.Since(start); took != max(want, 0) {
				t.Errorf("took %v, want %v", took, max(want, 0))
			}
			time.Sleep(7 * time.Second)
		}
		if _, _, err := get(t, c, request(t, "corp.example.com/m/@v/list")); !reasonIs(err, cacheapi.Busy) {
			t.Errorf("private module: %v", err)
		}
	})
}

type lateView struct{ view atomic.Pointer[ring.View] }

func (v *lateView) View() *ring.View { return v.view.Load() }

type emptyUpstream struct{}

func (emptyUpstream) Get(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
	return nil, &cacheapi.Error{Reason: cacheapi.NotFound}
}

func TestGatewayWithRestoredStateWaitsForNodesAfterAnUpstreamMiss(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f, late := newNodes(t, "eu/a/n1"), &lateView{}
		late.view.Store(viewOf(t))
		c := newCluster(t, f, func(cfg *cluster.Config) { cfg.Upstream, cfg.Restored, cfg.View = emptyUpstream{}, true, late })
		time.AfterFunc(10*time.Second, func() { late.view.Store(f.View()) })
		if _, _, err := get(t, c, request(t, "example.com/m/@v/list")); len(f.takeCalls()) == 0 {
			t.Errorf("got %v without a call to the node", err)
		}
	})
}

// recoveringUpstream fails with cacheapi.Broken until a given time.
type recoveringUpstream struct {
	slowUpstream

	until time.Time
}

func (u *recoveringUpstream) Get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	if time.Now().Before(u.until) {
		return nil, &cacheapi.Error{Reason: cacheapi.Broken}
	}
	return u.slowUpstream.Get(ctx, req)
}

func TestGatewayWithRestoredStateRetriesUpstreamAfterWaitingForNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		u := &recoveringUpstream{slowUpstream: slowUpstream{gate: make(chan struct{})}, until: time.Now().Add(10 * time.Second)}
		close(u.gate)
		c := newCluster(t, newNodes(t), func(cfg *cluster.Config) { cfg.Upstream, cfg.Restored = u, true })
		checkGet(t, c, request(t, "example.com/m/@v/list"), []byte("x"))
	})
}

func TestGatewayRetriesUpstreamAfterWaitingForUnresponsiveNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		u := &recoveringUpstream{slowUpstream: slowUpstream{gate: make(chan struct{})}, until: time.Now().Add(10 * time.Second)}
		close(u.gate)
		f := newNodes(t, "eu/a/n1")
		f.nodes["n1"].err = unavailable
		c := newCluster(t, f, func(cfg *cluster.Config) { cfg.Upstream = u })
		checkGet(t, c, request(t, "example.com/m/@v/list"), []byte("x"))
	})
}

func TestOnlyAGatewayThatNeverReachedANodeSuspectsItsSeeds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, restored := range []bool{false, true} {
			err := newCluster(t, newNodes(t), func(cfg *cluster.Config) { cfg.Restored = restored }).Ready()
			if cacheapi.ReasonOf(err) != cacheapi.Busy || strings.Contains(err.Error(), "--join") == restored {
				t.Errorf("restored %t: %v", restored, err)
			}
		}
	})
}
