package usage

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/testing/ringtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// fakeNode is a node and the connection to it.
type fakeNode struct {
	grpc.ClientConnInterface
	*Replicator

	failure  atomic.Uint32 // a gRPC code
	received atomic.Int64
}

func (n *fakeNode) Invoke(ctx context.Context, _ string, args, _ any, _ ...grpc.CallOption) error {
	if code := codes.Code(n.failure.Load()); code != codes.OK {
		return status.Error(code, "injected")
	}
	req, _ := args.(*ringmodv1.RecordUsageRequest)
	n.received.Add(int64(len(req.GetDownloads())))
	_, err := n.RecordUsage(ctx, req)
	return err
}

type fakeNodes map[string]*fakeNode

func (f fakeNodes) Conn(id string) (grpc.ClientConnInterface, error) { return f[id], nil }

func (f fakeNodes) fail(code codes.Code) {
	for _, n := range f {
		n.failure.Store(uint32(code))
	}
}

// newCluster returns two nodes and a recorder, none of which is running.
func newCluster(t *testing.T, first ring.State) (fakeNodes, *Recorder) {
	t.Helper()
	n1 := ringtest.Node("n1", "eu")
	n1.State = first
	cluster, nodes := ringtest.Static(ringtest.View(t, n1, ringtest.Node("n2", "eu"))), fakeNodes{}
	for _, id := range []string{"n1", "n2"} {
		s, _ := newStore()
		nodes[id] = &fakeNode{Replicator: NewReplicator(ReplicatorConfig{Self: id, Store: s, Cluster: cluster, Conns: nodes})}
	}
	return nodes, NewRecorder(RecorderConfig{Self: "g1", Region: "eu", Cluster: cluster, Conns: nodes})
}

func someVersion() module.Version {
	return module.Version{Path: "github.com/prometheus/client_golang", Version: "v1.20.5"}
}

func TestRecordsAreRetriedAndSentOncePerDay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, r := newCluster(t, ring.Active)
		go func() { _ = r.Run(t.Context()) }()
		time.Sleep(sendInterval / 2) // so that no step coincides with a send
		for _, step := range []struct {
			failure codes.Code
			wait    time.Duration
			want    int64
		}{{codes.Unavailable, time.Minute, 0}, {codes.Unimplemented, time.Minute, 0}, {codes.OK, 11 * time.Second, 1}, {codes.OK, oneDay, 1}, {codes.OK, 2 * time.Second, 2}} {
			nodes.fail(step.failure)
			r.Record(someVersion(), "ci", time.Now())
			time.Sleep(step.wait)
			for id, n := range nodes {
				if got := n.received.Load(); got != step.want {
					t.Fatalf("%+v: %s received %d records", step, id, got)
				}
			}
		}
	})
}

func TestFullQueueDropsRecordsAndAcceptsThemLater(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, r := newCluster(t, ring.Active)
		for i := range maxPending {
			r.Record(someVersion(), fmt.Sprint(i), time.Now())
		}
		late := module.Version{Path: "a.com/late", Version: "v1.0.0"}
		r.Record(late, "ci\xff", time.Now())
		metrics := prometheus.NewRegistry()
		metrics.MustRegister(r.dropped)
		families, err := metrics.Gather()
		if err != nil {
			t.Fatal(err)
		}
		if got := families[0].GetMetric()[0].GetCounter().GetValue(); got != 1 || r.backlog() != maxPending {
			t.Errorf("got %v dropped and %d pending", got, r.backlog())
		}
		r.Flush(t.Context())
		r.Record(late, "ci\xff", time.Now())
		r.Flush(t.Context())
		if _, ok := ages(t, nodes["n1"].cfg.Store, late.Path)["ci?"]; !ok || r.backlog() != 0 {
			t.Errorf("stored: %t; %d pending", ok, r.backlog())
		}
	})
}

func TestDrainWaitsForFailingNodes(t *testing.T) {
	t.Parallel()
	for code, want := range map[codes.Code]bool{codes.OK: true, codes.Unavailable: false} {
		synctest.Test(t, func(t *testing.T) {
			nodes, _ := newCluster(t, ring.Leaving)
			n1 := nodes["n1"]
			put(t, n1.cfg.Store, 0, downloadOf("a.com/m", "ci", time.Now()))
			if n1.HandedOver() {
				t.Error("handed over before anything was sent")
			}
			nodes.fail(code)
			go func() { _ = n1.Run(t.Context()) }()
			time.Sleep(time.Minute + sendInterval/2)
			if got := n1.HandedOver(); got != want {
				t.Errorf("%v: got %t, want %t", code, got, want)
			}
			nodes.fail(codes.OK)
			time.Sleep(2*resendInterval + sendInterval/4)
			if !n1.HandedOver() || len(ages(t, nodes["n2"].cfg.Store, "a.com/m")) != 1 {
				t.Errorf("%v: the record was not sent again", code)
			}
		})
	}
}

//nolint:paralleltest // counts the allocations of the process
func TestRepeatDoesNotAllocate(t *testing.T) {
	r, now := NewRecorder(RecorderConfig{Cluster: ringtest.Static(nil)}), time.Now()
	if n := testing.AllocsPerRun(100, func() { r.Record(someVersion(), "ci", now) }); n != 0 {
		t.Errorf("got %v allocations", n)
	}
}

func BenchmarkRepeat(b *testing.B) {
	r, now := NewRecorder(RecorderConfig{Cluster: ringtest.Static(nil)}), time.Now()
	b.ReportAllocs()
	for b.Loop() {
		r.Record(someVersion(), "ci", now)
	}
}
