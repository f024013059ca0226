package antientropy

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	// drainGrace limits how long new and declined objects delay a drain that is otherwise complete.
	// Without it, a node that keeps serving misses, or whose heirs keep evicting, would never leave.
	drainGrace         = 30 * time.Second
	recentAge          = 10 * time.Second // for a drain, objects stored more recently than this count as new; see drainGrace
	progressInterval   = 2 * time.Second
	maxDrainRest       = 10 * time.Second
	verificationNotice = 10 * time.Second // a drain reports a verification that takes longer
	stallTimeout       = 30 * time.Second // after this long without progress, a drain reports the heirs that it is waiting for

	lossPageSize  = 1024
	documentBatch = 32
	maxAttached   = 1 << 20 // maximum bytes of documents attached to an announcement; the heir pulls those that do not fit
)

// remainder counts the objects that heirs have not confirmed.
type remainder struct {
	objects, bytes int64 // pending objects and their total size
	recent         int64 // pending objects that were stored less than recentAge ago
	declined       int64
}

func (a *remainder) add(b remainder) {
	*a = remainder{a.objects + b.objects, a.bytes + b.bytes, a.recent + b.recent, a.declined + b.declined}
}

// unconfirmed maps the name of each object that an heir has not confirmed to its contribution to
// the total remainder. An object counts once, however many heirs lack it.
type unconfirmed map[string]remainder

func (u unconfirmed) record(c *ringmodv1.Copy, v verdict) {
	entry := u[c.GetTarget()]
	switch v {
	case confirmed:
		return
	case declined:
		entry.declined = 1
	case pending:
		entry.objects, entry.bytes = 1, int64(c.GetSize())
		if c.GetStoredAge() != nil && c.GetStoredAge().AsDuration() < recentAge {
			entry.recent = 1
		}
	}
	u[c.GetTarget()] = entry
}

func (u unconfirmed) total() (sum remainder) {
	for _, entry := range u {
		sum.add(entry)
	}
	return sum
}

// drainState is the result of the last round of a Leaving node.
type drainState struct {
	remainder

	isWhole  func() bool // see round
	sums     []store.Sum // the store's per-partition summaries at the start of the round
	lost     int64       // see Comparer.Lost
	waiting  string
	caughtUp time.Time // start of the period in which only new or declined objects remain; zero if other objects remain or an heir blocks the drain
	changed  time.Time // when the number of pending objects last changed
}

// Left returns the number and size of the objects that a Leaving node has yet to hand over. known
// is false unless the node is Leaving and has completed a round in the current placement.
//
// The result (0, 0, true) means that the handover is complete. Objects that are still arriving,
// were declined or await repair delay it by at most 30 s after all others are confirmed.
func (c *Comparer) Left() (objects, bytes int64, known bool) {
	digest := c.cfg.View().Digest()
	c.mu.Lock()
	d, known := c.drain, c.leaving && c.drainKnown && c.digest == digest && c.drain.isWhole()
	c.mu.Unlock()
	switch {
	case !known || d.caughtUp.IsZero():
		return d.objects, d.bytes, known
	case time.Since(d.caughtUp) >= drainGrace:
		return 0, 0, true
	case d.objects+d.declined+d.lost > 0:
		return max(d.objects, d.declined, d.lost), d.bytes, true
	}
	// Check for arrivals before reading the sums, so that an object stored in between is not
	// missed.
	if c.cfg.Pulls.Receiving() || c.cfg.Unflushed != nil && c.cfg.Unflushed() {
		return 0, 0, false
	}
	sums, err := c.sums(context.Background())
	return 0, 0, err == nil && slices.Equal(sums, d.sums)
}

// Obstacles describes the heirs that block a drain, if any, and returns the number of objects that
// heirs declined because they had evicted or purged those objects.
func (c *Comparer) Obstacles() (waiting string, declined int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.drain.waiting, c.drain.declined
}

// Lost returns the number of corrupt, unrepaired objects that a Leaving node cannot hand over.
func (c *Comparer) Lost() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.drain.lost
}

