package admin

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// renewTimeout limits how long Refresh waits for upstream per object. It is below the CLI's 10 s
// timeout. After a timeout, the upstream request continues in the background.
const renewTimeout = 8 * time.Second

// Renewer fetches objects from upstream again. *node.Node implements it.
type Renewer interface {
	// Renew fetches t for the refresh order with the given number and reports whether t changed. It
	// returns a nil body for an @latest that is uncached or purged. Errors are *cacheapi.Error.
	Renew(ctx context.Context, t target.Target, number uint64) (body []byte, changed bool, err error)
}

// Refreshes holds the dependencies for issuing and propagating refresh orders.
type Refreshes struct {
	Orders    *refresh.Orders
	Renewer   Renewer
	Followers func() []string // optional; IDs of the gateways that receive refresh orders from this member
}

// Outdate applies refresh orders sent by another node. It implements PeerService.Outdate.
func (r *Refreshes) Outdate(_ context.Context, req *ringmodv1.OutdateRequest) (*ringmodv1.OutdateResponse, error) {
	if n := len(req.GetOrders()); n == 0 || n > maxInvalidations {
		return nil, status.Errorf(codes.InvalidArgument, "%d orders, want 1 to %d", n, maxInvalidations)
	}
	if _, err := r.Orders.Take(refresh.Decode(req.GetOrders())...); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	return &ringmodv1.OutdateResponse{Followers: r.followers()}, nil
}

func (r *Refreshes) followers() []string {
	if r.Followers == nil {
		return nil
	}
	return r.Followers()
}

const maxInvalidations = 256 // maximum refresh orders per Outdate request; see peer.proto

// Refresh broadcasts a refresh order and, concurrently, fetches the named objects again. Each fetch
// carries the order's number, in case the coordinator has not yet received the broadcast.
func (s *service) Refresh(ctx context.Context, req *ringmodv1.RefreshRequest) (_ *ringmodv1.RefreshResponse, err error) {
	defer s.finish(ctx, "Refresh", &err)
	subject, targets, err := refreshTargets(req)
	if err == nil {
		err = subject.Check()
	}
	if err != nil {
		return nil, &cacheapi.Error{Reason: cacheapi.Malformed, Text: err.Error(), Err: err}
	}
	orders, err := s.cfg.Refreshes.Orders.Give(subject)
	if err != nil {
		return nil, &cacheapi.Error{Reason: cacheapi.Busy, Text: err.Error(), RetryAfter: refresh.Retention, Err: err}
	}
	s.operatorLog(ctx).InfoContext(ctx, "refresh requested", "module", modname.Name{Path: subject.Path, Below: subject.Below}.String())
	resp := &ringmodv1.RefreshResponse{Objects: make([]*ringmodv1.Refreshed, len(targets))}
	var wg sync.WaitGroup
	explicit := req.GetModule().GetVersion() == latestQuery || req.GetTarget() != ""
	for i, t := range targets {
		wg.Go(func() { resp.Objects[i] = s.renew(ctx, t, orders[0].Number, explicit) })
	}
	resp.Confirmed, resp.Unconfirmed = s.invalidate(ctx, orders[0])
	wg.Wait()
	resp.Objects = slices.DeleteFunc(resp.Objects, func(o *ringmodv1.Refreshed) bool { return o == nil })
	return resp, nil
}

func refreshTargets(req *ringmodv1.RefreshRequest) (refresh.Subject, []target.Target, error) {
	switch s := req.GetSubject().(type) {
	case *ringmodv1.RefreshRequest_Prefix:
		return refresh.Subject{Path: s.Prefix, Below: true}, nil, nil
	case *ringmodv1.RefreshRequest_Target:
		t, err := target.Parse(s.Target)
		return refresh.Subject{Path: t.Path}, []target.Target{t}, err
	case *ringmodv1.RefreshRequest_Module:
		m := module.Version{Path: s.Module.GetPath(), Version: s.Module.GetVersion()}
		targets, err := Targets(module.Version{Path: m.Path})
		if err == nil && m.Version != "" && m.Version != latestQuery {
			var version target.Target
			version, err = target.ForVersion(m, target.Info)
			targets = append(targets, version)
		}
		return refresh.Subject{Path: m.Path}, targets, err
	default:
		return refresh.Subject{}, nil, errNoSubject
	}
}

