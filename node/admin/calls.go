package admin

import (
	"context"
	"errors"
	"io"
	"iter"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// callTimeout is how long to wait for one member's response, as documented in admin.proto.
const callTimeout = 2 * time.Second

var errMismatch = errors.New("the response is from a different member or does not match the request")

// nodes returns the nodes of the cluster, and whether each is up.
func (s *service) nodes() map[string]bool {
	nodes := make(map[string]bool)
	up := s.liveness(s.cfg.Membership.Members())
	for _, m := range s.cfg.Membership.Snapshot().GetMembers() {
		if m.GetRole() == ringmodv1.Role_ROLE_NODE && !ring.State(m.GetState()).IsTombstone() {
			nodes[m.GetId()] = up(m.GetId())
		}
	}
	return nodes
}

func (s *service) nodeIDs() []string { return slices.Sorted(maps.Keys(s.nodes())) }

func (s *service) otherNodeIDs() []string {
	return slices.DeleteFunc(s.nodeIDs(), func(id string) bool { return id == s.cfg.Self })
}

// noteFailure logs a failed request to a member, and records a gap.
func (s *service) noteFailure(ctx context.Context, id string, err error) {
	s.cfg.Logger.DebugContext(ctx, "request to member failed", "member", id, "err", err)
	switch {
	case status.Code(err) == codes.Unimplemented:
		s.gaps.Add(&ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_OLD_RELEASE, Member: id})
	case ctx.Err() == nil: // otherwise, another member may have used up the time
		s.gaps.Add(&ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_UNREACHABLE, Member: id})
	}
}

func collect[T any](ctx context.Context, s *service, ids []string, call fanout.Call[T]) map[string]T {
	call.Conns, call.Self, call.Timeout, call.Logger = s.cfg.Conns, s.cfg.Self, callTimeout, s.cfg.Logger
	responses := make(map[string]T, len(ids))
	for _, r := range fanout.All(ctx, ids, call) {
		if r.Err != nil {
			s.noteFailure(ctx, r.ID, r.Err)
			continue
		}
		responses[r.ID] = r.Value
	}
	return responses
}

// streamCall is a server-streaming method of AdminService with messages of type R.
type streamCall[R any] struct {
	local  func(ctx context.Context, send func(*R) error) error
	remote func(ctx context.Context, client ringmodv1.AdminServiceClient, id string) (grpc.ServerStreamingClient[R], error)
	valid  func(r *R, id string) bool
	// timeout, if nonzero, limits each stream. fanout.Call.Timeout is not used, because with it
	// relay could return while a local call is still sending.
	timeout time.Duration
}

// relay makes the streaming call on the given nodes concurrently, and passes each message to
// send(). As each stream ends, it yields the last message (nil if there was none) and the error.
func relay[R any](ctx context.Context, s *service, ids []string, call streamCall[R], send func(*R) error) iter.Seq[fanout.Result[*R]] {
	run := func(ctx context.Context, stream func(context.Context, func(*R) error) error) (last *R, err error) {
		if call.timeout > 0 {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, call.timeout)
			defer cancel()
		}
		err = stream(ctx, func(r *R) error {
			last = r
			return send(r)
		})
		if err != nil && call.timeout > 0 && ctx.Err() != nil {
			err = &cacheapi.Error{Reason: cacheapi.Slow, Text: "no response within " + call.timeout.String(), Err: err}
		}
		return last, err
	}
	return fanout.Stream(ctx, ids, fanout.Call[*R]{
		Conns: s.cfg.Conns, Self: s.cfg.Self, Logger: s.cfg.Logger,
		Local: func(ctx context.Context) (*R, error) { return run(ctx, call.local) },
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, id string) (*R, error) {
			return run(ctx, func(ctx context.Context, send func(*R) error) error { return call.receive(ctx, conn, id, send) })
		},
	})
}

func (c streamCall[R]) receive(ctx context.Context, conn grpc.ClientConnInterface, id string, send func(*R) error) error {
	stream, err := c.remote(identity.PassOn(ctx), ringmodv1.NewAdminServiceClient(conn), id)
	for err == nil {
		var r *R
		if r, err = stream.Recv(); err != nil {
			break
		}
		if !c.valid(r, id) {
			return errMismatch
		}
		if err := send(r); err != nil {
			return err
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return wire.FromStatus(err, id)
}
