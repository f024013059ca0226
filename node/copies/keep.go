package copies

import (
	"context"
	"errors"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/keepwire"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// Keeps stores the marks of kept versions. It is implemented by *store.Disk.
type Keeps interface {
	Keep(ctx context.Context, name string, mark store.KeepMark) (stored bool, err error)
	KeepMark(name string) store.KeepMark
	Kept(name string) (store.Kept, error)
	HandOver(ctx context.Context, k store.Kept) error
}

// Keep marks the version of t as store.Disk.Keep does, and announces that to its replicas.
func (k *Keeper) Keep(ctx context.Context, t target.Target, mark store.KeepMark) (stored bool, err error) {
	if stored, err = k.cfg.Keeps.Keep(ctx, t.String(), mark); err != nil {
		return false, err
	}
	kept, err := k.cfg.Keeps.Kept(t.String())
	for _, file := range kept.Files {
		k.onStored(file.Name)
	}
	return stored, err
}

var errNotHandedOver = errors.New("the version's replicas are unavailable or changing")

// HandOver has all replicas store and keep the version of t now, so that this node may evict it. It does
// nothing if this node is one of them. After a failure, anti-entropy hands the version over.
func (k *Keeper) HandOver(ctx context.Context, t target.Target) error {
	view := k.cfg.View()
	if k.isReplica(t, k.cfg.Self) {
		return nil
	}
	kept, err := k.cfg.Keeps.Kept(t.String())
	if err != nil || kept.Mark.IsZero() || len(kept.Files) == 0 {
		return err
	}
	var files []*ringmodv1.Copy
	for _, e := range kept.Files {
		files = append(files, &ringmodv1.Copy{Target: e.Name, Size: uint64(e.Size), Sha256: e.SHA256[:], H1: e.H1, Verified: e.Verified, Keep: keepwire.Encode(kept.Mark)})
	}
	replicas := view.Next().Replicas(k.cfg.Region, ring.OfTarget(t))
	isDown := func(i ring.Index) bool {
		return !k.cfg.Nodes.Usable(view.Member(i).ID) || k.isUnresponsive(view.Member(i).ID)
	}
	if len(replicas) == 0 || slices.ContainsFunc(replicas, isDown) {
		return errNotHandedOver
	}
	transfer, cancel := withSecureTimeout(ctx, files...)
	defer cancel()
	var group errgroup.Group
	for _, i := range replicas {
		group.Go(func() error { return k.secureAtAny(transfer, []string{view.Member(i).ID}, files...) })
	}
	if err := group.Wait(); err != nil {
		return err
	}
	if k.cfg.View().Digest() != view.Digest() {
		return errNotHandedOver
	}
	return k.cfg.Keeps.HandOver(ctx, kept)
}

// withMark adds the mark of its version to c, which describes a local object.
func (k *Keeper) withMark(c *ringmodv1.Copy) *ringmodv1.Copy {
	if k.cfg.Keeps != nil {
		c.Keep = keepwire.Encode(k.cfg.Keeps.KeepMark(c.GetTarget()))
	}
	return c
}

// acceptMark stores the mark of an announced object. It returns OUTCOME_WANTED instead of OUTCOME_HELD unless
// the object is safe from eviction, so that the sender repeats the announcement.
func (k *Keeper) acceptMark(ctx context.Context, c *ringmodv1.Copy, outcome ringmodv1.Outcome) ringmodv1.Outcome {
	mark := keepwire.Decode(c.GetKeep())
	isAccepted := outcome == ringmodv1.Outcome_OUTCOME_HELD || outcome == ringmodv1.Outcome_OUTCOME_WANTED
	if mark.IsZero() || !isAccepted {
		return outcome
	}
	if stored, err := k.cfg.Keeps.Keep(ctx, c.GetTarget(), mark); err != nil || !stored {
		return ringmodv1.Outcome_OUTCOME_WANTED
	}
	return outcome
}

// markConcurrency is the number of marks that share a transaction of the index.
const markConcurrency = 64

// acceptMarks calls acceptMark for each announced object, and updates outcomes.
func (k *Keeper) acceptMarks(ctx context.Context, all []*ringmodv1.Copy, outcomes []ringmodv1.Outcome) {
	var group errgroup.Group
	group.SetLimit(markConcurrency)
	for i, c := range all {
		if c.GetKeep() != nil {
			group.Go(func() error {
				outcomes[i] = k.acceptMark(ctx, c, outcomes[i])
				return nil
			})
		}
	}
	_ = group.Wait()
}
