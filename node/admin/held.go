package admin

import (
	"context"
	"maps"
	"slices"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/node/inventory"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Inventory tells what this node holds; *inventory.Inventory is one.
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
		return nil, malformed("one node describes what it holds of MODULE")
	case req.GetDescribe():
		return s.describeHere(ctx, n.Path)
	case req.GetLocal():
		return s.heldHere(ctx, n, req.GetNear())
	}
	held := s.look(ctx, n, req.GetNear(), slices.Sorted(maps.Keys(s.nodes())))
	if req.GetArchive() {
		s.addArchived(ctx, n, held)
	}
	return held, nil
}

func (s *service) heldHere(ctx context.Context, n modname.Name, near bool) (*ringmodv1.HeldResponse, error) {
	if s.cfg.Inventory == nil {
		return nil, malformed(s.cfg.Self + " is a gateway, which holds nothing")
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

// look tells what nodes hold of n, and, where that is nothing and near is set, which names of
// what they hold are like it. These are only asked of nodes that have answered before.
func (s *service) look(ctx context.Context, n modname.Name, near bool, ids []string) *ringmodv1.HeldResponse {
	answers := s.askHeld(ctx, ids, &ringmodv1.HeldRequest{Name: n.String(), Local: true})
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

// near returns names of what these nodes hold that are like n.
func (s *service) near(ctx context.Context, n modname.Name, ids []string) []string {
	answers := s.askHeld(ctx, ids, &ringmodv1.HeldRequest{Name: n.String(), Near: true, Local: true})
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

// askHeld asks nodes, this one included. Those that do not answer in time, or do not know the
// question, are missing.
func (s *service) askHeld(ctx context.Context, ids []string, req *ringmodv1.HeldRequest) map[string]*ringmodv1.HeldResponse {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	own := make(chan *ringmodv1.HeldResponse, 1)
	others := slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return id == s.cfg.Self })
	if len(others) < len(ids) {
		go func() {
			if resp, err := s.Held(ctx, req); err == nil {
				own <- resp
			}
			close(own)
		}()
	} else {
		close(own)
	}
	answers := askAll(ctx, s, others, func(ctx context.Context, conn grpc.ClientConnInterface, _ string) (*ringmodv1.HeldResponse, error) {
		return ringmodv1.NewAdminServiceClient(conn).Held(ctx, req)
	})
	if resp := await(ctx, own); resp != nil {
		answers[s.cfg.Self] = resp
	}
	return answers
}

// await returns what comes from c, nil where that is nothing before ctx ends: the disk may hang.
// What is there already counts, however late it is.
func await[T any](ctx context.Context, c <-chan *T) *T {
	select {
	case t := <-c:
		return t
	default:
	}
	select {
	case t := <-c:
		return t
	case <-ctx.Done():
		return nil
	}
}
