package antientropy

import (
	"cmp"
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/ring"
)

const (
	recentDays      = 7 // only objects used within this many days are pulled
	maxWants        = 1 << 17
	concurrency     = 8 // partitions or document batches processed concurrently
	pullConcurrency = 4 // batches pulled concurrently; the Puller applies its own limit as well
)

// round is the state of one pass of comparing, pulling and handing over.
type round struct {
	*Comparer

	plan    *plan
	sums    []store.Sum
	now     time.Time
	doubted uint64      // Comparer.doubts at the start
	hasRoom bool        // always set when copying all regions, to find out what is missing
	isWhole func() bool // the index has had all objects since the start of the round

	imported       atomic.Bool // the round has pulled an object from another region
	skippedForRoom atomic.Bool // the round has skipped a pull because the disk had no room

	unusable  []string // the partners that were skipped
	verifying bool     // if set, handOver makes the heirs verify their files

	mu             sync.Mutex // guards the fields below and Comparer.mem
	wants          map[wantKey]*want
	missing        int64                    // bytes of all missing objects, including those in backoff after a failed pull
	mostMissing    map[ring.Partition]int64 // the most bytes that one other replica has and this node lacks
	trimmed        bool                     // r.missing may count an object once per replica
	optional       optionalWants
	coldBytes      map[ring.Partition]int64
	checks         []check
	openWants      map[ring.Partition]int // missing objects by partition, excluding declined ones
	excluded       map[string]bool        // peers that failed and get no more requests in this round
	obstacles      map[string]string      // why each heir delays the drain, by heir ID; see waitFor
	partnerSkipped bool                   // another replica was unreachable soon after this node started, so Progress stays unknown
	incomplete     bool                   // the next round should start early
}

type wantKey struct {
	partition ring.Partition
	hash      uint64
}

// want is an object that another replica has and this node lacks.
type want struct {
	wantKey
	digest     uint64
	size       int64
	unusedDays uint32
	holder     string
	optional   bool // see optionalWants
	kept       bool // the holder keeps its version
}

// check is a comparison of one partition with one other replica.
type check struct {
	key          pairKey
	ours, theirs store.Sum
}

// round compares, pulls and hands over partitions once. It reports whether nothing is left to
// retry, and whether this node is leaving.
func (c *Comparer) round(ctx context.Context, view *ring.View) (complete, leaving bool) {
	covered := false
	if c.cfg.Regions != nil {
		c.mem.plan, covered = c.regionsPlan(view)
		c.mem.prune()
	} else if c.mem.plan == nil || c.mem.plan.view != view {
		for _, id := range c.mem.plan.restartedHeirs(view) {
			c.mem.restartedHeirs[id] = true
		}
		c.mem.plan = newPlan(view, c.cfg.Self, c.cfg.Region)
		c.mem.prune()
	}
	r := &round{
		Comparer: c, plan: c.mem.plan, now: time.Now(), doubted: c.doubts.Load(), hasRoom: c.cfg.Regions != nil || c.cfg.Store.HasRoom(),
		wants: map[wantKey]*want{}, openWants: map[ring.Partition]int{}, coldBytes: map[ring.Partition]int64{}, excluded: map[string]bool{},
		obstacles: map[string]string{}, mostMissing: map[ring.Partition]int64{}, isWhole: table.WatchObjects(c.cfg.Store.Tables()),
	}
	r.optional = newOptionalWants(c.cfg.HasSpareRoom())
	var err error
	if r.sums, err = c.sums(ctx); err != nil {
		if ctx.Err() == nil {
			c.log.ErrorContext(ctx, "failed to read the index", "err", err)
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.drainKnown = false
		return false, false
	}
	if c.mem.unannounced == nil {
		c.noteRestart(r.sums)
	}
	for _, id := range slices.Sorted(maps.Keys(r.plan.partners)) {
		switch {
		case ctx.Err() != nil:
		case c.cfg.Nodes.Usable(id):
			r.compareWith(ctx, id)
		default: // the other replica is down, or is in the view but not connected yet
			r.incomplete, r.unusable = true, append(r.unusable, id)
			r.partnerSkipped = r.partnerSkipped || r.now.Sub(c.mem.started) < startupGrace
		}
	}
	r.noteUnannounced()
	r.publish(ctx.Err() == nil && !r.partnerSkipped)
	r.pullAll(ctx)
	defer r.recordSettled()
	if c.cfg.Regions != nil {
		r.finishRegionsRound(ctx, covered)
		return covered && !r.incomplete && !r.skippedForRoom.Load(), false
	}
	left := r.handOver(ctx)
	r.noteUnannounced()
	if r.plan.leaving {
		r.finishDrainRound(ctx, left)
	}
	r.pullOptional(ctx)
	c.metrics.rounds.Inc()
	return !r.incomplete && ctx.Err() == nil, r.plan.leaving
}

func (r *round) compareWith(ctx context.Context, id string) {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	parts := r.plan.partners[id]
	found, err := r.digests(ctx, id, parts, r.sums)
	if err != nil {
		r.peerFailed(ctx, id, err)
		return
	}
	r.pullDocuments(ctx, id, found.documents)
	differing := found.objects
	r.metrics.compared.Add(float64(len(parts)))
	r.metrics.differing.Add(float64(len(differing)))
	// Hide the timeout from work.Each, so that remaining partitions fail instead of being skipped.
	work.Each(context.WithoutCancel(ctx), r.inFlight(concurrency), slices.Collect(maps.Keys(differing)), func(p ring.Partition) {
		ch := check{pairKey{id, p, false}, r.sums[p], differing[p]}
		if isUseful := r.hasRoom || ch.mayLackKept(); !isUseful || r.isSettled(ch) {
			return
		}
		if err := r.compare(ctx, ch); err != nil {
			r.peerFailed(ctx, id, err)
		}
	})
}

func (r *round) peerFailed(ctx context.Context, id string, err error) {
	r.log.DebugContext(ctx, "anti-entropy comparison failed", "peer", id, "err", err)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.partnerSkipped, r.incomplete = true, true
}

func (r *round) isSettled(ch check) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mem.isSettled(ch.key, ch.ours, ch.theirs)
}

