package antientropy

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/store"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// handBatch keeps announcements below 1 MiB.
const handBatch = 256

// Orphans are the partitions whose objects this node need not hold any more. It may be
// asked before its Comparer is made.
type Orphans struct {
	set atomic.Pointer[[ring.Partitions]bool]
}

// ClassOf returns what objects are worth: those that need not be here the least.
func (o *Orphans) ClassOf(others func(name string) store.Class) func(name string) store.Class {
	return func(name string) store.Class {
		if set := o.set.Load(); set != nil {
			if p, _ := Place(name); p >= 0 && set[p] {
				return store.Orphaned
			}
		}
		return others(name)
	}
}

// heirs are the new owners of foreign partitions that answer, with their sums of those that
// differ.
type heirs map[string]map[ring.Partition]store.Sum

// handOver announces to the heirs of foreign partitions what they lack, and returns what
// none of them has confirmed. It makes orphans of what has been foreign for long and is held
// by an heir.
func (r *round) handOver(ctx context.Context) (left remains) {
	all := heirs{}
	for _, id := range members(r.plan.heirs) {
		theirs := slices.DeleteFunc(slices.Clone(r.plan.heirs[id]), func(p ring.Partition) bool { return r.sums[p].Objects == 0 })
		if len(theirs) == 0 || !r.cfg.Nodes.Usable(id) || ctx.Err() != nil {
			continue
		}
		differing, err := r.digests(ctx, id, theirs, r.sums)
		if err != nil {
			r.failed(ctx, id, err)
			continue
		}
		all[id] = differing
	}
	var mu sync.Mutex
	since, orphans := make(map[ring.Partition]time.Time), new([ring.Partitions]bool)
	var group errgroup.Group
	group.SetLimit(atOnce)
	for p := range ring.Partition(ring.Partitions) {
		if !r.plan.foreign[p] || r.sums[p].Objects == 0 {
			continue
		}
		began, known := r.mem.foreign[p]
		if !known {
			began = r.now
		}
		since[p] = began
		group.Go(func() error {
			rest := r.hand(ctx, p, all)
			mu.Lock()
			defer mu.Unlock()
			left.objects += rest.objects
			left.bytes += rest.bytes
			orphans[p] = rest.objects == 0 && r.now.Sub(began) >= orphanGrace
			return nil
		})
	}
	_ = group.Wait()
	r.mem.foreign = since
	r.cfg.Orphans.set.Store(orphans)
	c := r.Comparer
	c.mu.Lock()
	defer c.mu.Unlock()
	c.left, c.handed = left, ctx.Err() == nil
	return left
}

// hand hands over one partition, and returns what no heir has confirmed.
func (r *round) hand(ctx context.Context, p ring.Partition, all heirs) remains {
	var ids []string
	for _, id := range slices.Sorted(maps.Keys(all)) {
		if _, has := slices.BinarySearch(r.plan.heirs[id], p); !has || r.isBarred(id) {
			continue
		}
		theirs, differs := all[id][p]
		if !differs || r.isSettled(check{pairKey{id, p, true}, r.sums[p], theirs}) {
			return remains{}
		}
		ids = append(ids, id)
	}
	lacking, err := r.unheld(ctx, p, ids, all)
	if err == nil && len(ids) > 0 {
		var left remains
		if left, err = r.announce(ctx, lacking, ids); err == nil {
			return left
		}
	}
	r.log.DebugContext(ctx, "partition handover failed", "partition", p, "err", err)
	r.again()
	return remains{r.sums[p].Objects, r.sums[p].Bytes}
}

// unheld returns what none of these heirs holds of a partition. Where one holds all,
// that is remembered.
func (r *round) unheld(ctx context.Context, p ring.Partition, ids []string, all heirs) ([]store.Key, error) {
	var lacking map[string]store.Key
	for i, id := range ids {
		not, misses := map[string]store.Key{}, 0
		err := r.merge(ctx, id, p, func(ours *store.Key, theirs *ringmodv1.Key) {
			if ours == nil || theirs != nil {
				return
			}
			misses++
			if _, before := lacking[ours.Name]; i == 0 || before {
				not[ours.Name] = *ours
			}
		})
		if err != nil {
			r.bar(id)
			return nil, err
		}
		if lacking = not; misses == 0 {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.mem.settled[pairKey{id, p, true}] = pair{r.sums[p], all[id][p], r.now}
			return nil, nil
		}
	}
	return slices.Collect(maps.Values(lacking)), nil
}

// announce tells heirs of objects, and returns those that none has confirmed.
func (r *round) announce(ctx context.Context, keys []store.Key, ids []string) (left remains, err error) {
	for some := range slices.Chunk(keys, handBatch) {
		view := r.cfg.View()
		req := &ringmodv1.AnnounceRequest{Holder: r.cfg.Self, ViewDigest: view.Digest(), ViewSeq: view.Seq()}
		for _, k := range some {
			theCopy, err := r.copyOf(k.Name)
			if errors.Is(err, fs.ErrNotExist) {
				continue // evicted meanwhile
			}
			if err != nil {
				return remains{}, err
			}
			req.Copies = append(req.Copies, theCopy)
		}
		if len(req.GetCopies()) == 0 {
			continue
		}
		open, held := make([]bool, len(req.GetCopies())), make([]bool, len(req.GetCopies()))
		for _, id := range ids {
			if err := r.tell(ctx, id, req, open, held); err != nil {
				r.bar(id)
				return remains{}, err
			}
		}
		for i, each := range req.GetCopies() {
			if open[i] && !held[i] {
				left.objects++
				left.bytes += int64(each.GetSize())
			}
		}
	}
	return left, nil
}

// tell announces to one heir. Of each copy it notes whether the heir holds it, or may
// yet come to: one that takes new objects and declines will not.
func (r *round) tell(ctx context.Context, id string, req *ringmodv1.AnnounceRequest, open, held []bool) error {
	conn, err := r.cfg.Nodes.Conn(id)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	resp, err := ringmodv1.NewPeerServiceClient(conn).Announce(ctx, req)
	if err != nil {
		return err
	}
	if len(resp.GetOutcomes()) != len(req.GetCopies()) {
		return fmt.Errorf("%w: %d outcomes for %d copies", errRules, len(resp.GetOutcomes()), len(req.GetCopies()))
	}
	r.compareViews(id, resp.GetViewDigest(), resp.GetViewSeq())
	i, _ := r.plan.view.Find(id)
	declines := resp.GetViewDigest() == req.GetViewDigest() && !r.plan.view.Member(i).ReadOnly
	for n, outcome := range resp.GetOutcomes() {
		switch outcome {
		case ringmodv1.Outcome_OUTCOME_CONFLICT:
			if t, err := target.Parse(req.GetCopies()[n].GetTarget()); err == nil {
				r.log.ErrorContext(ctx, "replicas differ", "key", t.String(), "peer", id)
				r.metrics.conflicts.Inc()
			}
			held[n] = true
		case ringmodv1.Outcome_OUTCOME_HELD:
			held[n] = true
		case ringmodv1.Outcome_OUTCOME_WANTED:
			open[n] = true
		default:
			open[n] = open[n] || !declines
		}
	}
	return nil
}
