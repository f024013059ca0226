package admin

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/table"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/internal/fault"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// importStallTimeout is how long an import keeps retrying without progress while the archive is
// failing or the disk is full of unarchived files. After that, each file gets only one attempt.
const importStallTimeout = 2 * time.Minute

var importBackoff = work.Backoff{Min: 200 * time.Millisecond, Max: 5 * time.Second}

// retention keeps an import from acknowledging files that would soon be lost. With a writable
// archive, it waits until each file is archived. Without one, it refuses files that would evict
// recently stored or used modules.
type retention struct {
	secure func(ctx context.Context, t target.Target, obj *cacheapi.Object) error // nil without a writable archive

	limited bool
	share   float64 // estimated fraction of the imported bytes that stays on this node

	measure sync.Once
	failure error // of the measurement

	mu           sync.Mutex
	room         int64 // bytes that this node had available at the start
	perObject    int64
	used         float64
	acknowledged nameList
	stalledSince time.Time
}

// Measuring the room takes a pass over the index, which an import needs only if it may cause evictions.
const (
	// evictionLevel is the fraction of the disk limit above which the store evicts.
	evictionLevel = 0.9
	// An import may use half of the space below that level, and this fraction of the limit, unmeasured.
	maxUnmeasured = 0.01
	// assumedOverhead is the space per object besides its content, until the store has reported it.
	assumedOverhead = 4 << 10
)

func (i *importer) prepareRetention() {
	r := &i.retention
	if i.cfg.Archive != nil {
		r.secure = i.cfg.Archive.Secure
	}
	if r.secure != nil || i.cfg.Room == nil {
		return
	}
	r.limited, r.share, r.perObject = true, i.ownShare(), assumedOverhead
	if i.cfg.Reporter != nil {
		report := i.cfg.Reporter.Report()
		limit := float64(report.GetDiskLimit())
		r.room = int64(min((evictionLevel*limit-float64(report.GetDiskUsed()))/2, maxUnmeasured*limit))
	}
}

