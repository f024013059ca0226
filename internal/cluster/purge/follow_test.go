package purge_test

import (
	"context"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/testing/memconn"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// fakeNode streams scripted WatchView messages to a gateway.
type fakeNode struct {
	ringmodv1.UnimplementedClusterServiceServer

	t        *testing.T
	listener *memconn.Listener
	messages chan *ringmodv1.WatchViewResponse // a nil message ends the stream
	watches  chan struct{}
}

func newFakeNode(t *testing.T) *fakeNode {
	t.Helper()
	w := &fakeNode{t: t, listener: memconn.Listen(1 << 16), messages: make(chan *ringmodv1.WatchViewResponse), watches: make(chan struct{}, 100)}
	server := grpc.NewServer()
	ringmodv1.RegisterClusterServiceServer(server, w)
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = server.Serve(w.listener)
	}()
	t.Cleanup(func() {
		server.Stop()
		<-done
	})
	return w
}

func (w *fakeNode) WatchView(_ *ringmodv1.WatchViewRequest, stream grpc.ServerStreamingServer[ringmodv1.WatchViewResponse]) error {
	w.watches <- struct{}{}
	for {
		select {
		case msg := <-w.messages:
			if msg == nil {
				return status.Error(codes.Unavailable, "it stops")
			}
			if err := stream.Send(msg); err != nil {
				return err
			}
		case <-stream.Context().Done():
			return nil
		}
	}
}

func (w *fakeNode) Usable(id string) bool { return id == "a" }

func (w *fakeNode) Conn(id string) (grpc.ClientConnInterface, error) {
	conn, err := grpc.NewClient("passthrough:///"+id, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return w.listener.DialContext(ctx) }))
	if err == nil {
		w.t.Cleanup(func() { _ = conn.Close() })
	}
	return conn, err
}

// A Follower streams tombstones from a node to a gateway. It must reconnect both when the stream
// fails and when it stalls.
func TestFollowerAppliesTombstonesAndReconnects(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFakeNode(t)
		view := newCluster(t, "a", "b").View
		notified := make(chan bool, 10)
		private := ""
		f := &purge.Follower{
			Set: purge.NewSet(), View: view, Changed: func() <-chan struct{} { return nil }, Region: "r", Nodes: w, Logger: slog.New(slog.DiscardHandler),
			Told: func(purged func(string) bool) { notified <- purged(bad) && !purged(good) },
		}
		f.OnMessage = func(ctx context.Context, msg *ringmodv1.WatchViewResponse) {
			private = msg.GetPrivate()
			f.Take(ctx, msg.GetTombstones())
		}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- f.Run(ctx) }()
		<-w.watches
		w.messages <- &ringmodv1.WatchViewResponse{Private: "corp.example.com"}
		synctest.Wait()
		if private != "corp.example.com" {
			t.Errorf("the first message did not bring the private patterns: %q", private)
		}
		tombstone := &ringmodv1.Tombstone{Name: bad, Epoch: 2}
		w.messages <- &ringmodv1.WatchViewResponse{Tombstones: []*ringmodv1.Tombstone{{}, tombstone}}
		if !<-notified || !f.Set.Purged(bad) {
			t.Error("a purge was not applied")
		}
		w.messages <- nil
		<-w.watches
		w.messages <- &ringmodv1.WatchViewResponse{Tombstones: []*ringmodv1.Tombstone{tombstone}}
		w.messages <- &ringmodv1.WatchViewResponse{Tombstones: []*ringmodv1.Tombstone{{Name: bad, Epoch: 3, Lifted: true}}}
		synctest.Wait()
		if len(notified) != 0 || f.Set.Purged(bad) {
			t.Errorf("notified %d times of a known purge, purged: %v", len(notified), f.Set.Purged(bad))
		}
		start := time.Now()
		<-w.watches // the stream stalls, so the Follower reconnects
		if took := time.Since(start); took < 20*time.Second || took > 30*time.Second {
			t.Errorf("the stalled stream was detected after %v", took)
		}
		cancel()
		<-done
	})
}
