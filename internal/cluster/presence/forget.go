package presence

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// ForgettableGateways returns the runs that 'ringmod forget' can remove, because a purge or a revocation waits for them.
func ForgettableGateways(r *ringmodv1.StatusResponse) []*ringmodv1.GatewayRun {
	return sliceutil.Unique(slices.Concat(GatewaysWithSettings(r), GatewaysThatMayServe(r)))
}

// Forget ends the records of a member that an operator has forgotten, and returns its entry. entry and tableErr are the result
// of forgetting it in the member table, which has no gateways that only check in, and no removed or missing members.
// Errors are gRPC statuses, with the code NotFound for an unknown member.
func (r *Registry) Forget(ctx context.Context, req *ringmodv1.SetStateRequest, entry *ringmodv1.Member, tableErr error) (*ringmodv1.Member, error) {
	id, err := req.GetMemberId(), tableErr
	if status.Code(err) == codes.NotFound || entry.GetRole() == ringmodv1.Role_ROLE_GATEWAY {
		entry, err = r.forgetRuns(ctx, req, entry, err)
	}
	isMissingTwin := status.Code(err) == codes.FailedPrecondition && slices.Contains(MissingGateways(r.ownStatus()), id)
	if err != nil && status.Code(err) != codes.NotFound && !isMissingTwin {
		return nil, err
	}
	if err == nil && entry.GetRole() == ringmodv1.Role_ROLE_NODE {
		r.forgetNode(entry)
		return entry, nil
	}
	wasRemoved := r.forgetRemoved(id)
	wasMissing := r.forgetMissing(id)
	wasUnfound := r.roster.forget(id)
	if err == nil || (!wasRemoved && !wasMissing && !wasUnfound) {
		return entry, err
	}
	identity.LogOf(r.cfg.Logger, identity.OperatorOf(ctx)).WarnContext(ctx, "member forgotten by operator", "member", id)
	forgotten := &ringmodv1.Member{Id: id, State: req.GetState()}
	if wasMissing {
		forgotten.Role = ringmodv1.Role_ROLE_GATEWAY
	}
	return forgotten, nil
}

// forgetRuns is the part of Forget for a gateway that checks in.
func (r *Registry) forgetRuns(ctx context.Context, req *ringmodv1.SetStateRequest, entry *ringmodv1.Member, err error) (*ringmodv1.Member, error) {
	id, force := req.GetMemberId(), req.GetForce() || err == nil
	for _, g := range ForgettableGateways(r.Survey(ctx)) {
		switch {
		case g.GetId() != id:
		case force || g.GetStopped() || g.GetRestored() || g.GetAge().AsDuration() > Heartbeat+callTimeout:
			g.Forgotten, err = true, nil
			r.merge(g)
			identity.LogOf(r.cfg.Logger, identity.OperatorOf(ctx)).WarnContext(ctx, "gateway forgotten by operator", "member", id)
			entry = cmp.Or(entry, &ringmodv1.Member{Id: id, Region: g.GetRegion(), Role: ringmodv1.Role_ROLE_GATEWAY, State: req.GetState()})
		case err != nil:
			err = status.Errorf(codes.FailedPrecondition, "gateway %s was up a moment ago: stop it to remove it, or use --force if it has just failed", id)
		}
	}
	return entry, err
}
