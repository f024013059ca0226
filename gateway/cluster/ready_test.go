package cluster_test

import (
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/ring"
)

func TestGatewayIsNotReadyWhileTheOnlyNodeIsJoining(t *testing.T) {
	t.Parallel()
	n := ring.Member{ID: "n1", Region: "eu", State: ring.Joining, Role: ring.Node, Weight: 1, Addr: "n1:1"}
	err := newCluster(t, newNodesOf(t, n), nil).Ready()
	if want := "no node of cluster test is reachable (0 known, 0 up)"; err == nil || err.Error() != want {
		t.Errorf("got %v, want %q", err, want)
	}
}

// lateNodes returns a nil view until the given time.
type lateNodes struct {
	*fakeNodes

	at time.Time
}

func (l lateNodes) View() *ring.View {
	if time.Now().Before(l.at) {
		return nil
	}
	return l.fakeNodes.View()
}

// A gateway that has just started has not discovered any node yet. Requests must wait instead of
// failing, because the go command never retries.
func TestRequestsWaitUpTo5SecondsForTheFirstNodeToBeDiscovered(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name          string
		after         time.Duration // when the node becomes known
		secondAt      time.Duration // when the second request is sent
		first, second time.Duration // expected duration of each request; negated if the request must fail
	}{
		{"immediately", 0, 0, 0, 0},
		{"soon", 300 * time.Millisecond, 200 * time.Millisecond, 300 * time.Millisecond, 100 * time.Millisecond},
		{"just in time", 5 * time.Second, time.Second, 5 * time.Second, 4 * time.Second},
		{"too late", time.Minute, 3 * time.Second, -5 * time.Second, -2 * time.Second},
		{"no second wait right after a timeout", time.Minute, 7 * time.Second, -5 * time.Second, 0},
		{"again after a while", 17 * time.Second, 16 * time.Second, -5 * time.Second, time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newNodes(t, "eu/a/n1")
			f.nodes["n1"].objects[modName] = []byte("m")
			f.maxFills = 2 // the two requests overlap
			c := newCluster(t, f, func(cfg *cluster.Config) { cfg.View = lateNodes{f, time.Now().Add(test.after)} })
			check := func(want time.Duration) {
				start := time.Now()
				_, _, err := get(t, c, request(t, modName))
				took := time.Since(start)
				if want.Abs() != took.Truncate(100*time.Millisecond) || want < 0 && err == nil || want > 0 && err != nil {
					t.Errorf("%s: %v after %v, want %v", test.name, err, took, want)
				}
			}
			var requests sync.WaitGroup
			requests.Go(func() { check(test.first) })
			time.Sleep(test.secondAt)
			check(test.second)
			requests.Wait()
		})
	}
}

// Nodes that are up according to gossip may be unreachable because of a firewall or certificates.
func TestGatewayIsReadyOnlyIfANodePassesAHealthCheck(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newNodes(t, "eu/a/n1", "eu/a/n2")
		c := newCluster(t, f, nil)
		for _, n := range f.nodes {
			n.silent = true
		}
		if err := c.Ready(); !reasonIs(err, cacheapi.Busy) || !strings.Contains(err.Error(), "gRPC") {
			t.Errorf("got %v although no node responds", err)
		}
		f.change("n2", func(n *fakeNode) { n.silent = false })
		if err := c.Ready(); err != nil {
			t.Errorf("got %v although a node responds", err)
		}
	})
}
