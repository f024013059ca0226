package admin

import (
	"context"
	"errors"
	"maps"
	"slices"

	"golang.org/x/mod/module"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

var errNotJoined = status.Error(codes.FailedPrecondition, "this member has not joined a cluster yet")

func (s *service) Explain(ctx context.Context, req *ringmodv1.ExplainRequest) (_ *ringmodv1.ExplainResponse, err error) {
	defer s.finish(ctx, "Explain", &err)
	targets, err := explainTargets(req)
	if err != nil {
		return nil, err
	}
	v := s.cfg.Membership.View()
	if v == nil {
		return nil, errNotJoined
	}
	up := s.liveness(s.cfg.Membership.Members())
	s = s.withGaps()
	waitAdvice := s.startAdvice(ctx, v, req.GetModule())
	waitVersions := s.startVersions(ctx, req.GetModule())
	holdings := s.holdings(ctx, v, targets)
	resp := &ringmodv1.ExplainResponse{ViewDigest: v.Digest(), ViewSeq: v.Seq()}
	for i, t := range targets {
		x := explain(v, up, t, func(id string) *ringmodv1.Holding {
			if all, ok := holdings[id]; ok {
				return all[i]
			}
			return nil
		})
		x.Tombstone = s.cfg.Purges.Explain(t.String())
		resp.Objects = append(resp.Objects, x)
	}
	resp.Findings, resp.Advice = waitAdvice()
	resp.Held = waitVersions()
	if len(resp.GetHeld().GetVersions()) == 0 {
		resp.Near, resp.Archived = s.alternatives(ctx, targets[0], holdings)
	}
	resp.Coverage = s.gaps.Coverage()
	return resp, nil
}

// alternatives returns cached names that are similar to t, and archived versions that match t. It
// returns nothing if holdings shows a copy on any node, or if t has no module path.
func (s *service) alternatives(ctx context.Context, t target.Target, holdings map[string][]*ringmodv1.Holding) (near, archived []string) {
	for _, all := range holdings {
		if slices.ContainsFunc(all, func(h *ringmodv1.Holding) bool { return h.GetCopy() != nil }) {
			return nil, nil
		}
	}
	if t.Path == "" {
		return nil, nil
	}
	n := modname.Name{Path: t.Path}
	if t.Kind.Immutable() {
		n.Version = t.Version
	}
	if s.cfg.Archived != nil {
		var gap *ringmodv1.Gap
		archived, gap = s.cfg.Archived(ctx, n)
		s.gaps.Add(gap)
	}
	return s.cachedVersions(ctx, n, true, slices.Sorted(maps.Keys(holdings))).GetNear(), archived
}

// holdings returns each node's cache state for targets, omitting nodes that fail or time out.
func (s *service) holdings(ctx context.Context, v *ring.View, targets []target.Target) map[string][]*ringmodv1.Holding {
	names := sliceutil.Map(targets, target.Target.String)
	req := &ringmodv1.StatRequest{Targets: names, ViewDigest: v.Digest(), ViewSeq: v.Seq()}
	return collect(ctx, s, peersync.IDs(v.Members()), fanout.Call[[]*ringmodv1.Holding]{
		Local: func(ctx context.Context) ([]*ringmodv1.Holding, error) { return s.localHoldings(ctx, targets) },
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, _ string) ([]*ringmodv1.Holding, error) {
			resp, err := ringmodv1.NewCacheServiceClient(conn).Stat(ctx, req)
			if err != nil {
				return nil, err
			}
			if !slices.EqualFunc(resp.GetHoldings(), names, func(h *ringmodv1.Holding, name string) bool { return h.GetTarget() == name }) {
				return nil, errMismatch
			}
			return resp.GetHoldings(), nil
		},
	})
}

func (s *service) localHoldings(ctx context.Context, targets []target.Target) ([]*ringmodv1.Holding, error) {
	all := make([]*ringmodv1.Holding, len(targets))
	for i, t := range targets {
		var err error
		if all[i], err = s.cfg.Holder.Holding(ctx, t); err != nil {
			return nil, err
		}
	}
	return all, nil
}

func explain(v *ring.View, up func(id string) bool, t target.Target, holding func(id string) *ringmodv1.Holding) *ringmodv1.Explanation {
	p := ring.OfTarget(t)
	x := &ringmodv1.Explanation{Target: t.String(), Partition: uint32(p)}
	regions := health.RegionNames(v)
	for _, region := range regions {
		x.Ranks = append(x.Ranks, ranks(v, region, p, up, holding)...)
		if i, ok := coordinator(v, region, p, up); ok && len(regions) > 1 && v.Member(i).Fetch().FetchesOwnMisses() {
			x.SelfFetchingRegions = append(x.SelfFetchingRegions, region)
		}
	}
	for _, region := range v.Next().Homes(p) {
		if i, ok := coordinator(v, region, p, up); ok && v.Member(i).Fetch().FetchesForAll() {
			x.HomeRegion = region
			break
		}
	}
	return x
}

