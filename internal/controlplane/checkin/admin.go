package checkin

import (
	"cmp"
	"context"
	"slices"

	"golang.org/x/mod/module"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Admin extends a node's admin commands to gateways.
type Admin struct {
	ringmodv1.AdminServiceServer

	Registry *Registry
}

// Purge waits for the gateways after the nodes. It also handles purges that only gateways remember.
func (a Admin) Purge(ctx context.Context, req *ringmodv1.PurgeRequest) (resp *ringmodv1.PurgeResponse, err error) {
	if resp = a.liftExtra(ctx, req); resp == nil {
		if resp, err = a.AdminServiceServer.Purge(ctx, req); err != nil {
			return nil, err
		}
	}
	c := &Confirmation{Nodes: resp.GetConfirmed(), SilentNodes: resp.GetUnconfirmed()}
	a.Registry.Confirm(ctx, c, health.GatewaysThatMayServe, (*ringmodv1.GatewayRun).GetHasPurges)
	resp.Unconfirmed = c.SilentNodes
	resp.ConfirmedGateways, resp.UnconfirmedGateways = c.Gateways, c.SilentGateways
	known := a.Registry.ownStatus()
	removed, missing := health.RemovedMembers(known), health.MissingGateways(known)
	registered := slices.Concat(missing, sliceutil.Map(removed, (*ringmodv1.RemovedMember).GetId), sliceutil.Map(c.Runs, (*ringmodv1.GatewayRun).GetId))
	resp.UnregisteredGateways = sliceutil.Filter(c.SilentGateways, func(id string) bool { return !slices.Contains(registered, id) })
	addRemoved(resp, removed, missing)
	return resp, nil
}

// addRemoved adds the automatically removed members and the missing gateways to the unconfirmed ones, because they may only be cut off.
func addRemoved(resp *ringmodv1.PurgeResponse, removed []*ringmodv1.RemovedMember, missing []string) {
	listed := slices.Concat(resp.GetConfirmed(), resp.GetUnconfirmed(), resp.GetConfirmedGateways(), resp.GetUnconfirmedGateways())
	for _, m := range removed {
		switch id := m.GetId(); {
		case slices.Contains(listed, id):
		case id == m.GetNode():
			resp.Unconfirmed = slices.Insert(resp.GetUnconfirmed(), 0, id)
		default:
			resp.UnconfirmedGateways = append(resp.UnconfirmedGateways, id)
		}
	}
	for _, id := range missing {
		// A gateway with the same ID that has confirmed is another process, or this one would have returned.
		if !slices.Contains(resp.GetUnconfirmedGateways(), id) {
			resp.UnconfirmedGateways = append(resp.UnconfirmedGateways, id)
		}
	}
	nodes := resp.GetUnconfirmed()
	if resp.GetArchiveError() != "" {
		nodes = nodes[:len(nodes)-1] // the archive stays last
	}
	slices.Sort(nodes)
	slices.Sort(resp.GetUnconfirmedGateways())
}

// liftExtra lifts the purges of req's subject that only gateways have, or returns nil if there are none.
// The lifts keep the dates of the purges, so that nodes do not delete what has been restored since.
func (a Admin) liftExtra(ctx context.Context, req *ringmodv1.PurgeRequest) *ringmodv1.PurgeResponse {
	names := []purge.Name{{Name: req.GetTarget() + req.GetPrefix(), Prefix: req.GetPrefix() != ""}}
	if m := req.GetModule(); m != nil {
		names, _ = purge.Names(module.Version{Path: m.GetPath(), Version: m.GetVersion()}) // the node reports an invalid subject
	}
	resp, extra, cfg := &ringmodv1.PurgeResponse{}, a.Registry.extra(), a.Registry.cfg
	for _, n := range names {
		if t, ok := extra.Get(n); ok {
			t.Lifted, t.Permanent, t.Epoch, t.Operator = true, false, t.Epoch+1, identity.OperatorOf(ctx)
			resp.Tombstones = append(resp.Tombstones, purge.Encode(t))
		}
	}
	if len(resp.GetTombstones()) == 0 || !req.GetLift() {
		return nil
	}
	for _, r := range purge.Send(ctx, cfg.Conns, append(peersync.IDs(cfg.Peers.Others()), cfg.Peers.Self), resp.GetTombstones()) {
		if r.Err == nil {
			resp.Confirmed = append(resp.Confirmed, r.ID)
		} else {
			resp.Unconfirmed = append(resp.Unconfirmed, r.ID)
		}
	}
	slices.Sort(resp.GetConfirmed())
	slices.Sort(resp.GetUnconfirmed())
	return resp
}

// extra returns the purges that only running gateways have.
func (r *Registry) extra() *purge.Set {
	r.mu.Lock()
	defer r.mu.Unlock()
	set := purge.NewSet()
	for _, known := range r.runs {
		known.extra = slices.DeleteFunc(known.extra, r.isSettled)
		if !known.record.GetStopped() {
			_, _ = set.Merge(known.extra...) // any excess appears once the others are settled
		}
	}
	return set
}

// Purges lists the purges that only gateways have before those of the nodes.
func (a Admin) Purges(req *ringmodv1.PurgesRequest, stream grpc.ServerStreamingServer[ringmodv1.PurgesResponse]) error {
	for records := range slices.Chunk(purge.New(purge.Config{Set: a.Registry.extra()}).List(), batchSize) {
		for _, record := range records {
			record.OnlyGateways = true
		}
		if err := stream.Send(&ringmodv1.PurgesResponse{Purges: records}); err != nil {
			return err
		}
	}
	var gaps []*ringmodv1.Gap
	for _, name := range health.UnmetSeeds(a.Registry.Survey(stream.Context())) {
		gaps = append(gaps, &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_UNREACHABLE, Member: name})
	}
	return a.AdminServiceServer.Purges(req, withGaps{stream, coverage.New(gaps...)})
}

