package admin

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/lifecycle"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	progressInterval = time.Second // time between a drain's progress messages; documented in admin.proto
	maxStreamTimeout = time.Hour   // limits DrainRequest.stream_timeout
	probeTimeout     = 3 * time.Second
)

func (s *service) Drain(req *ringmodv1.DrainRequest, stream grpc.ServerStreamingServer[ringmodv1.DrainResponse]) (err error) {
	defer s.finish(stream.Context(), "Drain", &err)
	if wait := req.GetStreamTimeout().AsDuration(); wait < 0 || wait > maxStreamTimeout {
		return status.Errorf(codes.InvalidArgument, "the stream timeout must be between 0 and %v, got %v", maxStreamTimeout, wait)
	}
	if req.GetNodeId() == s.cfg.Self {
		return s.drainSelf(req, stream)
	}
	// Retry for a while, because a node that has just restarted may still be known by its old
	// address.
	for deadline := time.Now().Add(reconnectTimeout); ; {
		err := s.forwardDrain(req, stream)
		if status.Code(err) != codes.Unavailable || time.Now().After(deadline) || work.Sleep(stream.Context(), reconnectDelay) != nil {
			return err
		}
	}
}

const (
	reconnectTimeout = 5 * time.Second
	reconnectDelay   = 250 * time.Millisecond
)

func (s *service) drainSelf(req *ringmodv1.DrainRequest, stream grpc.ServerStreamingServer[ringmodv1.DrainResponse]) error {
	ctx := stream.Context()
	err := s.cfg.Leaver.Drain(context.WithoutCancel(ctx), req.GetStreamTimeout().AsDuration())
	switch {
	case errors.Is(err, lifecycle.ErrLast):
		return status.Errorf(codes.FailedPrecondition, "%s cannot leave: %v; start another node first, or stop this one without draining", s.cfg.Self, err)
	case err != nil:
		return status.Errorf(codes.Internal, "%s cannot leave: %v", s.cfg.Self, err)
	}
	tick := time.Tick(progressInterval)
	for {
		h, err := s.cfg.Leaver.Handover()
		if err != nil {
			return status.Error(codes.Aborted, err.Error())
		}
		r := drainProgress(h)
		r.Replicated = h.Gone && h.Known && h.Declined == 0 && h.Lost == 0
		if h.Objects > 0 {
			r.TimeLeft = s.cfg.Reporter.Report().GetTimeLeft()
		}
		if err := stream.Send(r); err != nil || h.Gone {
			return err
		}
		if !work.Await(ctx, tick) {
			return status.FromContextError(ctx.Err()).Err()
		}
	}
}

func drainProgress(h lifecycle.Handover) *ringmodv1.DrainResponse {
	r := &ringmodv1.DrainResponse{
		State: ringmodv1.MemberState_MEMBER_STATE_LEAVING, Counted: h.Known,
		ObjectsLeft: uint64(max(0, h.Objects)), BytesLeft: uint64(max(0, h.Bytes)), StreamsLeft: uint32(max(0, h.Streams)),
		Waiting: h.Waiting, ObjectsDeclined: uint64(max(0, h.Declined)), ObjectsLost: uint64(max(0, h.Lost)),
	}
	if h.Gone {
		r.State = ringmodv1.MemberState_MEMBER_STATE_LEFT
	}
	return r
}

func (s *service) forwardDrain(req *ringmodv1.DrainRequest, stream grpc.ServerStreamingServer[ringmodv1.DrainResponse]) error {
	ctx, id := stream.Context(), req.GetNodeId()
	m, known := s.member(id)
	switch {
	case !known:
		return status.Errorf(codes.NotFound, "unknown member %q", id)
	case m.Entry.State == ring.Left:
		return stream.Send(drainProgress(lifecycle.Handover{Known: true, Gone: true}))
	case m.Entry.State == ring.Forgotten:
		return status.Errorf(codes.FailedPrecondition, "%s has been forgotten and owns no data", id)
	case m.Entry.Role != ring.Node:
		return errDrainGateway(id)
	case !m.Up:
		return status.Errorf(codes.FailedPrecondition, "%s is down and cannot hand over its data: restart it to drain it, or forget it if it will not come back", id)
	}
	conn, err := s.cfg.Conns.Conn(id)
	if err != nil {
		return status.Errorf(codes.Unavailable, "%s is unreachable: %v", id, err)
	}
	remote, err := ringmodv1.NewAdminServiceClient(conn).Drain(identity.PassOn(ctx), req)
	started := false
	for err == nil {
		var r *ringmodv1.DrainResponse
		if r, err = remote.Recv(); err == nil {
			started, err = true, stream.Send(r)
		}
		if err == nil && r.GetState() == ringmodv1.MemberState_MEMBER_STATE_LEFT {
			return nil
		}
	}
	if m, _ := s.member(id); m.Entry.State == ring.Left && ctx.Err() == nil { // the node exited before its final message arrived
		return stream.Send(drainProgress(lifecycle.Handover{Known: true, Gone: true}))
	}
	if started && status.Code(err) == codes.Unavailable {
		return status.Errorf(codes.Aborted, "lost the connection to %s before it left; if it has stopped, restart it to resume the drain", id)
	}
	return err
}

