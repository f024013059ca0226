package member

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	maxWatchers       = 1024
	heartbeatInterval = 10 * time.Second // between messages of a watch, at most
	maxBatch          = 256              // tombstones, and orders, in a message
)

// Register offers ClusterService on server, answered from m. Watches end when m
// stops.
func Register(server grpc.ServiceRegistrar, m *Membership) {
	ringmodv1.RegisterClusterServiceServer(server, &service{m: m})
}

// service is ClusterService.
type service struct {
	ringmodv1.UnimplementedClusterServiceServer

	m        *Membership
	watchers atomic.Int64
}

// GetView implements ClusterService. A caller that has this very table gets none: the
// digest does not cover addresses, but a newer one has a higher sequence number.
func (s *service) GetView(_ context.Context, req *ringmodv1.GetViewRequest) (*ringmodv1.GetViewResponse, error) {
	v := s.m.Snapshot()
	if req.GetViewSeq() == v.GetViewSeq() && req.GetViewDigest() == v.GetViewDigest() {
		return &ringmodv1.GetViewResponse{}, nil
	}
	return &ringmodv1.GetViewResponse{View: v}, nil
}

// WatchView implements ClusterService. A watcher that reads slowly gets fewer
// messages that say more.
func (s *service) WatchView(req *ringmodv1.WatchViewRequest, stream grpc.ServerStreamingServer[ringmodv1.WatchViewResponse]) error {
	defer s.watchers.Add(-1)
	if s.watchers.Add(1) > maxWatchers {
		return status.Errorf(codes.ResourceExhausted, "too many watchers on this member, the limit is %d", maxWatchers)
	}
	defer s.m.watchers.add(req.GetCaller())()
	tick := time.NewTicker(heartbeatInterval)
	defer tick.Stop()
	var sent *ring.Members
	purges, refreshes := feed[*ringmodv1.Tombstone]{source: s.m.cfg.Tombstones}, feed[*ringmodv1.RefreshOrder]{source: s.m.cfg.Refreshes}
	purges.load()
	purges.pending = slices.DeleteFunc(purges.pending, func(t *ringmodv1.Tombstone) bool { return t.GetEpoch() <= req.GetTombstoneEpoch() })
	for {
		changed, purged, refreshed := s.m.Changed(), purges.changed(), refreshes.changed()
		msg := &ringmodv1.WatchViewResponse{Tombstones: purges.next(), Refreshes: refreshes.next(), Private: s.m.cfg.Private, Archive: s.m.cfg.Archive}
		msg.View, msg.Down, sent = s.m.delta(sent)
		if err := stream.Send(msg); err != nil {
			return err
		}
		if len(purges.pending) > 0 || len(refreshes.pending) > 0 {
			continue
		}
		select {
		case <-stream.Context().Done():
			return status.FromContextError(stream.Context().Err()).Err()
		case <-s.m.stopped.Opened():
			return status.Error(codes.Unavailable, "the member is stopping")
		case <-changed:
		case <-purged:
		case <-refreshed:
		case <-tick.C:
		}
	}
}

// news returns what a watcher does not know that was told this table, nil for none, and the
// ids of the members that are in and down.
func (m *Membership) delta(sent *ring.Members) (v *ringmodv1.View, down []string, current *ring.Members) {
	current = m.clone()
	v = &ringmodv1.View{Cluster: m.cfg.Cluster, ViewDigest: m.View().Digest(), ViewSeq: current.Seq()}
	spec := m.cfg.Spec.Agree(current)
	if sent == nil || m.cfg.Spec.Agree(sent).Replicas != spec.Replicas { // followers of older versions do not count
		v.Spec = encodeSpec(spec)
	}
	sent = cmp.Or(sent, &ring.Members{})
	for _, e := range current.All() {
		if old, _ := sent.Get(e.ID); old != e {
			v.Members = append(v.Members, encodeMember(e))
		}
		if !e.State.IsTombstone() && !m.Up(e.ID) {
			down = append(down, e.ID)
		}
	}
	return v, down, current
}

// feed passes facts on to a watcher as they are learnt.
type feed[T any] struct {
	source interface {
		Changed() <-chan struct{}
		News(seq uint64) (all []T, now uint64)
	} // nil: there are none
	seq     uint64 // of those that were loaded
	pending []T
}

// changed returns a channel that is closed when there is more to tell.
func (f *feed[T]) changed() <-chan struct{} {
	if f.source == nil {
		return nil
	}
	return f.source.Changed()
}

func (f *feed[T]) load() {
	if f.source != nil {
		items, seq := f.source.News(f.seq)
		f.pending, f.seq = append(f.pending, items...), seq
	}
}

// next returns some of what the watcher was not told.
func (f *feed[T]) next() []T {
	f.load()
	n := min(maxBatch, len(f.pending))
	batch := f.pending[:n]
	f.pending = f.pending[n:]
	return batch
}

// watchers are the ids of the processes that watch the view, and how often each does.
type watchers struct {
	mu  sync.Mutex
	ids map[string]int
}

// add notes a watcher until the returned func is called. An id that no member could have is
// ignored.
func (ws *watchers) add(id string) (remove func()) {
	if ring.CheckName("node id", id, 1, ring.MaxIDLen) != nil {
		return func() {}
	}
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.ids == nil {
		ws.ids = make(map[string]int)
	}
	ws.ids[id]++
	return func() {
		ws.mu.Lock()
		defer ws.mu.Unlock()
		if ws.ids[id]--; ws.ids[id] == 0 {
			delete(ws.ids, id)
		}
	}
}

// Watchers returns the ids of the processes that follow this member by WatchView, sorted.
func (m *Membership) Watchers() []string {
	m.watchers.mu.Lock()
	defer m.watchers.mu.Unlock()
	return slices.Sorted(maps.Keys(m.watchers.ids))
}
