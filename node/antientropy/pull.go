package antientropy

import (
	"context"
	"encoding/binary"
	"errors"
	"io/fs"
	"time"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"

	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// pullAll pulls the wanted objects until the placement changes or the store runs out of room.
func (r *round) pullAll(ctx context.Context) {
	r.pullWhile(ctx, inPullOrder(r.wants), r.inFlight(pullConcurrency), func(w *want) bool { return r.canPull(ctx, w) })
}

// pullWhile pulls objects in the given number of concurrent batches. It calls proceed before each one.
func (r *round) pullWhile(ctx context.Context, wants []*want, batches int, proceed func(*want) bool) {
	var group errgroup.Group
	group.SetLimit(batches)
	for len(wants) > 0 && proceed(wants[0]) {
		n := 1
		for n < min(len(wants), maxPage) && wants[n].partition == wants[0].partition && wants[n].holder == wants[0].holder {
			n++
		}
		batch := wants[:n]
		wants = wants[n:]
		if r.isExcluded(batch[0].holder) {
			continue
		}
		group.Go(func() error {
			r.pullBatch(ctx, batch, proceed)
			return nil
		})
	}
	_ = group.Wait()
	if len(wants) > 0 {
		r.markIncomplete()
	}
}

func (r *round) canPull(ctx context.Context, w *want) bool {
	return ctx.Err() == nil && r.cfg.View().Digest() == r.plan.view.Digest() && r.hasRoomFor(w)
}

func (r *round) markIncomplete() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.incomplete = true
}

func (r *round) isExcluded(holder string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.excluded[holder]
}

func (r *round) exclude(holder string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.excluded[holder] = true
}

// pullBatch pulls objects that all have the same partition and holder.
func (r *round) pullBatch(ctx context.Context, batch []*want, proceed func(*want) bool) {
	byHash := make(map[uint64]*want, len(batch))
	hashes := make([]uint64, 0, len(batch))
	for _, w := range batch {
		byHash[w.hash] = w
		hashes = append(hashes, w.hash)
	}
	copies := make(map[uint64]*ringmodv1.Copy, len(batch))
	err := r.copiesOf(ctx, batch[0].holder, batch[0].partition, hashes, func(hash uint64, theirs *ringmodv1.Copy) {
		if byHash[hash] != nil {
			copies[hash] = theirs
		}
	})
	if err != nil {
		r.peerFailed(ctx, batch[0].holder, err)
		r.exclude(batch[0].holder)
		return
	}
	for _, w := range batch {
		if !proceed(w) {
			r.markIncomplete()
			return
		}
		r.pullOne(ctx, w, copies[w.hash])
	}
}

func (r *round) pullOne(ctx context.Context, w *want, theirs *ringmodv1.Copy) {
	t, sum, ok := w.match(theirs)
	if !ok || r.cfg.Declines != nil && r.cfg.Declines(t, theirs) {
		r.decline(w)
		return
	}
	pulled, err := r.pull(ctx, t, sum, w)
	if errors.Is(err, errNoRoom) {
		r.skippedForRoom.Store(true)
		return
	}
	if err == nil {
		err = r.acceptMark(ctx, t.String(), theirs.GetKeep())
	}
	if err == nil && pulled && w.unusedDays > 0 {
		err = r.cfg.Store.Backdate(t.String(), r.now.Add(-time.Duration(w.unusedDays)*day))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		if ctx.Err() == nil {
			r.log.DebugContext(ctx, "failed to pull replica", "key", t.String(), "peer", w.holder, "err", err)
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		if peerErr, ok := errors.AsType[*wire.PeerError](err); !ok || peerErr.Code != codes.Unavailable { // no backoff for an unavailable holder: another node may have the object
			r.mem.recordFailure(w.hash)
		}
		r.incomplete = true
		return
	}
	if !w.optional {
		r.reduceMissing(w.size)
	}
	if pulled {
		r.metrics.pulled.Inc()
		r.metrics.bytes.Add(float64(w.size))
	}
}

// decline records that w will not be pulled.
func (r *round) decline(w *want) {
	open := r.optional.open
	if !w.optional {
		r.reduceMissing(w.size)
		open = r.openWants
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	open[w.partition]--
}

// match parses a peer's copy and reports whether it is the wanted object.
func (w *want) match(theirs *ringmodv1.Copy) (t target.Target, sum [32]byte, ok bool) {
	t, err := target.Parse(theirs.GetTarget())
	sum, ok = digestIn(theirs)
	if err != nil || !ok || !t.Kind.Immutable() || ring.OfTarget(t) != w.partition || xxhash.Sum64String(t.String()) != w.hash {
		return t, sum, false
	}
	if _, fixed := Place(t.String()); fixed && binary.BigEndian.Uint64(sum[:]) != w.digest {
		return t, sum, false
	}
	return t, sum, true
}
