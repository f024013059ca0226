package admin

import (
	"context"
	"maps"
	"slices"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/fanout"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/node/inventory"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Inventory lists this node's cached versions. *inventory.Inventory implements it.
type Inventory interface {
	Versions(ctx context.Context, n modname.Name) (versions []string, more bool, err error)
	Near(ctx context.Context, n modname.Name) ([]modname.Name, error)
	Describe(ctx context.Context, path string) (map[string]inventory.Version, error)
}

func (s *service) Held(ctx context.Context, req *ringmodv1.HeldRequest) (_ *ringmodv1.HeldResponse, err error) {
	defer s.end(ctx, "Held", &err)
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
	held := s.look(ctx, n, req.GetNear(), s.nodeIDs())
	if req.GetArchive() {
		s.addArchived(ctx, n, held)
	}
	return held, nil
}

func (s *service) heldLocal(ctx context.Context, n modname.Name, near bool) (*ringmodv1.HeldResponse, error) {
	if s.cfg.Inventory == nil {
		return nil, s.errGateway()
	}
	resp := &ringmodv1.HeldResponse{}
	var err error
	if resp.Versions, resp.More, err = s.cfg.Inventory.Versions(ctx, n); err != nil || !near || len(resp.GetVersions()) > 0 {
		return resp, err
	}
	names, err := s.cfg.Inventory.Near(ctx, n)
	resp.Near = texts(names)
	return resp, err
}

func texts(names []modname.Name) []string {
	all := make([]string, len(names))
	for i, n := range names {
		all[i] = n.String()
	}
	return all
}

// look returns the versions of n that the nodes ids have cached. If there are none and near is
// set, it adds similar names from the nodes that responded.
func (s *service) look(ctx context.Context, n modname.Name, near bool, ids []string) *ringmodv1.HeldResponse {
	answers := s.collectHeld(ctx, ids, &ringmodv1.HeldRequest{Name: n.String(), Local: true})
	sum := &ringmodv1.HeldResponse{}
	var lists [][]string
	for _, id := range ids {
		a := answers[id]
		if a == nil {
			sum.Unknown = append(sum.Unknown, id)
			continue
		}
		sum.More = sum.GetMore() || a.GetMore()
		lists = append(lists, a.GetVersions())
	}
	var more bool
	sum.Versions, more = inventory.Merge(lists...)
	sum.More = sum.GetMore() || more
	if near && len(sum.GetVersions()) == 0 {
		sum.Near = s.near(ctx, n, slices.Collect(maps.Keys(answers)))
	}
	return sum
}

// near returns cached names that are similar to n.
func (s *service) near(ctx context.Context, n modname.Name, ids []string) []string {
	answers := s.collectHeld(ctx, ids, &ringmodv1.HeldRequest{Name: n.String(), Near: true, Local: true})
	return texts(modname.Nearest(n, func(yield func(modname.Name) bool) {
		for _, a := range answers {
			for _, text := range a.GetNear() {
				if like, err := modname.Parse(text); err == nil && !yield(like) {
					return
				}
			}
		}
	}, inventory.MostNear))
}

// collectHeld sends a local HeldRequest to the nodes ids. Those that fail or time out are omitted.
func (s *service) collectHeld(ctx context.Context, ids []string, req *ringmodv1.HeldRequest) map[string]*ringmodv1.HeldResponse {
	return collect(ctx, s, ids, fanout.Call[*ringmodv1.HeldResponse]{
		Local: func(ctx context.Context) (*ringmodv1.HeldResponse, error) { return s.Held(ctx, req) },
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, _ string) (*ringmodv1.HeldResponse, error) {
			return ringmodv1.NewAdminServiceClient(conn).Held(ctx, req)
		},
	})
}
