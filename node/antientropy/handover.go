package antientropy

import (
	"cmp"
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

	"github.com/ringmod/ringmod/internal/store"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// handoverBatch is the maximum number of objects per announcement. It keeps requests below 1 MiB.
const handoverBatch = 256

// Orphans is the set of partitions whose objects this node no longer needs to store. The zero value
// is an empty set, which can be used before the Comparer exists.
type Orphans struct {
	set atomic.Pointer[[ring.Partitions]bool]
}

// ClassOf returns an eviction classifier that assigns store.Orphaned, the class that is evicted
// first, to objects in orphaned partitions, and calls fallback for all others.
func (o *Orphans) ClassOf(fallback func(name string) store.Class) func(name string) store.Class {
	return func(name string) store.Class {
		if set := o.set.Load(); set != nil {
			if p, _ := Place(name); p >= 0 && set[p] {
				return store.Orphaned
			}
		}
		return fallback(name)
	}
}

// heirSums holds each responding heir's partition summaries that differ from this node's.
type heirSums map[string]map[ring.Partition]store.Sum

// handOver announces the partitions that this node does not own to their heirs, and returns what
// remains unconfirmed. A partition with nothing pending is orphaned after orphanGrace.
func (r *round) handOver(ctx context.Context) (left remainder) {
	sums := heirSums{}
	for _, id := range slices.Sorted(maps.Keys(r.plan.heirs)) {
		parts := slices.DeleteFunc(slices.Clone(r.plan.heirs[id]), func(p ring.Partition) bool { return r.sums[p].Objects == 0 })
		if len(parts) == 0 || ctx.Err() != nil || !r.checkReachable(id) {
			continue
		}
		differing, err := r.digests(ctx, id, parts, r.sums)
		if err != nil {
			r.peerFailed(ctx, id, err)
			r.heirFailed(id, err)
			continue
		}
		sums[id] = differing.objects
		r.noteEmptied(id, differing.objects)
	}
	if r.plan.leaving && !r.verifying {
		tracking, stop := context.WithCancel(ctx)
		var tracker sync.WaitGroup
		defer tracker.Wait()
		defer stop()
		tracker.Go(func() { r.trackProgress(tracking) })
	}
	start := time.Now()
	var mu sync.Mutex
	since, orphans := make(map[ring.Partition]time.Time), new([ring.Partitions]bool)
	var group errgroup.Group
	group.SetLimit(concurrency)
	for p := range ring.Partition(ring.Partitions) {
		if !r.plan.unowned[p] || r.sums[p].Objects == 0 {
			continue
		}
		began := cmp.Or(r.mem.unownedSince[p], r.now)
		since[p] = began
		if r.verifying {
			r.reportVerification(p, time.Since(start))
		}
		group.Go(func() error {
			rest := r.handOverPartition(ctx, p, sums)
			mu.Lock()
			defer mu.Unlock()
			left.add(rest)
			orphans[p] = rest.objects == 0 && r.now.Sub(began) >= orphanGrace
			return nil
		})
	}
	_ = group.Wait()
	r.mem.unownedSince = since
	r.cfg.Orphans.set.Store(orphans)
	return left
}

// handOverPartition hands over one partition and returns what remains unconfirmed. A Leaving node
// needs confirmation from every heir. Any other node keeps its copy, so one heir is enough.
func (r *round) handOverPartition(ctx context.Context, p ring.Partition, sums heirSums) remainder {
	ids := r.plan.heirIDs(p)
	groups := [][]string{ids}
	if r.plan.leaving && len(ids) > 0 {
		groups = slices.Collect(slices.Chunk(ids, 1))
	}
	outstanding, failed := unconfirmed{}, false
	for _, group := range groups {
		if err := r.handToAny(ctx, p, group, sums, outstanding); err != nil {
			r.log.DebugContext(ctx, "partition handover failed", "partition", p, "err", err)
			failed = true
		}
	}
	if !r.plan.leaving && !r.reannounce(ctx, p, ids, sums) {
		r.markIncomplete()
	}
	if !r.plan.leaving && r.sums[p].Kept != 0 && r.handOverKept(ctx, p, ids, sums) != nil {
		r.markIncomplete()
	}
	if failed {
		r.markIncomplete()
		left := r.estimateRemainder(p, ids, sums)
		left.objects = max(1, left.objects)
		return left
	}
	return outstanding.total()
}

// reannounce announces p's recently used objects to each heir that lacks them, once after this node or an emptied heir starts, and reports whether that is done.
// A crash can lose the announcements of an import, which a node stores even if it is not a replica.
func (r *round) reannounce(ctx context.Context, p ring.Partition, ids []string, sums heirSums) bool {
	if !r.mem.unannounced[p] {
		return true
	}
	outstanding, done := unconfirmed{}, true
	for _, id := range ids {
		if _, differs := sums[id][p]; !differs {
			done = done && sums[id] != nil
			continue
		}
		lacking, err := r.missingFromAll(ctx, p, []string{id}, sums)
		lacking = slices.DeleteFunc(lacking, func(k store.Key) bool { return unusedDays(k.Used, r.now) >= recentDays })
		done = err == nil && r.announce(ctx, lacking, []string{id}, outstanding) == nil && done
	}
	r.mem.unannounced[p] = !done || outstanding.total().objects > 0
	return !r.mem.unannounced[p]
}

// estimateRemainder derives what remains of a partition from its sums. Most partitions of a large
// drain are counted this way, because an heir's pull queue fills up.
func (r *round) estimateRemainder(p ring.Partition, ids []string, sums heirSums) remainder {
	ours, left := r.sums[p], remainder{}
	if len(ids) == 0 || slices.ContainsFunc(ids, func(id string) bool { return sums[id] == nil }) {
		return remainder{objects: ours.Objects, bytes: ours.Bytes}
	}
	for _, id := range ids {
		if theirs, differs := sums[id][p]; differs {
			left.objects, left.bytes = max(left.objects, ours.Objects-theirs.Objects), max(left.bytes, ours.Bytes-theirs.Bytes)
		}
	}
	return left
}

var errNoHeir = errors.New("no new replica is reachable")

// handToAny announces the objects in p that none of the heirs has, and adds unconfirmed ones to the
// outstanding map. If r.verifying is set and p is not yet verified, it calls r.verify instead.
func (r *round) handToAny(ctx context.Context, p ring.Partition, ids []string, sums heirSums, outstanding unconfirmed) error {
	ids = slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return sums[id] == nil || r.isExcluded(id) })
	if len(ids) == 0 {
		return errNoHeir
	}
	if r.verifying && !r.isVerified(ids[0], p) {
		return r.verify(ctx, ids[0], p, outstanding)
	}
	for _, id := range ids {
		if theirs, differs := sums[id][p]; !differs || r.isSettled(check{pairKey{id, p, true}, r.sums[p], theirs}) {
			return nil
		}
	}
	lacking, err := r.missingFromAll(ctx, p, ids, sums)
	if err != nil {
		return err
	}
	return r.announce(ctx, lacking, ids, outstanding)
}

