// Package jobs runs a node's fills and document fetches, and caches their failures.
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
	"github.com/ringmod/ringmod/internal/cache/call"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/internal/fault"
	"github.com/ringmod/ringmod/node/internal/gate"
	"github.com/ringmod/ringmod/node/polite"
)

// Queue limits.
const (
	MaxQueued = 8192             // maximum number of unfinished fills; document fetches have a separate limit of the same size
	QueueWait = 30 * time.Second // how long a client's job may wait for a slot, or for memory to buffer a zip
)

// Jobs runs the fills and document fetches of one node.
type Jobs struct {
	Metrics *Metrics
	Orders  *refresh.Orders // refresh orders, which invalidate cached responses
	log     *slog.Logger

	direct, forwards gate.Gate
	failures         failureCache

	stop          context.CancelCauseFunc
	stopping      context.Context //nolint:containedctx // Run cancels it to stop all jobs
	beginShutdown context.CancelFunc
	accepting     context.Context //nolint:containedctx // canceled when shutdown begins

	running sync.WaitGroup
	mu      sync.Mutex
	closed  bool // set by Run; no new jobs may start
}

// New returns a Jobs that runs up to limit upstream fetches plus up to limit forwarded jobs.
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

// Run blocks until ctx is done. It then gives running jobs the grace period to finish, cancels the
// rest, and returns when all have ended.
func (j *Jobs) Run(ctx context.Context, grace time.Duration) {
	<-ctx.Done()
	j.mu.Lock()
	j.closed = true // starting a job during j.running.Wait could panic
	j.mu.Unlock()
	j.beginShutdown()
	defer time.AfterFunc(grace, func() {
		if grace > 0 { // without a grace period, cancellation is expected
			j.log.WarnContext(ctx, "canceling fills that exceeded the shutdown grace period", "grace_ms", grace.Milliseconds())
		}
		j.stop(fault.ErrStopping)
	}).Stop()
	j.running.Wait()
	j.stop(fault.ErrStopping)
}

// Go runs job in a new goroutine. It fails if shutdown has begun.
func (j *Jobs) Go(job func()) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.closed {
		return fault.Stopping()
	}
	j.running.Go(job)
	return nil
}

// GoSubtask runs subtask in a new goroutine, ignoring its error. Only a running job may call it.
func (j *Jobs) GoSubtask(ctx context.Context, t target.Target, subtask func() error) {
	j.running.Go(func() {
		defer work.Recover(ctx, j.log, "fetching "+t.Describe(), nil, "key", t.String())
		_ = subtask()
	})
}

// Do waits for a slot and runs the callback with a context that ends after timeout or when the node
// stops. direct is true if the job fetches from upstream rather than from another node. Failures
// are logged and recorded, but those of a prefetch only if they are a 404 or 410.
func (j *Jobs) Do(ctx context.Context, t target.Target, o call.Options, direct bool, timeout time.Duration, do func(context.Context, *Slot) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	defer context.AfterFunc(j.stopping, cancel)() //nolint:contextcheck // shutdown cancels the job in addition to ctx
	start := time.Now()
	err := func() (err error) {
		defer work.Recover(ctx, j.log, "fetching "+t.Describe(), &err, "key", t.String())
		slot := &Slot{jobs: j, kind: t.Kind, options: o}
		if err := slot.Switch(ctx, direct); err != nil {
			return err
		}
		defer slot.release()
		return do(ctx, slot)
	}()
	if o.IsPrefetch() && err != nil && !cache.ReasonOf(err).Missing() {
		return err // a failed prefetch affects no client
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
	j.logResult(ctx, t, o, err, took)
	return err
}

// logResult logs one line per job. It uses the debug level for missing objects, which are normal,
// and for upstream backoff and import errors, which are reported elsewhere.
func (j *Jobs) logResult(ctx context.Context, t target.Target, o call.Options, err error, took time.Duration) {
	if err == nil {
		j.log.DebugContext(ctx, "filled", "key", t.String(), "duration_ms", float64(took.Microseconds())/1000)
		return
	}
	level := slog.LevelWarn
	reason := cache.ReasonOf(err)
	switch {
	case reason.Absent(), errors.Is(err, polite.ErrLeftAlone), o.Import != nil:
		level = slog.LevelDebug
	case reason == cache.Mismatch || reason == cache.Internal:
		level = slog.LevelError
	}
	j.log.Log(ctx, level, "fill failed", "key", t.String(), "reason", reason.String(), "err", err)
}

// Slot is a running job's share of the concurrency limit.
type Slot struct {
	jobs    *Jobs
	kind    target.Kind
	options call.Options
	direct  bool
	leave   func() // nil if the slot is not held
}

// Switch moves s to the upstream pool (if direct) or the forwarding pool, waiting for a free slot.
func (s *Slot) Switch(ctx context.Context, direct bool) (err error) {
	if s.leave == nil || s.direct != direct {
		s.release()
		s.direct = direct
		s.leave, err = s.jobs.acquireSlot(ctx, s.kind, s.options, direct)
	}
	return err
}

func (s *Slot) release() {
	if s.leave != nil {
		s.leave()
		s.leave = nil
	}
}

// acquireSlot waits up to QueueWait for a slot. A prefetch waits without limit until a client needs
// it or shutdown begins. Upstream fetches have their own pool; otherwise nodes could deadlock with
// all their slots taken by fills that wait for each other.
func (j *Jobs) acquireSlot(ctx context.Context, kind target.Kind, o call.Options, direct bool) (leave func(), err error) {
	slots := &j.forwards
	if direct {
		slots = &j.direct
	}
	ctx, cancel := o.WithClientTimeout(ctx, QueueWait)
	defer cancel()
	defer context.AfterFunc(j.accepting, func() { //nolint:contextcheck // shutdown cancels the wait in addition to ctx
		if o.IsPrefetch() {
			cancel()
		}
	})()
	leave, err = slots.Enter(ctx, kind == target.Zip, o)
	if err != nil {
		err = &cache.Error{Reason: cache.Busy, Text: "too many concurrent fetches", RetryAfter: QueueWait, Err: err}
	}
	return leave, err
}

// TooMany returns the error for a request that exceeds a queue limit such as MaxQueued.
func TooMany() error {
	return &cache.Error{Reason: cache.Busy, Text: "too many queued fetches", RetryAfter: QueueWait}
}
