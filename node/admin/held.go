package admin

import (
	"context"
	"maps"
	"slices"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/store/inventory"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Inventory lists this node's cached versions. *inventory.Inventory implements it.
type Inventory interface {
	Versions(ctx context.Context, n modname.Name) (versions []string, more bool, err error)
	Near(ctx context.Context, n modname.Name) ([]modname.Name, error)
	Describe(ctx context.Context, path string) (map[string]inventory.Version, error)
}

func (s *service) Held(ctx context.Context, req *ringmodv1.HeldRequest) (_ *ringmodv1.HeldResponse, err error) {
	defer s.finish(ctx, "Held", &err)
	n, err := modname.Parse(req.GetName())
	if err != nil || n.Target != "" {
		return nil, malformed("want MODULE, MODULE@VERSION or DIR/...")
	}
	if err := n.Canonical(); err != nil {
		return nil, malformed(err.Error())
	}
	switch {
	case req.GetDescribe() && (!req.GetLocal() || n.Below || n.Version != ""):
		return nil, malformed("describe requires local and a module path without a version")
	case req.GetDescribe():
		return s.describeLocal(ctx, n.Path)
	case req.GetLocal():
		return s.heldLocal(ctx, n, req.GetNear())
	}
	s = s.withGaps()
	held := s.cachedVersions(ctx, n, req.GetNear(), s.nodeIDs())
	if req.GetArchive() {
		s.previewPurge(ctx, n, held)
	}
	held.Coverage = s.gaps.Coverage()
	return held, nil
}

func (s *service) heldLocal(ctx context.Context, n modname.Name, near bool) (*ringmodv1.HeldResponse, error) {
	resp := &ringmodv1.HeldResponse{}
	var err error
	if resp.Versions, resp.More, err = s.cfg.Inventory.Versions(ctx, n); err != nil || !near || len(resp.GetVersions()) > 0 {
		return resp, err
	}
	names, err := s.cfg.Inventory.Near(ctx, n)
	resp.Near = sliceutil.Map(names, modname.Name.String)
	return resp, err
}

// cachedVersions returns the versions that match n and are cached on any of the given nodes. If
// there are none and the near argument is true, the response suggests similar names.
func (s *service) cachedVersions(ctx context.Context, n modname.Name, near bool, ids []string) *ringmodv1.HeldResponse {
	responses := s.collectHeld(ctx, ids, &ringmodv1.HeldRequest{Name: n.String(), Local: true})
	merged := &ringmodv1.HeldResponse{}
	var lists [][]string
	for _, id := range ids {
		resp := responses[id]
		if resp == nil {
			merged.Unknown = append(merged.Unknown, id)
			continue
		}
		merged.More = merged.GetMore() || resp.GetMore()
		lists = append(lists, resp.GetVersions())
	}
	var more bool
	merged.Versions, more = inventory.Merge(lists...)
	merged.More = merged.GetMore() || more
	if near && len(merged.GetVersions()) == 0 {
		merged.Near = s.similarNames(ctx, n, slices.Collect(maps.Keys(responses)))
	}
	return merged
}

func (s *service) similarNames(ctx context.Context, n modname.Name, ids []string) []string {
	responses := s.collectHeld(ctx, ids, &ringmodv1.HeldRequest{Name: n.String(), Near: true, Local: true})
	return sliceutil.Map(modname.Nearest(n, func(yield func(modname.Name) bool) {
		for _, resp := range responses {
			for _, text := range resp.GetNear() {
				if similar, err := modname.Parse(text); err == nil && !yield(similar) {
					return
				}
			}
		}
	}, inventory.MostNear), modname.Name.String)
}

func (s *service) collectHeld(ctx context.Context, ids []string, req *ringmodv1.HeldRequest) map[string]*ringmodv1.HeldResponse {
	return collect(ctx, s, ids, fanout.Call[*ringmodv1.HeldResponse]{
		Local:  func(ctx context.Context) (*ringmodv1.HeldResponse, error) { return s.Held(ctx, req) },
		Remote: fanout.Unary(ringmodv1.NewAdminServiceClient, ringmodv1.AdminServiceClient.Held, req),
	})
}
