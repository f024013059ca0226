// Package jobs runs a node's fills and refreshes and caches their failures.
//
// A job outlives the request that started it and is canceled when the node stops. Jobs are limited
// in number and duration, and their panics are recovered.
package jobs

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/refresh"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/internal/fault"
	"github.com/ringmod/ringmod/node/internal/gate"
	"github.com/ringmod/ringmod/node/polite"
	"github.com/ringmod/ringmod/node/upstream"
)

// Limits of what waits.
const (
	MaxQueued = 8192             // of a kind that wait for their turn
	QueueWait = 30 * time.Second // how long one may wait for it
)

// Jobs are those of one node.
type Jobs struct {
	Metrics *Metrics
	Orders  *refresh.Orders // to ask upstream again
	log     *slog.Logger

	direct, forwards gate.Gate
	failures         failureCache

	stop          context.CancelCauseFunc
	stopping      context.Context //nolint:containedctx // the life of all jobs, ended by Run
	beginShutdown context.CancelFunc
	accepting     context.Context //nolint:containedctx // ends when nothing new is to begin

	running sync.WaitGroup
	mu      sync.Mutex
	closed  bool // Run waits for what runs: nothing new begins
}

// New returns jobs of which limit run at once in each of the two ways.
func New(limit int, orders *refresh.Orders, metrics *Metrics, log *slog.Logger) *Jobs {
	ctx, stop := context.WithCancelCause(context.Background())
	accepting, beginShutdown := context.WithCancel(ctx)
	slots := func() int { return limit }
	return &Jobs{
		Metrics: metrics, Orders: orders, log: log, failures: newFailureCache(),
		direct: gate.Gate{Limit: slots, FIFO: true}, forwards: gate.Gate{Limit: slots, FIFO: true},
		stop: stop, stopping: ctx, beginShutdown: beginShutdown, accepting: accepting,
	}
}

// Run blocks until ctx is done, lets the jobs that run finish for at most grace, ends the
// others, and returns when there are none.
func (j *Jobs) Run(ctx context.Context, grace time.Duration) {
	<-ctx.Done()
	j.mu.Lock()
	j.closed = true // else running could grow while it is waited for, which panics
	j.mu.Unlock()
	j.beginShutdown()
	done := make(chan struct{})
	go func() {
		j.running.Wait()
		close(done)
	}()
	timer := time.NewTimer(grace)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
		if grace > 0 { // else they had no time, and there may be none
			j.log.WarnContext(ctx, "canceling fills that exceeded the shutdown grace period", "grace_ms", grace.Milliseconds())
		}
		j.stop(fault.ErrStopping)
		<-done
	}
	j.stop(fault.ErrStopping)
}

// Go runs job, unless Run waits already.
func (j *Jobs) Go(job func()) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.closed {
		return fault.Stopping()
	}
	j.running.Go(job)
	return nil
}

// Aside runs a part of a job for t beside it. Its error is dropped.
func (j *Jobs) GoSubtask(ctx context.Context, t target.Target, subtask func() error) {
	j.running.Go(func() {
		var err error
		defer work.Recover(ctx, j.log, "fetching "+t.Describe(), &err, "key", t.String())
		err = subtask()
	})
}

// Do does the work of a job for t, once it is its turn, until it ends, limit is over or the
// node stops. direct says that it asks upstream itself. A failure is logged and remembered.
func (j *Jobs) Do(ctx context.Context, t target.Target, direct bool, timeout time.Duration, do func(context.Context, *Slot) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	defer context.AfterFunc(j.stopping, cancel)() //nolint:contextcheck // it ends what ctx bounds as well
	start := time.Now()
	err := func() (err error) {
		defer work.Recover(ctx, j.log, "fetching "+t.Describe(), &err, "key", t.String())
		slot := &Slot{jobs: j, kind: t.Kind}
		if err := slot.Switch(ctx, direct); err != nil {
			return err
		}
		defer slot.release()
		return do(ctx, slot)
	}()
	if gate.IsPrefetch(ctx) && err != nil && !cache.ReasonOf(err).Missing() {
		return err // no client has met it
	}
	j.RecordFailure(t, err, start)
	_, isCacheErr := errors.AsType[*cache.Error](err)
	switch {
	case err != nil && j.stopping.Err() != nil:
		err = fault.Stopping()
	case err != nil && !isCacheErr && ctx.Err() != nil:
		err = &cache.Error{Reason: cache.Slow, Text: "the fetch timed out", Err: err}
	}
	took := time.Since(start)
	j.Metrics.observeFill(t.Kind, err, took)
	j.logResult(ctx, t, err, took)
	return err
}

// logEnd writes one line per job. Absence is an answer, not a failure; of an upstream that
// is backed off from the log knows, and of what is imported the one who does it is told.
func (j *Jobs) logResult(ctx context.Context, t target.Target, err error, took time.Duration) {
	if err == nil {
		j.log.DebugContext(ctx, "filled", "key", t.String(), "duration_ms", float64(took.Microseconds())/1000)
		return
	}
	level := slog.LevelWarn
	reason := cache.ReasonOf(err)
	switch {
	case reason.Absent(), errors.Is(err, polite.ErrLeftAlone), upstream.HasBundle(ctx):
		level = slog.LevelDebug
	case reason == cache.Mismatch || reason == cache.Internal:
		level = slog.LevelError
	}
	j.log.Log(ctx, level, "fill failed", "key", t.String(), "reason", reason.String(), "err", err)
}

// Slot is a running job's share of the concurrency limit.
type Slot struct {
	jobs   *Jobs
	kind   target.Kind
	direct bool
	leave  func() // nil if the slot is not held
}

// Switch waits for a slot for asking upstream (direct) or another node, unless s is one already.
func (s *Slot) Switch(ctx context.Context, direct bool) (err error) {
	if s.leave == nil || s.direct != direct {
		s.release()
		s.direct = direct
		s.leave, err = s.jobs.acquireSlot(ctx, s.kind, direct)
	}
	return err
}

func (s *Slot) release() {
	if s.leave != nil {
		s.leave()
		s.leave = nil
	}
}

// enter waits for a place. Jobs that ask upstream have places of their own: nodes whose places
// are all taken by fills that wait for each other would get nowhere. What no client waits for
// waits until one does, or until the node stops.
func (j *Jobs) acquireSlot(ctx context.Context, kind target.Kind, direct bool) (leave func(), err error) {
	slots := &j.forwards
	if direct {
		slots = &j.direct
	}
	ctx, cancel := gate.WithClientTimeout(ctx, QueueWait)
	defer cancel()
	defer context.AfterFunc(j.accepting, func() { //nolint:contextcheck // it ends what ctx bounds as well
		if gate.IsPrefetch(ctx) {
			cancel()
		}
	})()
	leave, err = slots.Enter(ctx, kind == target.Zip)
	if err != nil {
		err = &cache.Error{Reason: cache.Busy, Text: "too many concurrent fetches", RetryAfter: QueueWait, Err: err}
	}
	return leave, err
}

// TooMany answers when MaxQueued wait.
func TooMany() error {
	return &cache.Error{Reason: cache.Busy, Text: "too many queued fetches", RetryAfter: QueueWait}
}
