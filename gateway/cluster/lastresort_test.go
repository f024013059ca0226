package cluster_test

import (
	"bytes"
	"context"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/internal/cache"
)

// slowUpstream is a last resort that lets a test wait, and counts.
type slowUpstream struct {
	gate chan struct{} // an answer for each value, any number once it is closed

	mu            sync.Mutex
	running, peak int
}

func (u *slowUpstream) Get(ctx context.Context, _ cache.Request) (*cache.Object, error) {
	u.count(1)
	defer u.count(-1)
	select {
	case <-u.gate:
		return &cache.Object{Size: 1, Source: cache.Upstream, Body: io.NopCloser(bytes.NewReader([]byte("x")))}, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// count returns how many there were at a time.
func (u *slowUpstream) count(n int) int {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.running += n
	u.peak = max(u.peak, u.running)
	return u.peak
}

// A burst that finds all nodes dead is served by upstream, a few at a time; none
// fails for being one too many.
func TestDirectUpstreamFetchesQueueBeyondTheLimit(t *testing.T) {
	t.Parallel()
	for _, serves := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			f := newNodes(t, "eu/a/n1", "eu/a/n2", "us/a/u1")
			for _, n := range f.nodes {
				n.err = unavailable // they are up by gossip
			}
			u := &slowUpstream{gate: make(chan struct{})}
			c := newCluster(t, f, func(cfg *cluster.Config) { cfg.Upstream = u })
			errs := make(chan error, 100)
			f.maxFills = cap(errs)
			for range cap(errs) {
				go func() {
					_, _, err := get(t, c, request(t, modName))
					errs <- err
				}()
			}
			time.Sleep(10 * time.Second)
			if len(errs) > 0 {
				t.Errorf("%d answers before upstream has given any: %v", len(errs), <-errs)
			}
			if serves {
				close(u.gate)
			}
			time.Sleep(time.Minute)
			failed := 0
			for range len(errs) {
				err := <-errs
				if err == nil {
					continue
				}
				failed++
				if serves || !reasonIs(err, cache.Busy) || !strings.Contains(err.Error(), "direct upstream requests") {
					t.Errorf("serves %t: %v", serves, err)
				}
			}
			if !serves && failed == 0 {
				t.Error("no request failed with Busy")
			}
			if peak := u.count(0); peak > 32 {
				t.Errorf("%d fetches at a time, want 32 at most", peak)
			}
			if !serves {
				close(u.gate)
				synctest.Wait()
			}
		})
	}
}

// A node that was found busy by a hedge is no more dead than any other.
func TestBusyResponseToAHedgePreventsTheLastResort(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1", "eu/b/n2")
		f.nodes["n1"].silent = true
		f.nodes["n2"].err = cacheError(cache.Busy)
		u := &fakeUpstream{objects: map[string][]byte{zipName: []byte("x")}}
		c := newCluster(t, f, func(cfg *cluster.Config) { cfg.Upstream = u })
		if _, _, err := get(t, c, request(t, zipName)); !reasonIs(err, cache.Busy) {
			t.Errorf("got %v, want Busy", err)
		}
		if u.calls > 0 {
			t.Errorf("upstream was asked %d times", u.calls)
		}
	})
}

// Nobody goes upstream without the nodes while one of them answers, whatever gossip
// says of it.
func TestLastResortIsNotUsedWhileAnyNodeResponds(t *testing.T) {
	t.Parallel()
	for rank := range 4 {
		for _, others := range []bool{true, false} {
			synctest.Test(t, func(t *testing.T) {
				f := newNodes(t, "eu/a/n1", "eu/a/n2", "eu/a/n3", "eu/a/n4", "us/a/u1")
				for _, n := range f.nodes {
					n.err, n.down = unavailable, !others
				}
				working := f.nodes[f.ranks(modName)[rank]]
				working.err, working.down = nil, true
				f.upstream[modName] = []byte("m")
				u := &fakeUpstream{objects: map[string][]byte{modName: []byte("m")}}
				checkGet(t, newCluster(t, f, func(cfg *cluster.Config) { cfg.Upstream = u }), request(t, modName), []byte("m"))
				if u.calls > 0 {
					t.Errorf("rank %d answers, and upstream was asked; the others seem up: %t", rank, others)
				}
			})
		}
	}
}
