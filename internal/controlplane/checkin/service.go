// Package checkin is the stream that keeps every gateway in contact with every node. It carries purges and
// shared settings to the gateway, and its heartbeats to the node's presence.Registry.
package checkin

import (
	"log/slog"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/controlplane/clusterstate"
	"github.com/ringmod/ringmod/internal/controlplane/revisions"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	frequentNodes = 3   // the nodes that get a gateway's frequent heartbeats
	batchSize     = 256 // tombstones per message
)

var errStopping = status.Error(codes.Unavailable, "the node is stopping")

// Service implements GatewayService on a node.
type Service struct {
	ringmodv1.UnimplementedGatewayServiceServer

	Presence *presence.Registry
	Purges   *purge.Set
	Settings *revisions.Store
	Patterns *clusterstate.State // learns the private patterns that a gateway knows
	Ending   <-chan struct{}     // closed when the node stops
	Logger   *slog.Logger
}

// session is the node's side of a CheckIn stream.
type session struct {
	*Service

	stream grpc.BidiStreamingServer[ringmodv1.CheckInRequest, ringmodv1.CheckInResponse]
	last   *ringmodv1.CheckInRequest
	record *ringmodv1.GatewayRun // of last, sanitized

	offered     []uint64 // the revisions and keys sent so far
	newSettings <-chan struct{}
}

// CheckIn implements ringmodv1.GatewayServiceServer.
func (s *Service) CheckIn(stream grpc.BidiStreamingServer[ringmodv1.CheckInRequest, ringmodv1.CheckInResponse]) error {
	done := make(chan error, 1)
	go func() { // a frozen gateway blocks Recv, which must not delay the node's stop
		var err error
		defer func() { done <- err }()
		defer work.Recover(stream.Context(), s.Logger, "serving a gateway", &err)
		err = (&session{Service: s, stream: stream}).serve()
	}()
	select {
	case err := <-done:
		return err
	case <-s.Ending:
		return errStopping
	}
}

func (s *session) serve() error {
	var (
		seq    uint64
		listed [2]uint64 // the gateway's digests when it last sent its purges
		news   []*ringmodv1.Tombstone
	)
	err := s.receive()
	if err == nil && !s.record.GetStopped() {
		err = s.sendSettings()
	}
	for err == nil && !s.record.GetStopped() {
		changed := s.Purges.Changed()
		news, seq = s.Purges.News(seq)
		if !s.hasSamePurges() {
			for batch := range slices.Chunk(news, batchSize) {
				if err := s.exchange(&ringmodv1.CheckInResponse{Tombstones: batch}); err != nil {
					return err
				}
			}
		}
		s.Presence.NotePurgesSent(s.record.GetBootId(), changed)
		for idle := true; idle && err == nil; idle, err = s.wait(changed) {
			if theirs := [2]uint64{s.last.GetPurgeDigest(), s.last.GetPermanentDigest()}; theirs != listed {
				if err := s.listExtra(); err != nil {
					return err
				}
				listed = theirs
			}
		}
	}
	return err
}

func (s *session) hasSamePurges() bool {
	return s.Purges.Matches(s.last.GetPurgeDigest(), s.last.PermanentDigest)
}

// wait returns false when the purges change, or true after a heartbeat.
func (s *session) wait(changed <-chan struct{}) (idle bool, err error) {
	start := time.Now()
	var arrived <-chan struct{}
	if s.last.GetFrequent() {
		arrived = s.Presence.Arrived()
	}
	select {
	case <-arrived: // a response proves that the new gateway is not a replacement for this one
		return true, s.exchange(&ringmodv1.CheckInResponse{})
	case <-s.newSettings:
		return true, s.sendSettings()
	case <-changed:
		return false, s.exchange(&ringmodv1.CheckInResponse{})
	case <-time.After(heartbeatOf(s.last.GetFrequent())):
		return true, s.exchange(&ringmodv1.CheckInResponse{})
	case <-s.stream.Context().Done(): // the exact end tells a replacement from a gateway that ran alongside
		if s.last.GetFrequent() { // after a longer wait, the cause may be a keepalive timeout
			s.record.Uptime = durationpb.New(s.record.GetUptime().AsDuration() + time.Since(start))
			_ = s.Presence.CheckIn(s.record, false) // the stream has ended anyway
		}
		return false, s.stream.Context().Err()
	}
}

// listExtra finds the purges that the gateway has and the node lacks.
func (s *session) listExtra() error {
	var extra []purge.Tombstone
	for more := !s.hasSamePurges(); more; more = len(s.last.GetTombstones()) == batchSize {
		if err := s.exchange(&ringmodv1.CheckInResponse{SendTombstones: true}); err != nil {
			return err
		}
		for _, p := range s.last.GetTombstones() {
			// The limit keeps the lift of such a purge from exhausting the epochs.
			if t, err := purge.Decode(p); err == nil && t.Epoch < ring.MaxEpoch/2 && !s.Presence.IsSettled(t) && len(extra) < purge.MaxTombstones {
				extra = append(extra, t)
			}
		}
	}
	s.Presence.NoteExtraPurges(s.record.GetBootId(), extra)
	return nil
}

func (s *session) exchange(resp *ringmodv1.CheckInResponse) error {
	resp.Settings = s.nextSettings()
	if err := s.stream.Send(resp); err != nil {
		return err
	}
	return s.receive()
}

func (s *session) receive() (err error) {
	if s.last, err = s.stream.Recv(); err != nil {
		return err
	}
	g := s.last.GetRun()
	if ring.CheckName("gateway id", g.GetId(), 1, ring.MaxIDLen) != nil || g.GetBootId() == 0 {
		return status.Error(codes.InvalidArgument, "the gateway's ID or boot ID is invalid")
	}
	if caller, known := identity.Caller(s.stream.Context()); known && caller.ID != g.GetId() {
		return status.Errorf(codes.PermissionDenied, "%s may not check in for gateway %s", caller, g.GetId())
	}
	s.record = &ringmodv1.GatewayRun{
		DiskCache: g.GetDiskCache(), CacheId: g.GetCacheId(),
		BootId: g.GetBootId(), Id: g.GetId(), Region: wire.Line(g.GetRegion()), Host: wire.Line(g.GetHost()), Address: wire.Line(g.GetAddress()),
		Uptime: durationpb.New(g.GetUptime().AsDuration()), Stopped: g.GetStopped(), Settings: wire.BoundSummary(g.GetSettings()),
	}
	if nodes := s.last.GetKnownNodes(); len(nodes) > 0 && s.lacksRevision(s.record.GetSettings()) {
		s.Presence.NoticeUnknown(nodes)
	}
	if err := s.Presence.CheckIn(s.record, !s.last.GetFrequent()); err != nil {
		return err
	}
	if s.last.Private != nil {
		s.Patterns.LearnFromGateway(s.last.GetPrivate())
	}
	return nil
}

func heartbeatOf(frequent bool) time.Duration {
	if frequent {
		return presence.Heartbeat
	}
	return presence.RareHeartbeat
}
