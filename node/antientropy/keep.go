package antientropy

import (
	"context"
	"slices"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/node/keepwire"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// This file replicates kept versions, which may have no source. Unlike other objects, they are pulled
// first, however long they have been unused, and even if that evicts others.

// Keeps stores the marks of kept versions. It is implemented by *store.Disk.
type Keeps interface {
	Keep(ctx context.Context, name string, mark store.KeepMark) (stored bool, err error)
	KeepMark(name string) store.KeepMark
	Kept(name string) (store.Kept, error)
	HandOver(ctx context.Context, k store.Kept) error
	HasRoomToKeep() bool
}

// mayLackKept reports whether the partner may keep an object that this node lacks or does not keep.
func (ch check) mayLackKept() bool { return ch.theirs.Kept != 0 && ch.theirs.Kept != ch.ours.Kept }

// hasRoomFor reports whether w may be pulled now.
func (r *round) hasRoomFor(w *want) bool {
	if w.kept && r.cfg.Regions == nil { // copying all regions never causes an eviction
		return r.cfg.Keeps.HasRoomToKeep()
	}
	return r.cfg.Store.HasRoom()
}

// acceptMark stores a peer's mark of the named object, if it has one.
func (r *round) acceptMark(ctx context.Context, name string, theirs *ringmodv1.KeepMark) error {
	mark := keepwire.Decode(theirs)
	if mark.IsZero() {
		return nil
	}
	_, err := r.cfg.Keeps.Keep(ctx, name, mark)
	return err
}

// handOverKept announces the kept objects of an unowned partition to all its heirs, and lets this
// node evict the versions that all have confirmed. Any other copy stays, even in an orphaned partition.
func (r *round) handOverKept(ctx context.Context, p ring.Partition, heirs []string, sums heirSums) error {
	isUnavailable := func(id string) bool { return sums[id] == nil || r.isExcluded(id) }
	if len(heirs) == 0 || slices.ContainsFunc(heirs, isUnavailable) {
		return errNoHeir
	}
	versions, err := r.keptIn(ctx, p)
	if err != nil {
		return err
	}
	var keys []store.Key
	for _, kept := range versions {
		keys = append(keys, sliceutil.Map(kept.Files, func(e store.Entry) store.Key { return store.Key{Name: e.Name} })...)
	}
	outstanding := unconfirmed{}
	for _, id := range heirs {
		if err := r.announce(ctx, keys, []string{id}, outstanding); err != nil {
			return err
		}
	}
	for _, kept := range versions {
		isOutstanding := slices.ContainsFunc(kept.Files, func(e store.Entry) bool { return outstanding[e.Name] != remainder{} })
		if isOutstanding || r.cfg.View().Digest() != r.plan.view.Digest() {
			r.markIncomplete()
		} else if err := r.cfg.Keeps.HandOver(ctx, kept); err != nil {
			return err
		}
	}
	return nil
}

// keptIn returns the kept versions of a partition.
func (r *round) keptIn(ctx context.Context, p ring.Partition) (versions []store.Kept, _ error) {
	seen := map[string]bool{}
	for k, err := range r.ourKeys(ctx, p) {
		if err != nil {
			return nil, err
		}
		if k.Keep.IsZero() || seen[k.Name] {
			continue
		}
		kept, err := r.cfg.Keeps.Kept(k.Name)
		if err != nil {
			return nil, err
		}
		for _, e := range kept.Files {
			seen[e.Name] = true
		}
		if !kept.Mark.IsZero() {
			versions = append(versions, kept)
		}
	}
	return versions, nil
}
