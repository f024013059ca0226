package scrub

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/store"
)

const (
	repairWorkers      = 4
	maxRepairs         = 1 << 14 // that wait; the store knows of more
	repairTimeout      = 10 * time.Minute
	lossPageSize       = 256
	lossPollInterval   = time.Minute // between looks at what is due again
	repairDelay        = time.Second // the request that found it bad has it fetched, most of the time
	minRetryDelay      = time.Minute
	maxRetryDelay      = 6 * time.Hour
	giveUpAfter        = Period           // after the loss
	commitTimeout      = 15 * time.Second // for what is written behind its readers
	commitPollInterval = 100 * time.Millisecond
)

// repair is an object that is being got again.
type repair struct {
	loss store.Loss
	done chan struct{}
	err  error // once done is closed: why it is not back
}

var errQueueFull = errors.New("the repair queue is full; the repair will run later")

// want has an object repaired, unless it is at it.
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
	s.queue <- r // has room for all that are known
	return r
}

// watchLosses has everything repaired that is lost.
func (s *Scrubber) watchLosses(ctx context.Context) {
	tick := time.NewTicker(lossPollInterval)
	defer tick.Stop()
	for work.Sleep(ctx, repairDelay) == nil {
		if err := s.enqueueDueRepairs(ctx); err != nil && ctx.Err() == nil {
			s.log.WarnContext(ctx, "failed to list objects awaiting repair", "err", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-s.cfg.Disk.LossNews():
		case <-tick.C:
		}
	}
}

func (s *Scrubber) enqueueDueRepairs(ctx context.Context) error {
	if s.cfg.Disk.ReadOnly() != nil {
		return nil //nolint:nilerr // nothing would stay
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

// Origins of repairs, for metrics.
const (
	fromClient   = "request" // a request had it fetched meanwhile
	fromPeer     = "peer"
	fromOther    = "peer_other" // other bytes than were recorded
	fromUpstream = "upstream"
	fromNone     = "failed"
)

// repair gets an object again, or notes when that is to be tried again.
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
	if len(s.retryAt) < maxRepairs { // after as long again as it is lost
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
	if err := s.cfg.Disk.ReadOnly(); err != nil { // nothing would stay
		return "", err
	}
	if s.restoreFromPeer(ctx, t, l) {
		return fromPeer, nil
	}
	if s.adoptDifferentCopy(ctx, t, l) {
		return fromOther, nil
	}
	return fromUpstream, s.fetch(ctx, t, l)
}

// fixed tells whether an object always has the same bytes. The answer to a lookup holds
// the tree head of its time.
func hasFixedContent(t target.Target) bool { return t.Kind != target.SumdbLookup }

// takeSame takes the recorded bytes from another node, or tells that none has them.
func (s *Scrubber) restoreFromPeer(ctx context.Context, t target.Target, l store.Loss) bool {
	var obj *cache.Object
	var err error
	if hasFixedContent(t) {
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

// takeOther takes what another node holds under that name, if nothing speaks against it.
func (s *Scrubber) adoptDifferentCopy(ctx context.Context, t target.Target, l store.Loss) bool {
	if !hasFixedContent(t) {
		return false
	}
	obj, err := s.cfg.Copies.Peek(ctx, t)
	if err != nil {
		return false
	}
	if obj.SHA256 == l.SHA256 { // it was no good just now
		_ = obj.Body.Close()
		return false
	}
	s.log.ErrorContext(ctx, "peer's copy differs from the recorded hash", "key", l.Name,
		"recorded", fmt.Sprintf("%x", l.SHA256), "theirs", fmt.Sprintf("%x", obj.SHA256))
	outcome := replaced
	if _, err = s.cfg.Node.Vet(ctx, t, obj.H1); err != nil {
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

// fetch gets an object from upstream, by way of the coordinators as any fill: other nodes
// may have lost their copies of it, too. The store refuses what was not recorded.
func (s *Scrubber) fetch(ctx context.Context, t target.Target, l store.Loss) error {
	obj, err := s.cfg.Node.Get(ctx, cache.Request{Target: t, Mode: cache.AllowFill})
	if err != nil {
		return err
	}
	defer obj.Body.Close()
	sum := sha256.New()
	if _, err := io.Copy(sum, obj.Body); err != nil {
		return err
	}
	if hasFixedContent(t) && [32]byte(sum.Sum(nil)) != l.SHA256 {
		s.metrics.conflicts.WithLabelValues(refused).Inc()
		return fmt.Errorf("no node has a copy, and upstream's %w", store.ErrDiffers)
	}
	return s.awaitStored(ctx, l.Name)
}

// awaitStored waits for what is stored behind its readers.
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