// ranks returns a region's replicas of partition p and then, in ID order, the region's other nodes
// that coordinate p or report a copy, a cached miss, a fill or an error for the target.
func ranks(v *ring.View, region string, p ring.Partition, up func(id string) bool, holding func(id string) *ringmodv1.Holding) []*ringmodv1.Rank {
	coord, hasCoord := coordinator(v, region, p, up)
	replicas := v.Next().Replicas(region, p)
	var all []*ringmodv1.Rank
	add := func(i ring.Index, rank *uint32) {
		m := v.Member(i)
		r := &ringmodv1.Rank{
			Region: region, Rank: rank, NodeId: m.ID, State: ringmodv1.MemberState(m.State),
			Up: up(m.ID), Coordinator: hasCoord && i == coord, Holding: holding(m.ID),
		}
		if h := r.GetHolding(); h != nil {
			r.LastError, r.LastErrorAge, h.LastError, h.LastErrorAge = h.GetLastError(), h.GetLastErrorAge(), nil, nil
		}
		h := r.GetHolding()
		if rank != nil || r.GetCoordinator() || h.GetCopy() != nil || h.GetNegative() != nil || h.GetFilling() || r.GetLastError() != nil {
			all = append(all, r)
		}
	}
	for k, i := range replicas {
		add(i, new(uint32(k)))
	}
	for i, m := range v.Members() {
		if m.Region == region && !slices.Contains(replicas, ring.Index(i)) {
			add(ring.Index(i), nil)
		}
	}
	return all
}

// coordinator returns the region's coordinator of partition p: the top-ranked node in v.Next that
// is active and up. If there is none, it is the top-ranked node in v.Current that is up.
func coordinator(v *ring.View, region string, p ring.Partition, up func(id string) bool) (ring.Index, bool) {
	for _, i := range v.Next().Ranks(region, p) {
		if m := v.Member(i); m.State == ring.Active && up(m.ID) {
			return i, true
		}
	}
	for _, i := range v.Current().Ranks(region, p) {
		if up(v.Member(i).ID) {
			return i, true
		}
	}
	return 0, false
}

var errNoSubject = errors.New("the request names neither a module nor a target")

const latestQuery = "latest"

// explainTargets returns the targets that req names. Its errors are user-facing.
func explainTargets(req *ringmodv1.ExplainRequest) ([]target.Target, error) {
	var targets []target.Target
	var err error
	switch s := req.GetSubject().(type) {
	case *ringmodv1.ExplainRequest_Module:
		targets, err = Targets(module.Version{Path: s.Module.GetPath(), Version: s.Module.GetVersion()})
	case *ringmodv1.ExplainRequest_Target:
		targets = make([]target.Target, 1)
		targets[0], err = target.Parse(s.Target)
	default:
		err = errNoSubject
	}
	if err != nil {
		return nil, &cacheapi.Error{Reason: cacheapi.Malformed, Text: err.Error(), Err: err}
	}
	return targets, nil
}

// Targets returns the objects that m refers to, depending on its version:
//   - none: the list and @latest
//   - "latest": @latest
//   - a canonical version: the .info, .mod and .zip
//   - anything else: the version query
func Targets(m module.Version) ([]target.Target, error) {
	switch m.Version {
	case "":
		return targetsOfKinds(func(k target.Kind) (target.Target, error) { return target.ForModule(m.Path, k) }, target.List, target.Latest)
	case latestQuery:
		return targetsOfKinds(func(k target.Kind) (target.Target, error) { return target.ForModule(m.Path, k) }, target.Latest)
	}
	info, err := target.ForVersion(m, target.Info)
	if err != nil || info.Kind == target.Query {
		return []target.Target{info}, err
	}
	return targetsOfKinds(info.Sibling, target.Info, target.Mod, target.Zip)
}

func targetsOfKinds(newTarget func(target.Kind) (target.Target, error), kinds ...target.Kind) ([]target.Target, error) {
	targets := make([]target.Target, len(kinds))
	for i, kind := range kinds {
		var err error
		if targets[i], err = newTarget(kind); err != nil {
			return nil, err
		}
	}
	return targets, nil
}