// waitFor records that the drain is waiting for an heir. The reason is a phrase to follow the
// heir's ID in messages, such as "is down", or "" if the heir is just busy copying.
func (r *round) waitFor(id, reason string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.obstacles[id] = cmp.Or(r.obstacles[id], reason)
}

// checkReachable reports whether an heir is usable. An unusable heir is recorded with r.waitFor.
func (r *round) checkReachable(id string) bool {
	usable := r.cfg.Nodes.Usable(id)
	if !usable {
		r.waitFor(id, "is down or unreachable: restart it, or forget it if it will not come back")
	}
	return usable
}

func (r *round) heirFailed(id string, err error) {
	r.exclude(id)
	if s := status.Convert(err); s.Code() == codes.ResourceExhausted { // the heir's pull queue is full
		r.waitFor(id, "")
	} else {
		r.waitFor(id, "failed: "+s.Message())
	}
}

// inspect opens and closes an indexed object whose file is missing or has the wrong size. Opening
// it makes the store record a truncated file as lost, which triggers a repair.
func (r *round) inspect(ctx context.Context, name string) {
	if obj, err := r.cfg.Store.Open(ctx, name); err == nil {
		obj.File.Close()
	}
}

func (r *round) countLost() (lost int64, err error) {
	for from, more := "", true; more; more = err == nil && from != "" {
		var page []store.Loss
		page, from, err = r.cfg.Store.Losses(from, lossPageSize)
		lost += int64(len(page))
	}
	return lost, err
}

// finishDrainRound completes a round of a Leaving node and stores the result in r.drain. If only
// new objects are still pending, it has the heirs verify their files and then hands over documents.
func (r *round) finishDrainRound(ctx context.Context, left remainder) {
	// So far only indexes have been compared. The heirs verify their files at the end, so that
	// damage done during the drain is found too.
	if left.objects == left.recent && r.isWhole() {
		r.verifying = true
		left = r.handOver(ctx)
	}
	var err error
	if left.objects == left.recent { // documents go last, because an heir keeps a version in a version list only if it finds the zip
		var documents remainder
		documents, err = r.handOverDocuments(ctx)
		left.add(documents)
	}
	lost, lostErr := r.countLost()
	err = cmp.Or(err, lostErr)
	c := r.Comparer
	c.mu.Lock()
	defer c.mu.Unlock()
	d := drainState{remainder: left, sums: r.sums, isWhole: r.isWhole, lost: lost, changed: c.drain.changed}
	if left.objects != c.drain.objects {
		d.changed = time.Now()
	}
	var waiting []string
	for _, id := range slices.Sorted(maps.Keys(r.obstacles)) {
		if reason := r.obstacles[id]; reason != "" {
			waiting = append(waiting, id+" "+reason)
		} else if left.objects > left.recent && time.Since(d.changed) >= stallTimeout {
			waiting = append(waiting, id+" is making no progress: check its disk limit and its connection to this node")
		}
	}
	if err != nil {
		waiting = append(waiting, "cannot read its own index: "+err.Error())
	}
	if !r.isWhole() {
		waiting = append(waiting, "this node is rebuilding its index; no action is needed")
	}
	d.waiting = strings.Join(waiting, "; ")
	if left.objects == left.recent && len(waiting) == 0 {
		d.caughtUp = cmp.Or(c.drain.caughtUp, time.Now())
	}
	c.drain, c.drainKnown = d, err == nil && ctx.Err() == nil
}