// withGaps adds to the coverage of a list of purges.
type withGaps struct {
	grpc.ServerStreamingServer[ringmodv1.PurgesResponse]

	gaps *ringmodv1.Coverage
}

func (w withGaps) Send(r *ringmodv1.PurgesResponse) error {
	coverage.Merge(r.GetCoverage(), w.gaps)
	return w.ServerStreamingServer.Send(r)
}

// Survey returns the reports of all usable nodes, and merges their records.
func (r *Registry) Survey(ctx context.Context) *ringmodv1.StatusResponse {
	return r.pull(ctx, append(r.cfg.Peers.UsableIDs(), r.cfg.Peers.Self))
}

// SetState also forgets the gateways and the removed or missing members that are not in the member table.
func (a Admin) SetState(ctx context.Context, req *ringmodv1.SetStateRequest) (*ringmodv1.SetStateResponse, error) {
	id := req.GetMemberId()
	resp, err := a.forgetMember(ctx, req)
	isMissingTwin := status.Code(err) == codes.FailedPrecondition && slices.Contains(health.MissingGateways(a.Registry.ownStatus()), id)
	if err != nil && status.Code(err) != codes.NotFound && !isMissingTwin {
		return nil, err
	}
	if err == nil && resp.GetMember().GetRole() == ringmodv1.Role_ROLE_NODE {
		a.Registry.forgetNode(resp.GetMember())
		return resp, nil
	}
	wasRemoved := a.Registry.forgetRemoved(id)
	wasMissing := a.Registry.forgetMissing(id)
	if err == nil || (!wasRemoved && !wasMissing) {
		return resp, err
	}
	identity.LogOf(a.Registry.cfg.Logger, identity.OperatorOf(ctx)).WarnContext(ctx, "member forgotten by operator", "member", id)
	forgotten := &ringmodv1.Member{Id: id, State: req.GetState()}
	if wasMissing {
		forgotten.Role = ringmodv1.Role_ROLE_GATEWAY
	}
	return &ringmodv1.SetStateResponse{Member: forgotten}, nil
}

// forgetMember forgets a member of the member table, or a gateway that checks in.
func (a Admin) forgetMember(ctx context.Context, req *ringmodv1.SetStateRequest) (*ringmodv1.SetStateResponse, error) {
	resp, err := a.AdminServiceServer.SetState(ctx, req)
	if status.Code(err) != codes.NotFound && resp.GetMember().GetRole() != ringmodv1.Role_ROLE_GATEWAY {
		return resp, err
	}
	id, force := req.GetMemberId(), req.GetForce() || err == nil
	for _, g := range health.ForgettableGateways(a.Registry.Survey(ctx)) {
		switch {
		case g.GetId() != id:
		case force || g.GetStopped() || g.GetRestored() || g.GetAge().AsDuration() > heartbeat+callTimeout:
			g.Forgotten, err = true, nil
			a.Registry.merge(g)
			identity.LogOf(a.Registry.cfg.Logger, identity.OperatorOf(ctx)).WarnContext(ctx, "gateway forgotten by operator", "member", id)
			resp = cmp.Or(resp, &ringmodv1.SetStateResponse{Member: &ringmodv1.Member{
				Id: id, Region: g.GetRegion(), Role: ringmodv1.Role_ROLE_GATEWAY, State: req.GetState(),
			}})
		case err != nil:
			err = status.Errorf(codes.FailedPrecondition, "gateway %s was up a moment ago: stop it to remove it, or use --force if it has just failed", id)
		}
	}
	return resp, err
}
