package scrub

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/crcfile"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
)

const (
	repairWorkers      = 4
	maxRepairs         = 1 << 14 // capacity of the repair queue; further objects are queued by a later poll
	repairTimeout      = 10 * time.Minute
	lossPageSize       = 256
	lossPollInterval   = time.Minute // how often to look for repairs that are due for a retry
	repairDelay        = time.Second // pause before repairing, because the request that found the corruption usually refetches the object
	minRetryDelay      = time.Minute
	maxRetryDelay      = 6 * time.Hour
	giveUpAfter        = Period           // how long after finding the corruption to stop retrying
	commitTimeout      = 15 * time.Second // how long to wait for an asynchronous commit
	commitPollInterval = 100 * time.Millisecond
)

// repair is one queued or running attempt to restore a corrupt object.
type repair struct {
	loss store.Loss
	done chan struct{}
	err  error // the result; valid once done is closed
}

var errQueueFull = errors.New("the repair queue is full; the repair will run later")

// enqueueRepair queues a repair of l, or returns the one that is already queued or running. If the
// queue is full, it returns a repair that has already failed with errQueueFull.
func (s *Scrubber) enqueueRepair(l store.Loss) *repair {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r := s.repairs[l.Name]; r != nil {
		return r
	}
	r := &repair{loss: l, done: make(chan struct{})}
	if len(s.repairs) >= maxRepairs {
		r.err = errQueueFull
		close(r.done)
		return r
	}
	s.repairs[l.Name] = r
	s.queue <- r // never blocks, because s.repairs is limited to the channel's capacity
	return r
}

// watchLosses queues the due repairs periodically and whenever a corrupt object is found.
func (s *Scrubber) watchLosses(ctx context.Context) {
	tick := time.Tick(lossPollInterval)
	passes := task.Periodic(ctx, "repair-scan")
	for work.Sleep(ctx, repairDelay) == nil {
		if err := passes.Record(s.enqueueDueRepairs(ctx)); err != nil && ctx.Err() == nil {
			s.log.WarnContext(ctx, "failed to list objects awaiting repair", "err", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-s.cfg.Disk.LossNews():
		case <-tick:
		}
	}
}

func (s *Scrubber) enqueueDueRepairs(ctx context.Context) error {
	if s.cfg.Disk.ReadOnly() != nil {
		return nil //nolint:nilerr // a read-only disk cannot store repaired objects
	}
	lost := 0
	err := s.forEachLoss(ctx, func(l store.Loss) {
		expired := time.Since(l.Found) > giveUpAfter
		s.mu.Lock()
		due := !time.Now().Before(s.retryAt[l.Name])
		if expired {
			delete(s.retryAt, l.Name)
		}
		s.mu.Unlock()
		switch lost++; {
		case expired:
			err := s.cfg.Disk.Forget(l.Name)
			s.log.ErrorContext(ctx, "giving up on repairing object after 30 days", "key", l.Name, "err", err)
		case due:
			s.enqueueRepair(l)
		}
	})
	s.metrics.losses.Set(float64(lost))
	return err
}

func (s *Scrubber) forEachLoss(ctx context.Context, visit func(store.Loss)) error {
	for from := ""; ctx.Err() == nil; {
		page, next, err := s.cfg.Disk.Losses(from, lossPageSize)
		if err != nil {
			return err
		}
		for _, l := range page {
			visit(l)
		}
		if from = next; from == "" {
			return nil
		}
	}
	return context.Cause(ctx)
}

// Sources of repairs, as metric labels.
const (
	fromClient   = "request" // a client request fetched the object first
	fromPeer     = "peer"
	fromArchive  = "archive"
	fromOther    = "peer_other" // a peer's copy that differs from the recorded hash
	fromUpstream = "upstream"
	fromNone     = "failed"
)

// repair makes one attempt to restore an object, and schedules a retry if it fails.
func (s *Scrubber) repair(ctx context.Context, r *repair) {
	defer close(r.done)
	name := r.loss.Name
	repairCtx, cancel := context.WithTimeout(ctx, repairTimeout)
	defer cancel()
	origin, err := s.restore(repairCtx, r.loss)
	if r.err = err; err != nil {
		origin = fromNone
	}
	s.metrics.repairs.WithLabelValues(origin).Inc()
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.repairs, name)
	delete(s.retryAt, name)
	if r.err == nil {
		s.log.InfoContext(ctx, "repaired", "key", name, "from", origin)
		return
	}
	if len(s.retryAt) < maxRepairs { // the delay is the time since the corruption was found, so it doubles with each retry
		s.retryAt[name] = time.Now().Add(min(maxRetryDelay, max(minRetryDelay, time.Since(r.loss.Found))))
	}
	if ctx.Err() == nil {
		s.log.ErrorContext(ctx, "repair failed, object is missing on this node", "key", name, "err", r.err)
	}
}