func (r *round) addWant(w *want) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if other := r.wants[w.wantKey]; other != nil {
		// Prefer this region. Otherwise choose at random, to spread the load and avoid always using a faulty holder.
		if remote, was := r.plan.isRemote(w.holder), r.plan.isRemote(other.holder); was && !remote || was == remote && rand.IntN(2) == 0 {
			other.holder, other.digest = w.holder, w.digest
		}
		other.kept = other.kept || w.kept
		return
	}
	r.missing += w.size
	r.openWants[w.partition]++
	if r.mem.inBackoff(w.hash) {
		r.incomplete = true
		return
	}
	r.wants[w.wantKey] = w
	if len(r.wants) > maxWants {
		r.trimWants()
	}
}

// trimWants drops the least recently used half of r.wants. The next round finds them again.
func (r *round) trimWants() {
	for _, w := range inPullOrder(r.wants)[maxWants/2:] {
		delete(r.wants, w.wantKey)
	}
	r.incomplete, r.trimmed = true, true
}

// inPullOrder returns the wanted objects: kept ones first, then the most recently used, then grouped by
// partition and holder so that one Keys call covers many objects.
func inPullOrder(wants map[wantKey]*want) []*want {
	return slices.SortedFunc(maps.Values(wants), func(a, b *want) int {
		return cmp.Or(
			sliceutil.TrueFirst(a.kept, b.kept), cmp.Compare(a.unusedDays, b.unusedDays),
			cmp.Compare(a.partition, b.partition), cmp.Compare(a.holder, b.holder), cmp.Compare(a.hash, b.hash),
		)
	})
}

// publish makes the results of the comparisons available to Progress.
func (r *round) publish(compared bool) {
	if r.trimmed {
		r.missing = 0
		for _, bytes := range r.mostMissing {
			r.missing += bytes
		}
	}
	p := Progress{Missing: r.missing, Total: r.missing, Partitions: len(r.openWants)}
	for part, owned := range r.plan.owned {
		if owned {
			p.Total += r.sums[part].Bytes - r.coldBytes[ring.Partition(part)]
		}
	}
	c := r.Comparer
	c.mu.Lock()
	defer c.mu.Unlock()
	digest := r.plan.view.Digest()
	c.drainKnown, c.skipped = c.drainKnown && c.digest == digest, r.unusable
	c.digest, c.leaving, c.progress, c.compared = digest, r.plan.leaving, p, compared
	c.resolved = r.doubted
	if c.cfg.Regions != nil && (compared || p.Missing > 0) {
		c.cfg.Regions.SetMissing(p.Missing)
	}
}

// reduceMissing records that n bytes were pulled or are no longer wanted.
func (c *Comparer) reduceMissing(n int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.progress.Missing = max(0, c.progress.Missing-n)
	if c.cfg.Regions != nil {
		c.cfg.Regions.SetMissing(c.progress.Missing)
	}
	if c.progress.Missing == 0 {
		c.progress.Partitions = 0
	}
}

// recordSettled remembers the comparisons that found nothing to pull, so that later rounds can skip
// them while the nodes differ in the same objects. It does nothing if the store is full, because
// objects may have been declined for lack of room.
func (r *round) recordSettled() {
	if !r.hasRoom || !r.cfg.Store.HasRoom() {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, ch := range r.checks {
		if r.openWants[ch.key.partition] == 0 && r.optional.open[ch.key.partition] == 0 {
			r.mem.settled[ch.key] = pair{ch.ours, ch.theirs, r.now}
		}
	}
}