// reserve counts a file against the room, and returns its cost and whether it fits.
func (i *importer) reserve(ctx context.Context, size int64) (cost float64, fits bool, err error) {
	r := &i.retention
	if cost, fits = r.charge(size); fits {
		return cost, true, nil
	}
	r.measure.Do(func() {
		room, perObject, err := i.cfg.Room(ctx)
		if err != nil {
			r.failure = fault.Unreadable(err)
			return
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		r.room, r.perObject = max(room, room+int64(r.used)), perObject // the sum overflows without a disk limit
	})
	cost, fits = r.charge(size)
	return cost, fits, r.failure
}

// ownShare estimates the fraction of its region's objects that this node stores.
func (s *service) ownShare() float64 {
	view := s.cfg.Membership.View()
	index, ok := view.Find(s.cfg.Self)
	if !ok {
		return 1
	}
	self, total := view.Member(index), 0
	for _, m := range view.Members() {
		if m.Region == self.Region {
			total += m.Weight
		}
	}
	return min(1, float64(view.Spec().Replicas*self.Weight)/float64(max(1, total)))
}

// retain calls store() to store the file b, and retries while mayRetry allows it. It fails without
// calling store() if b exceeds the room left for the import and is not already cached.
func (i *importer) retain(ctx context.Context, b *importedFile, store func() (existed bool, err error)) (existed bool, err error) {
	cost, fits, err := i.reserve(ctx, b.size)
	if err != nil {
		return false, err
	}
	if !fits {
		if h, err := i.cfg.Holder.Holding(ctx, b.target); err != nil || h.GetCopy() == nil {
			return false, &cacheapi.Error{Reason: cacheapi.Busy, Text: "the import does not fit: node " + i.cfg.Self + " had room for " +
				textfmt.Size(uint64(max(0, i.retention.room))) + " without evicting recently used modules; raise --disk-limit, add nodes or configure --archive"}
		}
	}
	existed, err = store()
	for failures := 0; i.retention.mayRetry(err) && work.Sleep(ctx, importBackoff.Delay(failures)) == nil; failures++ {
		_, err = store()
	}
	if err != nil || existed {
		i.retention.refund(cost)
	}
	if err == nil {
		i.retention.acknowledge(b.target)
	}
	return existed, err
}

func (r *retention) charge(size int64) (cost float64, fits bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if cost = float64(size+r.perObject) * r.share; r.limited && cost > 0 && r.used+cost > float64(r.room) {
		return 0, false
	}
	r.used += cost
	return cost, true
}

func (r *retention) refund(cost float64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.used -= cost
}

// mayRetry reports whether to retry after err. Only archive failures and, with a writable archive,
// disk errors are retried, and only until importStallTimeout has passed without progress.
func (r *retention) mayRetry(err error) bool {
	e, ok := errors.AsType[*cacheapi.Error](err)
	fromArchive := ok && e.Source == "archive" && (e.Reason == cacheapi.Broken || e.Reason == cacheapi.Slow)
	if !fromArchive && (r.secure == nil || !errors.Is(err, fault.ErrDisk)) {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stalledSince.IsZero() {
		r.stalledSince = time.Now()
	}
	return time.Since(r.stalledSince) < importStallTimeout
}

func (r *retention) acknowledge(t target.Target) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stalledSince = time.Time{}
	if r.limited {
		r.acknowledged.add(t.String())
	}
}

// awaitReplication waits until files that cannot be fetched again are replicated, or for long enough
// that the replicas know that they are behind, which keeps this node from being removed if it fails.
func (i *importer) awaitReplication(ctx context.Context) {
	for end := time.Now().Add(3 * time.Second); i.cfg.Reporter != nil && time.Now().Before(end); {
		if r := i.cfg.Reporter.Report(); !r.GetCannotRefetch() || r.GetReplicationLag() == nil || work.Sleep(ctx, 50*time.Millisecond) != nil {
			return
		}
	}
}

// checkRetained fails if an imported file has already been evicted from all reachable nodes. It
// applies only without a writable archive. The space estimate in i.retain cannot rule out such
// evictions, because it ignores concurrent downloads and other nodes' disks.
func (i *importer) checkRetained(ctx context.Context) error {
	var evicted []string
	for name := range i.retention.acknowledged.all {
		if h, err := i.cfg.Holder.Holding(ctx, target.MustParse(name)); err != nil || h.GetCopy() == nil {
			evicted = append(evicted, name)
		}
	}
	lost := map[string]bool{}
	for batch := range slices.Chunk(evicted, wire.MaxStatTargets) {
		for _, name := range batch {
			lost[name] = true
		}
		responses := collect(ctx, i.service, i.otherNodeIDs(), fanout.Call[*ringmodv1.StatResponse]{
			Remote: fanout.Unary(ringmodv1.NewCacheServiceClient, ringmodv1.CacheServiceClient.Stat, &ringmodv1.StatRequest{Targets: batch}),
		})
		for _, resp := range responses {
			for _, h := range resp.GetHoldings() {
				if h.GetCopy() != nil {
					delete(lost, h.GetTarget())
				}
			}
		}
	}
	if len(lost) == 0 {
		return nil
	}
	return &cacheapi.Error{Reason: cacheapi.Busy, Text: fmt.Sprintf("the import does not fit: %d imported files, such as %s, were evicted again; "+
		"raise --disk-limit, add nodes or configure --archive, then repeat the import", len(lost), slices.Min(slices.Collect(maps.Keys(lost))))}
}

// nameList holds the millions of names of a migration. Each is stored as the length of the prefix
// that it shares with the previous one, and the rest.
type nameList struct {
	data []byte
	last string
}

func (l *nameList) add(name string) {
	shared := 0
	for shared < min(len(name), len(l.last)) && name[shared] == l.last[shared] {
		shared++
	}
	l.data, l.last = table.AppendText(binary.AppendUvarint(l.data, uint64(shared)), name[shared:]), name
}

func (l *nameList) all(yield func(string) bool) {
	for d, name := (table.Decoder{Rest: l.data}), ""; len(d.Rest) > 0; {
		if name = name[:d.Uvarint()] + d.Text(); !yield(name) {
			return
		}
	}
}