// renew fetches t again and describes the result. It returns nil for an uncached @latest, unless
// explicit is true, meaning that the request named @latest specifically.
func (s *service) renew(ctx context.Context, t target.Target, number uint64, explicit bool) (result *ringmodv1.Refreshed) {
	ctx, cancel := context.WithTimeout(ctx, renewTimeout)
	defer cancel()
	var err error
	defer func() {
		if err != nil {
			result = &ringmodv1.Refreshed{Target: t.String(), Error: detailOf(wire.FromStatus(err, ""))}
		}
	}()
	defer s.finish(ctx, "Refresh", &err)
	body, changed, err := s.cfg.Refreshes.Renewer.Renew(ctx, t, number)
	if body == nil && err == nil && explicit && t.Kind == target.Latest {
		body, err = s.fetch(ctx, t, number)
		changed = true
	}
	if err != nil && ctx.Err() != nil {
		err = &cacheapi.Error{Reason: cacheapi.Slow, Text: "no response from upstream within " + renewTimeout.String() + "; the request continues in the background"}
	}
	if body == nil || err != nil {
		return nil
	}
	result = &ringmodv1.Refreshed{Target: t.String(), Changed: changed}
	switch t.Kind {
	case target.List:
		result.Versions = new(uint32(len(bytes.Fields(body))))
	case target.Latest, target.Query:
		result.Version = target.VersionOf(body)
	}
	return result
}

func (s *service) fetch(ctx context.Context, t target.Target, number uint64) ([]byte, error) {
	obj, err := s.cfg.Filler.Get(ctx, cacheapi.Request{Target: t, Mode: cacheapi.AllowFill, Refresh: number})
	return cacheapi.ReadAtMost(obj, err, upstream.Limit(t.Kind))
}

// invalidate sends refresh orders to all nodes, which notify their gateways. The caller must pass
// at most maxInvalidations orders.
func (s *service) invalidate(ctx context.Context, orders ...refresh.Order) (confirmed, unconfirmed []string) {
	notified := map[string]bool{}
	req := &ringmodv1.OutdateRequest{Orders: sliceutil.Map(orders, refresh.Encode)}
	responses := collect(ctx, s, append(s.otherNodeIDs(), s.cfg.Self), fanout.Call[[]string]{
		Local: func(context.Context) ([]string, error) { return s.cfg.Refreshes.followers(), nil },
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, _ string) ([]string, error) {
			resp, err := ringmodv1.NewPeerServiceClient(conn).Outdate(ctx, req)
			return resp.GetFollowers(), err
		},
	})
	for id, followers := range responses {
		notified[id] = true
		for _, follower := range followers {
			notified[follower] = true
		}
	}
	for _, m := range s.cfg.Membership.Members() {
		e := m.Entry
		if !notified[e.ID] && !e.State.IsTombstone() && (m.Up || e.Role == ring.Node) {
			unconfirmed = append(unconfirmed, e.ID)
		}
	}
	slices.Sort(unconfirmed)
	return slices.Sorted(maps.Keys(notified)), unconfirmed
}

// invalidateModules makes all members discard their cached version lists of up to maxInvalidations
// modules. Any other lists expire on their own within a minute.
func (s *service) invalidateModules(ctx context.Context, paths ...string) {
	if len(paths) == 0 {
		return
	}
	subjects := sliceutil.Map(paths[:min(len(paths), maxInvalidations)], func(path string) refresh.Subject { return refresh.Subject{Path: path} })
	if orders, err := s.cfg.Refreshes.Orders.Give(subjects...); err == nil {
		s.invalidate(ctx, orders...)
	}
}
