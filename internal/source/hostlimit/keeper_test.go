package hostlimit

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// testCluster is an in-memory cluster in which each call takes 10 ms.
type testCluster struct {
	t    *testing.T
	view *ring.View

	mu       sync.Mutex
	nodes    map[string]*testNode
	changed  chan struct{}
	isolated map[string]bool // IDs of the nodes that are cut off from all others
}

type testNode struct {
	hosts  *Hosts
	keeper *Keeper
}

// newTestCluster starts nodes a1, a2 and a3 in region "a", and b1 in region "b".
func newTestCluster(t *testing.T) *testCluster {
	t.Helper()
	var members []ring.Member
	for _, id := range []string{"a1", "a2", "a3", "b1"} {
		members = append(members, ringtest.Node(id, id[:1]))
	}
	v := &testCluster{t: t, view: ringtest.View(t, members...), nodes: map[string]*testNode{}, changed: make(chan struct{}), isolated: map[string]bool{}}
	ctx, cancel := context.WithCancel(t.Context())
	var group sync.WaitGroup
	t.Cleanup(func() {
		cancel()
		group.Wait()
	})
	for _, m := range v.view.Members() {
		hosts := New(Config{})
		k := NewKeeper(KeeperConfig{
			Self: m.ID, Region: m.Region, Hosts: hosts, View: func() *ring.View { return v.view }, Changed: v.wait, Nodes: testNodes{v, m.ID},
		})
		v.nodes[m.ID] = &testNode{hosts, k}
		group.Go(func() { _ = k.Run(ctx) })
	}
	time.Sleep(time.Second)
	return v
}

func (v *testCluster) wait() <-chan struct{} {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.changed
}

// setIsolated disconnects a node from the others, or reconnects it.
func (v *testCluster) setIsolated(id string, isolated bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.isolated[id] = isolated
	close(v.changed)
	v.changed = make(chan struct{})
}

func (v *testCluster) isIsolated(id string) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.isolated[id]
}

// states returns each node's state and remaining backoff for the host "x".
func (v *testCluster) states() string {
	text := ""
	for _, m := range v.view.Members() {
		h := v.nodes[m.ID].hosts.Host("x", Proxy).current()
		text += fmt.Sprintf("%s %v %v; ", m.ID, h.State, h.Left.Round(time.Second))
	}
	return text
}

// testNodes implements Nodes from the point of view of one node, whose ID is self.
type testNodes struct {
	*testCluster

	self string
}

func (v testNodes) Usable(id string) bool { return !v.isIsolated(id) && !v.isIsolated(v.self) }

func (v testNodes) Conn(id string) (grpc.ClientConnInterface, error) { return testConn{v, id}, nil }

type testConn struct {
	from testNodes
	to   string
}

func (r testConn) Invoke(ctx context.Context, method string, args, reply any, _ ...grpc.CallOption) error {
	time.Sleep(10 * time.Millisecond)
	if method != ringmodv1.PeerService_Hosts_FullMethodName || !r.from.Usable(r.to) {
		return errors.New("unknown method or unreachable node")
	}
	resp, err := r.from.nodes[r.to].keeper.Exchange(ctx, args.(*ringmodv1.HostsRequest))
	if err == nil {
		proto.Merge(reply.(proto.Message), resp)
	}
	return err
}

func (r testConn) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, errors.New("there are no streams here")
}

func TestThrottlingSpreadsToAllNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		v := newTestCluster(t)
		v.setIsolated("a3", true)
		v.nodes["a1"].hosts.Host("x", Proxy).Refused(time.Minute, true, "429")
		time.Sleep(20 * time.Millisecond)
		if got, want := v.states(), "a1 held 1m0s; a2 held 1m0s; a3 ok 0s; b1 held 1m0s; "; got != want {
			t.Errorf("20 ms later: %s, want %s", got, want)
		}
		v.setIsolated("a3", false)
		time.Sleep(syncInterval + time.Second)
		if got, want := v.states(), "a1 held 44s; a2 held 44s; a3 held 44s; b1 held 44s; "; got != want {
			t.Errorf("16 s after a3 reconnected: %s, want %s", got, want)
		}
		time.Sleep(45 * time.Second)
		if got, want := v.states(), "a1 ok 0s; a2 ok 0s; a3 ok 0s; b1 ok 0s; "; got != want {
			t.Errorf("after that: %s, want %s", got, want)
		}
	})
}

func TestReportThatAHostIsDownSpreadsOnlyWithinTheRegion(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		v := newTestCluster(t)
		v.nodes["a3"].hosts.Host("x", Proxy).Answered()
		x := v.nodes["a1"].hosts.Host("x", Proxy)
		markDown(x, &cacheapi.Error{Reason: cacheapi.Slow, Source: "x", Text: "no answer"})
		time.Sleep(20 * time.Millisecond)
		if got, want := v.states(), "a1 down 1s; a2 down 1s; a3 ok 0s; b1 ok 0s; "; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
		if err := v.nodes["a2"].hosts.Host("x", Proxy).Turn(t.Context(), soon(), cacheapi.Options{}); cacheapi.ReasonOf(err) != cacheapi.Slow {
			t.Errorf("Turn on a2 returned %v, want the error that a1 reported", err)
		}
		x.Answered()
		time.Sleep(20 * time.Millisecond)
		wantTurn(t, v.nodes["a2"].hosts.Host("x", Proxy))
	})
}

// A peer's report about an upstream host must never make requests fail with NotFound. The decode
// function must also drop reports with invalid host names, and Down reports from other regions.
func TestPeerReportNeverBecomesANotFoundError(t *testing.T) {
	t.Parallel()
	for _, state := range []ringmodv1.HostState{ringmodv1.HostState_HOST_STATE_DOWN, ringmodv1.HostState_HOST_STATE_HELD} {
		holds := decode([]*ringmodv1.HostHold{
			{Host: "x", State: state, Error: &ringmodv1.ErrorDetail{Reason: ringmodv1.Reason_REASON_NOT_FOUND, Text: "no\nsuch"}},
			{Host: "", State: state},
			{Host: "a b", State: state},
			nil,
		}, true)
		if len(holds) != 1 || holds[0].Error.Reason.Absent() || holds[0].Error.Text != "no such" || holds[0].Error.Source != "x" {
			t.Errorf("%v: decoded as %+v", state, holds)
		}
	}
	if got := decode([]*ringmodv1.HostHold{{Host: "x", State: ringmodv1.HostState_HOST_STATE_DOWN}}, false); len(got) > 0 {
		t.Errorf("accepted %+v from another region", got)
	}
}
