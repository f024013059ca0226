package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/fanout"
	"github.com/ringmod/ringmod/internal/rpc/wire"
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
	secure func(ctx context.Context, t target.Target, obj *cache.Object) error // nil without a writable archive

	limited   bool
	room      int64 // bytes that this node had available at the start
	perObject int64
	share     float64 // estimated fraction of the imported bytes that stays on this node

	mu           sync.Mutex
	used         float64
	acknowledged []string
	stalledSince time.Time
}

func (i *importer) measureRoom(ctx context.Context) (err error) {
	if i.cfg.Archive != nil {
		i.retention.secure = i.cfg.Archive.Secure
	}
	if i.retention.secure != nil || i.cfg.Room == nil {
		return nil
	}
	if i.retention.room, i.retention.perObject, err = i.cfg.Room(ctx); err != nil {
		return fault.Unreadable(err)
	}
	i.retention.limited, i.retention.share = true, i.ownShare()
	return nil
}

// ownShare estimates the fraction of its region's objects that this node stores.
func (s *service) ownShare() float64 {
	view := s.cfg.Membership.View()
	if view == nil {
		return 1
	}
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
	cost := float64(b.size+i.retention.perObject) * i.retention.share
	if !i.retention.charge(cost) {
		if h, err := i.cfg.Holder.Holding(ctx, b.target); err != nil || h.GetCopy() == nil {
			return false, &cache.Error{Reason: cache.Busy, Text: "the import does not fit: node " + i.cfg.Self + " had room for " +
				textfmt.Size(uint64(max(0, i.retention.room))) + " without evicting recently used modules; raise --disk-limit, add nodes or configure --archive"}
		}
		cost = 0
	}
	existed, err = store()
	for failures := 0; i.retention.mayRetry(err) && work.Sleep(ctx, importBackoff.Delay(failures)) == nil; failures++ {
		_, err = store()
	}
	if err != nil || existed {
		i.retention.charge(-cost)
	}
	if err == nil {
		i.retention.acknowledge(b.target)
	}
	return existed, err
}

func (r *retention) charge(cost float64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.limited && cost > 0 && r.used+cost > float64(r.room) {
		return false
	}
	r.used += cost
	return true
}

// mayRetry reports whether to retry after err. Only archive failures and, with a writable archive,
// disk errors are retried, and only until importStallTimeout has passed without progress.
func (r *retention) mayRetry(err error) bool {
	e, ok := errors.AsType[*cache.Error](err)
	fromArchive := ok && e.Source == "archive" && (e.Reason == cache.Broken || e.Reason == cache.Slow)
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
		r.acknowledged = append(r.acknowledged, t.String())
	}
}

// checkRetained fails if an imported file has already been evicted from all reachable nodes. It
// applies only without a writable archive. The space estimate in i.retain cannot rule out such
// evictions, because it ignores concurrent downloads and other nodes' disks.
func (i *importer) checkRetained(ctx context.Context) error {
	var evicted []string
	for _, name := range i.retention.acknowledged {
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
			Remote: func(ctx context.Context, conn grpc.ClientConnInterface, _ string) (*ringmodv1.StatResponse, error) {
				return ringmodv1.NewCacheServiceClient(conn).Stat(ctx, &ringmodv1.StatRequest{Targets: batch})
			},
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
	return &cache.Error{Reason: cache.Busy, Text: fmt.Sprintf("the import does not fit: %d imported files, such as %s, were evicted again; "+
		"raise --disk-limit, add nodes or configure --archive, then repeat the import", len(lost), slices.Min(slices.Collect(maps.Keys(lost))))}
}
