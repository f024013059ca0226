package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/internal/cacheapi"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// announceRecorder is a cluster.Conns that records Announce calls.
type announceRecorder struct {
	t *testing.T

	mu    sync.Mutex
	lines []string
	err   error
}

func (f *announceRecorder) Conn(id string) (grpc.ClientConnInterface, error) {
	return &announceConn{f: f, id: id}, nil
}

type announceConn struct {
	grpc.ClientConnInterface

	f  *announceRecorder
	id string
}

// Invoke implements grpc.ClientConnInterface.
func (c *announceConn) Invoke(_ context.Context, method string, args, reply any, _ ...grpc.CallOption) error {
	req, ok := args.(*ringmodv1.AnnounceRequest)
	if !ok || method != ringmodv1.PeerService_Announce_FullMethodName || len(req.GetCopies()) > 1024 || req.GetViewSeq() == 0 {
		c.f.t.Errorf("call of %s with %v", method, args)
		return nil
	}
	c.f.mu.Lock()
	defer c.f.mu.Unlock()
	resp := &ringmodv1.AnnounceResponse{}
	for _, item := range req.GetCopies() {
		if len(item.GetSha256()) != 32 || item.GetSize() == 0 {
			c.f.t.Errorf("invalid copy announced: %v", item)
		}
		c.f.lines = append(c.f.lines, fmt.Sprintf("%s: %s at %s", c.id, item.GetTarget(), req.GetHolder()))
		resp.Outcomes = append(resp.Outcomes, ringmodv1.Outcome(len(c.f.lines))) // some of these values are not defined in the enum
	}
	proto.Merge(reply.(proto.Message), resp)
	return c.f.err
}

func (f *announceRecorder) check(want ...string) {
	f.t.Helper()
	time.Sleep(time.Second) // repairs are sent in the background
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.Equal(f.lines, want) {
		f.t.Errorf("announced %q, want %q", f.lines, want)
	}
	f.lines = nil
}

// startWithRepairs runs a Cluster and records its announcements to replicas that lack an object.
func startWithRepairs(t *testing.T, nodes *fakeNodes) (*cluster.Cluster, *announceRecorder) {
	t.Helper()
	f := &announceRecorder{t: t}
	c := newCluster(t, nodes, func(cfg *cluster.Config) { cfg.Conns = f })
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = c.Run(ctx)
	}()
	t.Cleanup(func() {
		cancel()
		<-done
	})
	return c, f
}

func TestReplicaThatLacksAnObjectIsNotifiedAtMostOncePerMinute(t *testing.T) {
	t.Parallel()
	for _, name := range []string{modName, zipName} {
		synctest.Test(t, func(t *testing.T) {
			nodes, ranks := threeNodes(t, name, 1)
			nodes.nodes[ranks[0]].objects[name] = pattern(1000)
			c, f := startWithRepairs(t, nodes)
			want := fmt.Sprintf("%s: %s at %s", ranks[1], name, ranks[0])
			checkGet(t, c, request(t, name), pattern(1000))
			f.check(want)
			for range 10 {
				time.Sleep(5 * time.Second)
				checkGet(t, c, request(t, name), pattern(1000))
			}
			f.check()
			f.err = errors.New("gone")
			time.Sleep(time.Minute)
			checkGet(t, c, request(t, name), pattern(1000))
			f.check(want)
		})
	}
}

func TestReadRepairIsSkippedUnlessAReplicaReportsAMissingCopy(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		what, name string
		setUp      func(nodes *fakeNodes, ranks []string)
	}{
		{"a fill", modName, func(f *fakeNodes, _ []string) { f.upstream[modName] = pattern(10) }},
		{"a list", listName, func(f *fakeNodes, ranks []string) { f.nodes[ranks[0]].objects[listName] = pattern(10) }},
		{"a hit", modName, func(f *fakeNodes, ranks []string) { f.nodes[ranks[1]].objects[modName] = pattern(10) }},
		{"a node that is down", modName, func(f *fakeNodes, ranks []string) {
			f.nodes[ranks[0]].objects[modName], f.nodes[ranks[1]].down = pattern(10), true
		}},
		{"a failing node", modName, func(f *fakeNodes, ranks []string) {
			f.nodes[ranks[0]].objects[modName], f.nodes[ranks[1]].err = pattern(10), unavailable
		}},
	} {
		synctest.Test(t, func(t *testing.T) {
			nodes, ranks := threeNodes(t, test.name, 1)
			test.setUp(nodes, ranks)
			c, f := startWithRepairs(t, nodes)
			if _, _, err := get(t, c, request(t, test.name)); err != nil {
				t.Fatalf("%s: %v", test.what, err)
			}
			f.check()
		})
	}
}

func TestReadRepairsAreDroppedWhenTheQueueIsFull(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := newNodes(t, "eu/a/n1", "eu/a/n2")
		nodes.maxFills = 10000
		c, f := startWithRepairs(t, nodes)
		for i := range 9000 {
			name := fmt.Sprintf("example.com/m%d/@v/v1.0.0.mod", i)
			nodes.nodes[nodes.ranks(name)[0]].objects[name] = pattern(10)
			if _, err := c.Get(t.Context(), cacheapi.Request{Target: mustParse(t, name)}); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(10 * time.Second)
		f.mu.Lock()
		defer f.mu.Unlock()
		if n := len(f.lines); n < 1000 || n > 2100 { // no time passes during the reads, so repairs beyond the queue's capacity are dropped
			t.Errorf("announced %d objects", n)
		}
	})
}
