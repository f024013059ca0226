package member

import (
	"cmp"
	"context"
	"maps"
	"math"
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
	heartbeatInterval = 10 * time.Second // maximum time between two WatchView messages
	maxBatch          = 256              // a message carries at most this many tombstones and this many refresh orders
)

// Register registers ClusterService, backed by m, on server. WatchView streams end when m stops.
func Register(server grpc.ServiceRegistrar, m *Membership) {
	ringmodv1.RegisterClusterServiceServer(server, &service{m: m})
}

type service struct {
	ringmodv1.UnimplementedClusterServiceServer

	m        *Membership
	watchers atomic.Int64
}

// GetView implements ClusterService. It omits the table if the caller's digest and sequence number
// both match. The digest alone is not enough, because it does not cover addresses.
func (s *service) GetView(_ context.Context, req *ringmodv1.GetViewRequest) (*ringmodv1.GetViewResponse, error) {
	v := s.m.Snapshot()
	if req.GetViewSeq() == v.GetViewSeq() && req.GetViewDigest() == v.GetViewDigest() {
		return &ringmodv1.GetViewResponse{}, nil
	}
	return &ringmodv1.GetViewResponse{View: v}, nil
}

// WatchView implements ClusterService. Changes are coalesced for a slow client.
func (s *service) WatchView(req *ringmodv1.WatchViewRequest, stream grpc.ServerStreamingServer[ringmodv1.WatchViewResponse]) error {
	defer s.watchers.Add(-1)
	if s.watchers.Add(1) > maxWatchers {
		return status.Errorf(codes.ResourceExhausted, "too many watchers on this member, the limit is %d", maxWatchers)
	}
	defer s.m.watchers.add(req.GetCaller())()
	tick := time.Tick(heartbeatInterval)
	var sent *ring.Members
	purges, refreshes := feed[*ringmodv1.Tombstone]{source: s.m.cfg.Tombstones}, feed[*ringmodv1.RefreshOrder]{source: s.m.cfg.Refreshes}
	purges.load()
	purges.pending = slices.DeleteFunc(purges.pending, func(t *ringmodv1.Tombstone) bool { return t.GetEpoch() <= req.GetTombstoneEpoch() })
	for {
		changed, purged, refreshed := s.m.Changed(), purges.changed(), refreshes.changed()
		msg := &ringmodv1.WatchViewResponse{Tombstones: purges.next(), Refreshes: refreshes.next(), Private: s.m.cfg.Private, Archive: s.m.cfg.Archive}
		if s.m.cfg.Learned != nil {
			learned := s.m.cfg.Learned()
			msg.LearnedPrivate, msg.RestoredPrivate = learned.All, learned.Restored
			msg.Uninformed, msg.Incomplete = learned.Uninformed, learned.Incomplete
			msg.ChecksPrivate = true // for release 0.9.0
		}
		if req.GetTombstoneEpoch() == math.MaxUint64 { // every member asks every node for its settings, so the table would cost each the square of the cluster's size
			view := s.m.View()
			msg.View = &ringmodv1.View{Cluster: s.m.cfg.Cluster, ViewDigest: view.Digest(), ViewSeq: view.Seq()}
		} else {
			msg.View, msg.Down, sent = s.m.delta(sent)
		}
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
		case <-tick:
		}
	}
}

// delta returns the changes relative to the table that the client last received (sent), or the
// whole table if sent is nil. It also returns the IDs of the members that are down, and the current
// table, which the caller passes to the next call.
func (m *Membership) delta(sent *ring.Members) (v *ringmodv1.View, down []string, current *ring.Members) {
	current = m.clone()
	v = &ringmodv1.View{Cluster: m.cfg.Cluster, ViewDigest: m.View().Digest(), ViewSeq: current.Seq()}
	spec := m.cfg.Spec.Agree(current)
	if sent == nil || m.cfg.Spec.Agree(sent).Replicas != spec.Replicas { // resend the spec if the replica count changed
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

// feed queues the new items of a source for one WatchView client.
type feed[T any] struct {
	source interface {
		Changed() <-chan struct{}
		News(seq uint64) (all []T, now uint64)
	} // may be nil
	seq     uint64 // sequence number for the next call of source.News
	pending []T
}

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

func (f *feed[T]) next() []T {
	f.load()
	n := min(maxBatch, len(f.pending))
	batch := f.pending[:n]
	f.pending = f.pending[n:]
	return batch
}

// watchers counts the open WatchView streams by client ID.
type watchers struct {
	mu  sync.Mutex
	ids map[string]int
}

// add registers a watcher until remove is called. It ignores invalid IDs.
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

// Watchers returns the sorted IDs of the processes that follow this member through WatchView.
func (m *Membership) Watchers() []string {
	m.watchers.mu.Lock()
	defer m.watchers.mu.Unlock()
	return slices.Sorted(maps.Keys(m.watchers.ids))
}