// isVerified reports whether the heir recently verified its copies of this node's objects in p.
func (r *round) isVerified(id string, p ring.Partition) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	v, ok := r.mem.verified[pairKey{id, p, true}]
	return ok && v.ours == r.sums[p] && time.Since(v.at) < verifiedTTL
}

// verify makes the heir check its copies of this node's objects in partition p. Objects that it
// does not confirm are added to the outstanding map.
func (r *round) verify(ctx context.Context, id string, p ring.Partition, outstanding unconfirmed) error {
	var keys []store.Key
	for k, err := range r.ourKeys(ctx, p) {
		if err != nil {
			return err
		}
		keys = append(keys, k)
	}
	if err := r.announce(ctx, keys, []string{id}, outstanding); err != nil || len(outstanding) > 0 {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mem.verified[pairKey{id, p, true}] = pair{ours: r.sums[p], at: time.Now()}
	return nil
}

// missingFromAll returns the local keys of partition p that none of the given heirs has. An heir
// that has them all is not compared again until p changes on either node or settledTTL passes.
func (r *round) missingFromAll(ctx context.Context, p ring.Partition, ids []string, sums heirSums) ([]store.Key, error) {
	var lacking map[string]store.Key
	for i, id := range ids {
		stillLacking, misses := map[string]store.Key{}, 0
		err := r.merge(ctx, id, p, func(ours *store.Key, theirs *ringmodv1.Key) {
			if ours == nil || theirs != nil {
				return
			}
			misses++
			if _, before := lacking[ours.Name]; i == 0 || before {
				stillLacking[ours.Name] = *ours
			}
		})
		if err != nil {
			r.heirFailed(id, err)
			return nil, err
		}
		lacking = stillLacking
		if misses == 0 {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.mem.settled[pairKey{id, p, true}] = pair{r.sums[p], sums[id][p], r.now}
			return nil, nil
		}
	}
	return slices.Collect(maps.Values(lacking)), nil
}

// announce announces the objects with the given keys to each of the heirs. Objects that no heir
// confirms are added to the outstanding map.
func (r *round) announce(ctx context.Context, keys []store.Key, ids []string, outstanding unconfirmed) error {
	for batch := range slices.Chunk(keys, handoverBatch) {
		req := &ringmodv1.AnnounceRequest{Verify: r.verifying}
		for _, k := range batch {
			c, err := r.copyOf(k.Name)
			if errors.Is(err, fs.ErrNotExist) {
				r.inspect(ctx, k.Name)
				continue // evicted meanwhile, or damaged
			}
			if err != nil {
				return err
			}
			req.Copies = append(req.Copies, c)
		}
		if len(req.GetCopies()) == 0 {
			continue
		}
		best := make([]verdict, len(req.GetCopies()))
		for _, id := range ids {
			verdicts, err := r.sendAnnouncement(ctx, id, req)
			if err != nil {
				r.heirFailed(id, err)
				return err
			}
			for i, v := range verdicts {
				best[i] = max(best[i], v)
			}
		}
		for i, c := range req.GetCopies() {
			outstanding.record(c, best[i])
		}
	}
	return nil
}

// verdict is an heir's response to an announced object. Higher values are better.
type verdict uint8

const (
	declined verdict = iota // waiting will not help: the heir has evicted or purged the object
	pending
	confirmed
)

// sendAnnouncement sets req's holder and view, sends it, and returns a verdict for each object.
func (r *round) sendAnnouncement(ctx context.Context, id string, req *ringmodv1.AnnounceRequest) ([]verdict, error) {
	conn, err := r.cfg.Nodes.Conn(id)
	if err != nil {
		return nil, err
	}
	timeout := callTimeout
	if req.GetVerify() {
		for _, c := range req.GetCopies() {
			timeout += time.Duration(c.GetSize()) * time.Second / minVerifyRate
		}
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	view := r.plan.view
	req.Holder, req.ViewDigest, req.ViewSeq = r.cfg.Self, view.Digest(), view.Seq()
	resp, err := ringmodv1.NewPeerServiceClient(conn).Announce(ctx, req)
	if err != nil {
		return nil, err
	}
	if len(resp.GetOutcomes()) != len(req.GetCopies()) {
		return nil, fmt.Errorf("%w: %d outcomes for %d copies", errInvalidResponse, len(resp.GetOutcomes()), len(req.GetCopies()))
	}
	r.compareViews(id, resp.GetViewDigest(), resp.GetViewSeq())
	verdicts := make([]verdict, len(resp.GetOutcomes()))
	for n, outcome := range resp.GetOutcomes() {
		name := req.GetCopies()[n].GetTarget()
		_, attached := req.GetDocuments()[name]
		switch {
		case outcome == ringmodv1.Outcome_OUTCOME_CONFLICT:
			r.log.ErrorContext(ctx, "replicas differ", "key", name, "peer", id)
			r.metrics.conflicts.Inc()
			verdicts[n] = confirmed
		case outcome == ringmodv1.Outcome_OUTCOME_HELD:
			verdicts[n] = confirmed
		case outcome == ringmodv1.Outcome_OUTCOME_WANTED && req.GetWait() && !attached:
			verdicts[n] = confirmed // the heir will pull the document and may merge it with its own, so it might never report OUTCOME_HELD
		case outcome == ringmodv1.Outcome_OUTCOME_WANTED:
			r.waitFor(id, "")
			verdicts[n] = pending
		default:
			if obstacle := r.whyDeclined(id, resp); obstacle != "" {
				r.waitFor(id, obstacle)
				verdicts[n] = pending
			}
		}
	}
	return verdicts, nil
}

// whyDeclined returns the temporary condition that makes an heir decline objects, or "".
func (r *round) whyDeclined(id string, resp *ringmodv1.AnnounceResponse) string {
	view := r.plan.view
	i, _ := view.Find(id)
	switch heir := view.Member(i); {
	case heir.ReadOnly:
		return "has a full or read-only disk: free space on it"
	case resp.GetViewDigest() != view.Digest():
		return "has a different view of the cluster"
	default:
		return ""
	}
}
