package admin

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/fault"
)

// importStallTimeout is how long an import keeps retrying without progress while the archive is
// failing or the disk is full of unarchived files. After that, each file gets only one attempt.
const importStallTimeout = 2 * time.Minute

var importBackoff = work.Backoff{Min: 200 * time.Millisecond, Max: 5 * time.Second}

// ImportDisk tells how much an import may store. *store.Disk implements it.
type ImportDisk interface {
	Room(ctx context.Context) (bytes int64, err error)
	FreeRoom() int64
	KeepCost(name string, size int64) (bytes int64, err error)
}

// Replicas keeps versions on this node and their replicas. *copies.Keeper implements it.
type Replicas interface {
	Keep(ctx context.Context, t target.Target, mark store.KeepMark) (stored bool, err error)
	HandOver(ctx context.Context, t target.Target) error
}

// retention keeps an import from acknowledging files that could be lost. It marks each version as kept.
// With a writable archive, it waits until each file is archived. Without one, it refuses files that exceed the disk's room.
type retention struct {
	secure func(ctx context.Context, t target.Target, obj *cacheapi.Object) error // nil without a writable archive
	mark   store.KeepMark

	limited bool
	share   float64 // estimated fraction of the imported bytes that stays on this node

	measure sync.Once
	failure error // of the measurement

	mu           sync.Mutex
	room         float64 // bytes that this node had available at the start
	used         float64
	stalledSince time.Time
}

// maxUnmeasured is how many bytes an import may use before it measures the room, which takes a pass
// over the index. It also measures once it has used half of the room that needs no eviction.
const maxUnmeasured = 256 << 20

func (i *importer) prepareRetention() {
	r := &i.retention
	r.mark = store.KeepMark{Since: time.Now().UnixNano(), Imported: true}
	if i.cfg.Archive != nil {
		r.secure = i.cfg.Archive.Secure
	}
	if r.secure == nil {
		r.limited, r.share, r.room = true, i.ownShare(), float64(min(i.cfg.Disk.FreeRoom()/2, maxUnmeasured))
	}
}

// reserve counts b against the room, and returns its cost.
func (i *importer) reserve(ctx context.Context, b *importedFile) (cost float64, err error) {
	r := &i.retention
	if !r.limited {
		return 0, nil
	}
	bytes, err := i.cfg.Disk.KeepCost(b.target.String(), b.size)
	if err != nil {
		return 0, fault.Unreadable(err)
	}
	if cost = float64(bytes) * r.share; r.charge(cost) {
		return cost, nil
	}
	r.measure.Do(func() {
		room, err := i.cfg.Disk.Room(ctx)
		if err != nil {
			r.failure = fault.Unreadable(err)
			return
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		r.room = float64(room) + r.used
	})
	if r.failure != nil || r.charge(cost) {
		return cost, r.failure
	}
	return 0, &cacheapi.Error{Reason: cacheapi.Busy, Text: "the import does not fit: it needs more than the " + textfmt.Size(uint64(max(0, r.room))) +
		" that node " + i.cfg.Self + " had left for imports; raise --disk-limit, add nodes or configure --archive"}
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

// retain calls write to store the file b, retries while mayRetry allows it, and keeps b's version. It fails
// without calling write if b exceeds the room left for the import.
func (i *importer) retain(ctx context.Context, b *importedFile, write func() (existed bool, err error)) (existed bool, err error) {
	unlock, err := i.importing.Lock(ctx, b.target.Module().String()) // each file is compared with the earlier ones
	if err != nil {
		return false, err
	}
	defer unlock()
	cost, err := i.reserve(ctx, b)
	if err != nil {
		return false, err
	}
	existed, err = write()
	for failures := 0; i.retention.mayRetry(err) && work.Sleep(ctx, importBackoff.Delay(failures)) == nil; failures++ {
		_, err = write()
	}
	if err == nil {
		err = i.keep(ctx, b.target, write)
	}
	if err != nil {
		i.retention.refund(cost)
		return false, err
	}
	i.retention.noteProgress()
	return existed, nil
}

var errOnlyInMemory = errors.New("the disk has not accepted the file")

// keep marks the version of t, which write has stored. If t is not on the disk, it calls write once more:
// t may have been evicted before it had the mark, or the node may hold it only in memory.
func (i *importer) keep(ctx context.Context, t target.Target, write func() (existed bool, err error)) error {
	stored, err := i.cfg.Replicas.Keep(ctx, t, i.retention.mark)
	if i.retention.secure != nil { // the archive has it
		return nil
	}
	if err == nil && !stored {
		if _, err := write(); err != nil {
			return err
		}
		if stored, err = i.cfg.Replicas.Keep(ctx, t, i.retention.mark); err == nil && !stored && t.Kind == target.Zip { // a smaller file from upstream may still be queued
			err = errOnlyInMemory
		}
	}
	if err != nil {
		return fault.Disk(err)
	}
	// Otherwise, a node would have to keep all that it imports for the others until its next comparison.
	if err := i.cfg.Replicas.HandOver(ctx, t); err != nil {
		i.cfg.Logger.DebugContext(ctx, "imported file is handed over later", "key", t.String(), "err", err)
	}
	return nil
}

func (r *retention) charge(cost float64) (fits bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if fits = cost == 0 || r.used+cost <= r.room; fits {
		r.used += cost
	}
	return fits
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

func (r *retention) noteProgress() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stalledSince = time.Time{}
}

// awaitReplication waits until files that cannot be fetched again are replicated, or for long enough
// that the replicas know that they are behind, which keeps this node from being removed if it fails.
func (i *importer) awaitReplication(ctx context.Context) {
	for end := time.Now().Add(3 * time.Second); time.Now().Before(end); {
		if r := i.cfg.Reporter.Report(); !r.GetCannotRefetch() || r.GetReplicationLag() == nil || work.Sleep(ctx, 50*time.Millisecond) != nil {
			return
		}
	}
}