// reportVerification explains why a drain stands still while the heirs read many files. They have reached p.
func (c *Comparer) reportVerification(p ring.Partition, elapsed time.Duration) {
	if elapsed < verificationNotice {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.drain.waiting = fmt.Sprintf("the other nodes have verified %d%% of their copies; no action is needed", 10*(10*int(p)/ring.Partitions))
}

// trackProgress estimates what remains of a large drain from the heirs' sums, until ctx ends. A round
// counts only at its end, and can last as long as the whole transfer.
func (r *round) trackProgress(ctx context.Context) {
	for work.Sleep(ctx, progressInterval) == nil {
		sums := heirSums{}
		for id, parts := range r.plan.heirs {
			differing, _ := r.digests(ctx, id, parts, r.sums) // an heir that fails counts as empty
			sums[id] = differing.objects
		}
		var left remainder
		for p := range ring.Partition(ring.Partitions) {
			left.add(r.estimateRemainder(p, r.plan.heirIDs(p), sums))
		}
		c := r.Comparer
		c.mu.Lock()
		if ctx.Err() == nil && left.objects > ring.Partitions && (!c.drainKnown || left.objects < c.drain.objects) {
			c.drain, c.drainKnown = drainState{remainder: left, isWhole: r.isWhole, waiting: c.drain.waiting, changed: time.Now()}, true
		}
		c.mu.Unlock()
	}
}

// restAfter pauses a large drain for longer than its last round took. The heirs' queues have work
// for that long, and the next round would mostly announce the same objects again.
func (c *Comparer) restAfter(ctx context.Context, took time.Duration) {
	c.mu.Lock()
	objects := c.drain.objects
	c.mu.Unlock()
	if objects > ring.Partitions {
		_ = work.Sleep(ctx, min(4*took, maxDrainRest))
	}
}

type documentKey struct{ heir, name string }

// handOverDocuments sends each document to the heirs that have not confirmed its content. Heirs
// cannot rely on upstream, because a document can list imported or since-deleted versions.
func (r *round) handOverDocuments(ctx context.Context) (remainder, error) {
	names, err := r.cfg.Store.DocumentNames(ctx)
	if err != nil {
		return remainder{}, err
	}
	byHeir := map[string][]string{}
	for _, name := range names {
		if t, err := target.Parse(name); err == nil && !t.Kind.Sumdb() {
			for _, id := range r.plan.heirIDs(ring.OfTarget(t)) {
				byHeir[id] = append(byHeir[id], name)
			}
		}
	}
	var mu sync.Mutex // guards outstanding and err
	outstanding := unconfirmed{}
	for id, names := range byHeir {
		work.Each(ctx, concurrency, slices.Collect(slices.Chunk(names, documentBatch)), func(batch []string) {
			req, readErr := r.documentRequest(id, batch)
			verdicts := r.announceDocuments(ctx, id, req)
			mu.Lock()
			defer mu.Unlock()
			err = cmp.Or(readErr, err)
			for i, c := range req.GetCopies() {
				outstanding.record(c, verdicts[i])
			}
		})
	}
	return outstanding.total(), err
}

// documentRequest builds an announcement of those named documents that the heir has not confirmed.
func (r *round) documentRequest(id string, names []string) (*ringmodv1.AnnounceRequest, error) {
	req := &ringmodv1.AnnounceRequest{Wait: true, Documents: map[string][]byte{}}
	size := 0
	for _, name := range names {
		doc, err := r.cfg.Store.Document(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue // purged meanwhile
		}
		if err != nil {
			return nil, err
		}
		sum := sha256.Sum256(doc.Body)
		r.mu.Lock()
		handed := r.mem.handed[documentKey{id, name}] == xxhash.Sum64(sum[:])
		r.mu.Unlock()
		if handed {
			continue
		}
		req.Copies = append(req.Copies, &ringmodv1.Copy{
			Target: name, Size: uint64(len(doc.Body)), Sha256: sum[:], Age: durationpb.New(max(0, time.Since(doc.Fetched))),
		})
		if size+len(doc.Body) <= maxAttached {
			req.Documents[name], size = doc.Body, size+len(doc.Body)
		}
	}
	return req, nil
}

// announceDocuments is like sendAnnouncement, but records the confirmed documents so that they are
// not sent again. If the call fails, all documents are pending.
func (r *round) announceDocuments(ctx context.Context, id string, req *ringmodv1.AnnounceRequest) []verdict {
	allPending := slices.Repeat([]verdict{pending}, len(req.GetCopies()))
	if len(allPending) == 0 || r.isExcluded(id) || !r.checkReachable(id) {
		return allPending
	}
	verdicts, err := r.sendAnnouncement(ctx, id, req)
	if err != nil {
		r.heirFailed(id, err)
		return allPending
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, c := range req.GetCopies() {
		if verdicts[i] == confirmed {
			r.mem.handed[documentKey{id, c.GetTarget()}] = xxhash.Sum64(c.GetSha256())
		}
	}
	return verdicts
}
