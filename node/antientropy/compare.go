package antientropy

import (
	"context"
	"iter"

	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/keepwire"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// compare compares one partition with a partner. It adds the objects that this node
// lacks to r.wants or r.optional, accepts the partner's marks, and reports objects whose content differs.
func (r *round) compare(ctx context.Context, ch check) error {
	var mismatched []uint64
	var cold, missing int64
	marks := map[string]*ringmodv1.KeepMark{}
	isCold := func(unusedDays uint32) bool {
		return unusedDays >= recentDays && r.cfg.Regions == nil && !r.cfg.PullUnused
	}
	err := r.merge(ctx, ch.key.peer, ch.key.partition, func(ours *store.Key, theirs *ringmodv1.Key) {
		switch {
		case ours != nil && ours.Keep.IsZero() && isCold(unusedDays(ours.Used, r.now)):
			cold += ours.Size
		case ours == nil && theirs.GetSize() <= uint64(upstream.Limit(target.Zip)):
			w := &want{
				wantKey: wantKey{ch.key.partition, theirs.GetHash()}, digest: theirs.GetDigest(), size: int64(theirs.GetSize()),
				unusedDays: theirs.GetUnusedDays(), holder: ch.key.peer, kept: theirs.GetKeep() != nil,
			}
			w.optional = isCold(w.unusedDays) && !w.kept
			switch fits := r.hasRoom || (w.kept && r.hasRoomFor(w)); {
			case !fits:
			case w.optional:
				r.addOptional(w)
			default:
				missing += w.size
				r.addWant(w)
			}
		}
		if ours != nil && !ours.Keep.Covers(keepwire.Decode(theirs.GetKeep())) {
			marks[ours.Name] = theirs.GetKeep()
		}
		if ours != nil && theirs != nil && ours.Digest != theirs.GetDigest() && len(mismatched) < maxPage {
			mismatched = append(mismatched, ours.Hash)
		}
	})
	for name, mark := range marks {
		if r.acceptMark(ctx, name, mark) != nil { // the disk is failing, or the version is purged
			r.markIncomplete()
			r.addOpen(ch.key.partition)
		}
	}
	if err == nil && len(mismatched) > 0 {
		err = r.reportConflicts(ctx, ch, mismatched)
	}
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.coldBytes[ch.key.partition] = cold
	r.mostMissing[ch.key.partition] = max(r.mostMissing[ch.key.partition], missing)
	r.checks = append(r.checks, ch)
	return nil
}

// addOpen keeps a partition from counting as settled.
func (r *round) addOpen(p ring.Partition) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.optional.open[p]++
}

// reportConflicts checks the objects whose key digests differ from the peer's, and reports those
// whose full SHA-256 differs too.
func (r *round) reportConflicts(ctx context.Context, ch check, hashes []uint64) error {
	return r.copiesOf(ctx, ch.key.peer, ch.key.partition, hashes, func(_ uint64, theirs *ringmodv1.Copy) {
		t, err := target.Parse(theirs.GetTarget())
		sum, ok := digestIn(theirs)
		if err != nil || !ok {
			return
		}
		if _, fixed := Place(t.String()); !fixed {
			return
		}
		entry, err := r.cfg.Store.Stat(t.String())
		if err != nil || entry.SHA256 == sum {
			return
		}
		r.log.ErrorContext(ctx, "replicas differ", "key", t.String(), "peer", ch.key.peer)
		r.metrics.conflicts.Inc()
		r.cfg.OnConflict(t, ch.key.peer, theirs)
	})
}

// merge calls visit for each key that this node or the peer has in partition p, in hash order. If
// only one of them has the key, the argument for the other is nil.
func (c *Comparer) merge(ctx context.Context, id string, p ring.Partition, visit func(ours *store.Key, theirs *ringmodv1.Key)) error {
	next, stop := iter.Pull2(c.ourKeys(ctx, p))
	defer stop()
	ours, err, more := next()
	if err == nil {
		err = c.keysOf(ctx, id, p, func(theirs *ringmodv1.Key) (err error) {
			for ; err == nil && more && ours.Hash < theirs.GetHash(); ours, err, more = next() {
				visit(&ours, nil)
			}
			switch {
			case err != nil:
			case !more || ours.Hash > theirs.GetHash():
				visit(nil, theirs)
			default:
				visit(&ours, theirs)
				ours, err, more = next()
			}
			return err
		})
	}
	for ; err == nil && more; ours, err, more = next() {
		visit(&ours, nil)
	}
	return err
}