func (s *service) member(id string) (member.Status, bool) {
	for _, m := range s.cfg.Membership.Members() {
		if m.Entry.ID == id {
			return m, true
		}
	}
	return member.Status{}, false
}

func errDrainGateway(id string) error {
	return status.Errorf(codes.InvalidArgument, "%s is a gateway and stores no modules: stop it without draining", id)
}

// SetState marks a member as forgotten. It rejects other states: only the member can set those.
func (s *service) SetState(ctx context.Context, req *ringmodv1.SetStateRequest) (_ *ringmodv1.SetStateResponse, err error) {
	defer s.finish(ctx, "SetState", &err)
	id := req.GetMemberId()
	if req.GetState() != ringmodv1.MemberState_MEMBER_STATE_FORGOTTEN {
		return nil, status.Error(codes.InvalidArgument, "the state must be FORGOTTEN; use Drain to remove a running node")
	}
	entry, err := s.forgetInTable(ctx, id, req.GetForce())
	entry, err = s.cfg.Presence.Forget(ctx, req, entry, err)
	switch {
	case status.Code(err) == codes.NotFound && s.cfg.Seeds.Forget(ctx, id):
		return &ringmodv1.SetStateResponse{Member: &ringmodv1.Member{Id: id, State: req.GetState()}, Seed: true}, nil
	case err != nil:
		return nil, err
	}
	return &ringmodv1.SetStateResponse{Member: entry}, nil
}

// forgetInTable forgets a member of the member table, and returns its entry.
func (s *service) forgetInTable(ctx context.Context, id string, force bool) (*ringmodv1.Member, error) {
	err := s.cfg.Membership.Forget(ctx, id, force)
	if errors.Is(err, member.ErrUp) && s.isUnresponsive(ctx, id) {
		err = s.cfg.Membership.Forget(ctx, id, true)
	}
	switch {
	case errors.Is(err, member.ErrUp):
		return nil, status.Errorf(codes.FailedPrecondition, "%s is up: if it has just failed, try again in a minute; otherwise drain it to remove it permanently; use --force only if it is wrongly reported as up", id)
	case errors.Is(err, member.ErrUnknown):
		return nil, status.Errorf(codes.NotFound, "unknown member %q", id)
	case errors.Is(err, member.ErrSelf):
		return nil, status.Errorf(codes.FailedPrecondition, "%s is serving this request and cannot forget itself: drain it, or send the request to another member", id)
	case err != nil:
		return nil, err
	}
	for _, m := range s.cfg.Membership.Snapshot().GetMembers() {
		if m.GetId() == id {
			return m, nil
		}
	}
	return &ringmodv1.Member{Id: id}, nil
}

// isUnresponsive reports whether a member fails to respond to health checks for probeTimeout. This
// detects a crash sooner than gossip does. An error from the member counts as a response.
func (s *service) isUnresponsive(ctx context.Context, id string) bool {
	conn, err := s.cfg.Conns.Conn(id)
	if err != nil {
		return false
	}
	probe, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	for probe.Err() == nil {
		_, err := healthpb.NewHealthClient(conn).Check(probe, &healthpb.HealthCheckRequest{}, grpc.WaitForReady(true))
		if code := status.Code(err); code != codes.Unavailable && code != codes.DeadlineExceeded && code != codes.Canceled {
			return false
		}
		_ = work.Sleep(probe, probeTimeout/10)
	}
	return ctx.Err() == nil
}
