package cluster

import (
	"context"
	"path"
	"slices"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/ring"
)

func (s *search) recordMiss(n candidate, err error) {
	s.missed, s.uncertain = append(s.missed, n.id), s.uncertain || cache.IsUnreachable(err)
}

// confirmMiss returns err, or Busy if err is a cache miss and only an unresponsive replica may have the object.
// One replica speaks for its region, unless it is uncertain.
func (s *search) confirmMiss(ctx context.Context, view *ring.View, p ring.Partition, err error) error {
	if cache.ReasonOf(err) != cache.NotCached || s.req.Ahead || s.resume != nil {
		return err
	}
	some, all := peersync.SilentReplicas(view, p, func(id string) bool { return slices.Contains(s.missed, id) })
	if (all || some && s.uncertain) && s.mayExist(ctx) {
		return cache.UnreachableCopy()
	}
	return err
}

// mayExist reports whether an unreachable node may have the target. The go command requests a version
// for every prefix of a package path, and gives up unless those below the module are not found.
func (s *search) mayExist(ctx context.Context) bool {
	switch t := s.req.Target; {
	case t.Kind == target.Info || t.Kind == target.Mod:
		for n, parent := 0, path.Dir(t.Path); n < cache.MaxParents && parent != "."; n, parent = n+1, path.Dir(parent) {
			if cache.HasPackage(ctx, s.Get, s.req.Mode, module.Version{Path: parent, Version: t.Version}, t.Path) {
				return false
			}
		}
		return true
	case t.Kind == target.Query && !resolve.CanQuery(t.Version): // only the replicas remember a branch
		list, _ := target.ForModule(t.Path, target.List)
		err := cache.Discard(s.Get(ctx, cache.Request{Target: list, Mode: cache.OnlyIfCached, Scope: cache.AnyFile}))
		return !cache.ReasonOf(err).Absent()
	default: // nodes check lists and other queries against the module index
		return t.Kind == target.Zip
	}
}
