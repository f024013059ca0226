package cluster_test

import (
	"context"
	"crypto/sha256"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/conns"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func (n *wireNode) GetSmall(stream grpc.BidiStreamingServer[ringmodv1.GetSmallRequest, ringmodv1.GetSmallResponse]) error {
	if n.small == nil {
		return n.UnimplementedCacheServiceServer.GetSmall(stream)
	}
	sum := sha256.Sum256(n.data)
	hit := &ringmodv1.Header{Size: new(uint64(len(n.data))), Sha256: sum[:], Source: ringmodv1.Source_SOURCE_DISK, Inline: n.data}
	for {
		req, err := stream.Recv()
		if err != nil {
			return err
		}
		resp := &ringmodv1.GetSmallResponse{Id: req.GetId()}
		if n.small(req) {
			resp.Header = hit
		}
		if err := stream.Send(resp); err != nil {
			return err
		}
	}
}

// laneCluster is a Cluster that is connected to two nodes, both of which have the same small file.
type laneCluster struct {
	*cluster.Cluster

	nodes *wireNodes
	set   *conns.Set
	req   cacheapi.Request
}

func startLaneCluster(tb testing.TB, small func(*ringmodv1.GetSmallRequest) bool) laneCluster {
	tb.Helper()
	w, set := startNodes(tb, pattern(200), "n1", "n2")
	req := cacheapi.Request{Target: target.MustParse("example.com/m/@v/v1.0.0.info"), Mode: cacheapi.AllowFill}
	for id, n := range w.nodes {
		n.small = small
		obj, err := set.Get(tb.Context(), id, req, wire.Options{}) // lanes open only on established connections
		if err != nil {
			tb.Fatal(err)
		}
		obj.Body.Close()
	}
	return laneCluster{cluster.New(cluster.Config{Region: "eu", Peers: set, View: w}), w, set, req}
}

func (c laneCluster) read(ctx context.Context) error {
	obj, err := c.Get(ctx, c.req)
	if err != nil {
		return err
	}
	defer obj.Body.Close()
	_, err = obj.ReadAll(cacheapi.MaxText)
	return err
}

// calls returns the number of Get calls that the nodes have served.
func (c laneCluster) calls() (calls int) {
	for _, n := range c.nodes.nodes {
		n.mu.Lock()
		calls += len(n.offsets)
		n.mu.Unlock()
	}
	return calls
}

func TestLaneRequestIsHedgedOnTimeAndNeverRepeated(t *testing.T) {
	t.Parallel()
	const hedgeDelay = 5 * time.Millisecond
	for name, test := range map[string]struct {
		delays       [2]time.Duration // of the first and second lane request
		misses       bool
		took         time.Duration
		small, calls int
	}{
		"hit":        {small: 1},
		"miss":       {misses: true, small: 1, calls: 1},
		"hedge wins": {delays: [2]time.Duration{50 * time.Millisecond}, took: hedgeDelay, small: 2},
		"late hit":   {delays: [2]time.Duration{20 * time.Millisecond, 50 * time.Millisecond}, took: 20 * time.Millisecond, small: 2},
		"timeout":    {delays: [2]time.Duration{time.Second, time.Second}, took: 100 * time.Millisecond, small: 2, calls: 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			var small atomic.Int64
			c := startLaneCluster(t, func(*ringmodv1.GetSmallRequest) bool {
				time.Sleep(test.delays[min(small.Add(1)-1, 1)])
				return !test.misses
			})
			before, start := c.calls(), time.Now()
			if err := c.read(t.Context()); err != nil || time.Since(start) != test.took {
				t.Errorf("%s: got %v after %v, want the file after %v", name, err, time.Since(start), test.took)
			}
			time.Sleep(2 * time.Second)
			if calls := c.calls() - before; int(small.Load()) != test.small || calls != test.calls {
				t.Errorf("%s: %d lane requests and %d calls, want %d and %d", name, small.Load(), calls, test.small, test.calls)
			}
			if n := c.set.Stats("n1").InFlight + c.set.Stats("n2").InFlight; n != 0 {
				t.Errorf("%s: %d requests are still in flight", name, n)
			}
		})
	}
}

// BenchmarkSmallHit reads a small file from one of two replicas, with and without the shortcut that
// precedes a search. It includes the nodes' gRPC servers.
func BenchmarkSmallHit(b *testing.B) {
	for _, mode := range []string{"shortcut", "search"} {
		b.Run(mode, func(b *testing.B) {
			c := startLaneCluster(b, func(*ringmodv1.GetSmallRequest) bool { return true })
			if mode == "search" {
				c.Cluster = cluster.New(cluster.Config{Region: "eu", Peers: struct{ cluster.Peers }{c.set}, View: c.nodes})
			}
			b.ReportAllocs()
			b.SetParallelism(32)
			b.ResetTimer()
			b.RunParallel(func(pb *testing.PB) {
				for pb.Next() {
					if err := c.read(b.Context()); err != nil {
						b.Error(err)
					}
				}
			})
		})
	}
}