func (s *Scrubber) restore(ctx context.Context, l store.Loss) (origin string, err error) {
	t, err := target.Parse(l.Name)
	if err != nil {
		return "", errors.Join(err, s.cfg.Disk.Forget(l.Name))
	}
	if _, err := s.cfg.Disk.Lost(l.Name); errors.Is(err, fs.ErrNotExist) {
		return fromClient, nil
	}
	if err := s.cfg.Disk.ReadOnly(); err != nil { // a read-only disk cannot store the repaired object
		return "", err
	}
	if s.restoreFromPeer(ctx, t, l) {
		return fromPeer, nil
	}
	if s.restoreFromArchive(ctx, t, l) {
		return fromArchive, nil
	}
	if s.adoptDifferentCopy(ctx, t, l) {
		return fromOther, nil
	}
	return fromUpstream, s.fetch(ctx, t, l)
}

// restoreFromPeer stores a peer's copy, which must match l's hash if t has fixed content.
func (s *Scrubber) restoreFromPeer(ctx context.Context, t target.Target, l store.Loss) bool {
	var obj *cacheapi.Object
	var err error
	if t.Kind.HasFixedContent() {
		obj, err = s.cfg.Copies.PeekSame(ctx, t, l.SHA256)
	} else {
		obj, err = s.cfg.Copies.Peek(ctx, t)
	}
	if err == nil {
		err = s.cfg.Node.Take(ctx, t, obj)
	}
	if err == nil {
		err = s.awaitStored(ctx, l.Name)
	}
	if err != nil {
		s.log.DebugContext(ctx, "no node in the region has a copy with the recorded hash", "key", l.Name, "err", err)
	}
	return err == nil
}

// restoreFromArchive stores the archived copy. The store rejects it unless it matches l's hash.
func (s *Scrubber) restoreFromArchive(ctx context.Context, t target.Target, l store.Loss) bool {
	if s.cfg.Archive == nil || !t.Kind.HasFixedContent() {
		return false
	}
	obj, err := s.cfg.Archive.Open(ctx, t, false)
	if err == nil {
		obj.H1 = "" // make the node compute the hash
		err = s.cfg.Node.Replace(ctx, t, obj)
	}
	if err != nil {
		s.log.DebugContext(ctx, "the archive did not supply a copy with the recorded hash", "key", l.Name, "err", err)
	}
	return err == nil
}

// vetCopy fails if the checksum database, or else the archive, has another hash for t or is unavailable.
func (s *Scrubber) vetCopy(ctx context.Context, t target.Target, h1 string) error {
	if confirmed, err := s.cfg.Node.Vet(ctx, t, h1); confirmed || err != nil {
		return err
	}
	archived, err := s.archivedHash(ctx, t)
	if archived != "" && archived != h1 {
		return errors.New("the archive has other content")
	}
	return err
}

// adoptDifferentCopy stores a peer's copy that differs from the recorded content, unless
// vetCopy rejects it. It reports whether it succeeded.
func (s *Scrubber) adoptDifferentCopy(ctx context.Context, t target.Target, l store.Loss) bool {
	if !t.Kind.HasFixedContent() {
		return false
	}
	obj, err := s.cfg.Copies.Peek(ctx, t)
	if err != nil {
		return false
	}
	if obj.SHA256 == l.SHA256 { // restoreFromPeer has just failed with this content
		_ = obj.Body.Close()
		return false
	}
	s.log.ErrorContext(ctx, "peer's copy differs from the recorded hash", "key", l.Name,
		"recorded", fmt.Sprintf("%x", l.SHA256), "theirs", fmt.Sprintf("%x", obj.SHA256))
	outcome := replaced
	if err = s.vetCopy(ctx, t, obj.H1); err != nil {
		outcome = undecided
	}
	s.metrics.conflicts.WithLabelValues(outcome).Inc()
	if err == nil {
		err = s.cfg.Disk.Forget(l.Name)
	}
	if err != nil {
		_ = obj.Body.Close()
		return false
	}
	if err = s.cfg.Node.Replace(ctx, t, obj); err != nil {
		s.log.WarnContext(ctx, "failed to adopt peer's copy", "key", l.Name, "err", err)
	}
	return err == nil
}

// fetch restores an object from upstream. It goes through the coordinators, because other nodes may
// be repairing the object too. The store rejects content that differs from the recorded hash.
func (s *Scrubber) fetch(ctx context.Context, t target.Target, l store.Loss) error {
	var sum [32]byte
	obj, err := s.cfg.Node.Get(ctx, cacheapi.Request{Target: t, Mode: cacheapi.AllowFill})
	if err == nil {
		defer obj.Body.Close()
		sum, err = crcfile.SHA256(obj.Body)
	}
	if err != nil && cacheapi.ReasonOf(err) != cacheapi.Mismatch {
		return err
	}
	if err != nil || t.Kind.HasFixedContent() && sum != l.SHA256 {
		s.metrics.conflicts.WithLabelValues(refused).Inc()
		return fmt.Errorf("no node has a copy, and upstream's %w", store.ErrDiffers)
	}
	return s.awaitStored(ctx, l.Name)
}

// awaitStored waits until an object is committed, because a fill may serve it before the commit.
func (s *Scrubber) awaitStored(ctx context.Context, name string) error {
	for start := time.Now(); ; {
		_, err := s.cfg.Disk.Stat(name)
		if err == nil || time.Since(start) > commitTimeout {
			return err
		}
		if err := work.Sleep(ctx, commitPollInterval); err != nil {
			return err
		}
	}
}
