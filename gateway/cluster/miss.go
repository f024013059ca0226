package cluster

import (
	"context"
	"path"
	"slices"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/ring"
)

func (s *search) recordMiss(n candidate, err error) {
	s.missed, s.uncertain = append(s.missed, n.id), s.uncertain || cache.IsUnreachable(err)
}

// confirmMiss returns err, or Busy if err is a cache miss and only an unresponsive node may have the object.
func (s *search) confirmMiss(ctx context.Context, view *ring.View, p ring.Partition, err error) error {
	if cache.ReasonOf(err) != cache.NotCached || s.req.Ahead || s.resume != nil {
		return err
	}
	if s.isUnconfirmed(view, p) && s.mayExist(ctx) {
		return cache.UnreachableCopy()
	}
	return err
}

// isUnconfirmed reports whether a miss needs the response of another node. One replica speaks for its
// region, unless it is uncertain: any node may then have the object, because an import starts on any.
func (s *search) isUnconfirmed(view *ring.View, p ring.Partition) bool {
	for _, region := range view.Current().Regions() {
		missed := sliceutil.Map(view.Current().Replicas(region, p), func(i ring.Index) bool { return slices.Contains(s.missed, view.Member(i).ID) })
		if !slices.Contains(missed, true) || s.uncertain && slices.Contains(missed, false) {
			return true
		}
	}
	return s.uncertain && slices.ContainsFunc(view.Members(), func(m ring.Member) bool {
		return !s.selector.peers.Usable(m.ID) && !slices.Contains(s.missed, m.ID)
	})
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
		return t.Kind.Immutable()
	}
}
