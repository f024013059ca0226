package changeadmin

import (
	"cmp"
	"context"
	"slices"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/controlplane/changelog"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// retryWindow is how long an identical command counts as a retry.
const retryWindow = 10 * time.Minute

// record adds an entry for the admin call in ctx.
func (s *Service) record(ctx context.Context, c *change) {
	c.Actor = cmp.Or(c.GetActor(), identity.ActorOf(ctx))
	c.Reason = cmp.Or(c.GetReason(), identity.CommandOf(ctx).Reason)
	changelog.Complete(c)
	// These commands succeed again when they are repeated. The entry is still needed for its event.
	if repeatable := []string{changelog.Purge, changelog.Lift, changelog.Restore}; slices.Contains(repeatable, c.GetKind()) {
		earlier := s.Node.Changes().Select(func(e *change) bool { return changelog.Overlap(e.GetSubject(), c.GetSubject()) }, repeatable...)
		if len(earlier) > 0 && isRetry(earlier[0], c) {
			c.Command = cmp.Or(earlier[0].GetCommand(), earlier[0].GetId())
		}
	}
	s.Node.Record(ctx, c)
}

func isRetry(first, c *change) bool {
	sameCommand := first.GetKind() == c.GetKind() && first.GetSubject() == c.GetSubject() && first.GetDetail() == c.GetDetail()
	sameIntent := proto.Equal(first.GetActor(), c.GetActor()) && first.GetReason() == c.GetReason()
	return sameCommand && sameIntent && time.Since(first.GetTime().AsTime()) < retryWindow
}

// Unary is a grpc.UnaryServerInterceptor that records successful admin calls, and adds the history to explanations.
func (s *Service) Unary(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	switch req := req.(type) {
	case *ringmodv1.PurgeRequest:
		return observe(ctx, s, handler, req, s.purge(req))
	case *ringmodv1.SetStateRequest:
		return observe(ctx, s, handler, req, s.forget(req))
	case *ringmodv1.ReplicasRequest:
		return observe(ctx, s, handler, req, s.replicas(req))
	case *ringmodv1.RestoreRequest:
		return observe(ctx, s, handler, req, func(*ringmodv1.RestoreResponse) *change {
			h := req.GetPart().GetHeader()
			if h == nil || req.GetLocal() {
				return nil
			}
			return &change{Kind: changelog.Restore, Subject: "cluster " + h.GetCluster(), Detail: "backup of " + changelog.When(h.GetTime()) + " UTC"}
		})
	case *ringmodv1.AcceptLostCopiesRequest:
		return observe(ctx, s, handler, req, func(resp *ringmodv1.AcceptLostCopiesResponse) *change {
			if len(resp.GetRegions()) == 0 {
				return nil
			}
			return &change{Kind: changelog.Forget, Subject: "lost copies", Detail: "in " + textfmt.List(resp.GetRegions())}
		})
	case *ringmodv1.AcceptLostDownloadsRequest:
		return observe(ctx, s, handler, req, func(*ringmodv1.AcceptLostDownloadsResponse) *change {
			return &change{Kind: changelog.Forget, Subject: "lost downloads"}
		})
	case *ringmodv1.ExplainRequest:
		return observe(ctx, s, handler, req, func(resp *ringmodv1.ExplainResponse) *change {
			resp.Changes = s.list(changelog.OfModule(cmp.Or(req.GetTarget(), nameOf(req.GetModule())))).GetChanges()
			return nil
		})
	}
	return handler(ctx, req)
}

// observe calls handler and, if that succeeds, records the entry that describe returns, if any.
func observe[Resp any](ctx context.Context, s *Service, handler grpc.UnaryHandler, req any, describe func(Resp) *change) (any, error) {
	start := timestamppb.Now() // a command may wait for confirmations long after it has taken effect
	resp, err := handler(ctx, req)
	if typed, ok := resp.(Resp); ok && err == nil {
		if c := describe(typed); c != nil {
			c.Time = start
			s.record(ctx, c)
		}
	}
	return resp, err
}

func nameOf(m *ringmodv1.ModuleVersion) string {
	return module.Version{Path: m.GetPath(), Version: m.GetVersion()}.String()
}

// observedStream passes each message to see, after receiving it or before sending it.
type observedStream struct {
	grpc.ServerStream

	see func(message any)
}

func (o observedStream) RecvMsg(m any) error {
	err := o.ServerStream.RecvMsg(m)
	if err == nil {
		o.see(m)
	}
	return err
}

func (o observedStream) SendMsg(m any) error {
	o.see(m)
	return o.ServerStream.SendMsg(m)
}

// Stream is like Unary for streams.
func (s *Service) Stream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	switch ctx := stream.Context(); info.FullMethod {
	case ringmodv1.AdminService_Drain_FullMethodName:
		stream = observedStream{stream, s.drain(ctx)}
	case ringmodv1.AdminService_Purges_FullMethodName:
		stream = observedStream{stream, s.addPurgers}
	case ringmodv1.AdminService_Import_FullMethodName, ringmodv1.VulnDBService_PutVulnDB_FullMethodName:
		imported := &importObserver{versions: map[string]bool{}}
		stream = observedStream{stream, imported.see}
		defer s.recordImport(ctx, imported) // even a failed import may have stored files
	}
	return handler(srv, stream)
}
