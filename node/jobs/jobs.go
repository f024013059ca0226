// Package jobs runs a node's fills and document fetches, and caches their failures.
//
// A job outlives the request that started it, unless it is queued (see package queuing), and is canceled
// when the node stops. Jobs are limited in number and duration, and their panics are recovered.
//
// The limit on a node's queued fetches and the lifetime of a cached "not found" are set here. Package hostlimit
// has the limits for each upstream host.
package jobs

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/gate"
	"github.com/ringmod/ringmod/internal/work/queuing"
	"github.com/ringmod/ringmod/node/fault"
)

// MaxQueued is the maximum number of unfinished jobs.
const MaxQueued = 8192

// ErrTooMany is the error for a request that exceeds a queue limit such as MaxQueued.
var ErrTooMany error = &cacheapi.Error{Reason: cacheapi.Busy, Text: "too many queued fetches", RetryAfter: 30 * time.Second}

// Jobs runs the fills and document fetches of one node.
type Jobs struct {
	Metrics *Metrics
	Orders  *refresh.Orders // refresh orders, which invalidate cached responses
	log     *slog.Logger

	pools    [numPools]*gate.Gate
	backlog  gate.Backlog
	failures failureCache

	stop          context.CancelCauseFunc
	stopping      context.Context //nolint:containedctx // Run cancels it to stop all jobs
	beginShutdown context.CancelFunc
	accepting     context.Context //nolint:containedctx // canceled when shutdown begins

	running sync.WaitGroup
	mu      sync.Mutex
	closed  bool // set by Run; no new jobs may start
}

// New returns a Jobs that has limit slots in each Pool.
func New(limit int, orders *refresh.Orders, metrics *Metrics, log *slog.Logger) *Jobs {
	ctx, stop := context.WithCancelCause(context.Background())
	accepting, beginShutdown := context.WithCancel(ctx)
	j := &Jobs{
		Metrics: metrics, Orders: orders, log: log, failures: newFailureCache(),
		backlog: gate.Backlog{Limit: MaxQueued, Refusal: ErrTooMany},
		stop:    stop, stopping: ctx, beginShutdown: beginShutdown, accepting: accepting,
	}
	for i := range j.pools {
		j.pools[i] = gate.Fixed(gate.Limits{Slots: limit})
	}
	return j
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
// The job does not count as queued when the subtask is.
func (j *Jobs) GoSubtask(ctx context.Context, t target.Target, subtask func(context.Context) error) {
	ctx, _ = queuing.Fork(ctx)
	j.running.Go(func() {
		defer work.Recover(ctx, j.log, "fetching "+t.Describe(), nil, "key", t.String())
		_ = subtask(ctx)
	})
}

// Do runs the callback with a context that ends after timeout, not counting the time in queues, or when the node
// stops. ctx must come from queuing.Share. Failures are logged and recorded, but those of a prefetch only if they
// are a 404 or 410. The error is queuing.ErrDropped if the job was dropped.
func (j *Jobs) Do(ctx context.Context, t target.Target, o cacheapi.Options, timeout time.Duration, do func(context.Context) error) error {
	op := queuing.From(ctx)
	defer j.backlog.Add(op)()
	ctx, cancel := queuing.WithTimeout(ctx, timeout)
	defer cancel()
	// At shutdown, a queued job fails over immediately, instead of starting a download that it cannot finish.
	defer context.AfterFunc(j.accepting, func() { op.CancelWhenQueued(fault.ErrStopping) })() //nolint:contextcheck // shutdown cancels the job in addition to ctx
	defer context.AfterFunc(j.stopping, cancel)()                                             //nolint:contextcheck // likewise
	start := time.Now()
	err := func() (err error) {
		defer work.Recover(ctx, j.log, "fetching "+t.Describe(), &err, "key", t.String())
		if err := ctx.Err(); err != nil {
			return err
		}
		return do(ctx)
	}()
	switch cause := context.Cause(ctx); { // these say nothing about the source
	case err == nil:
	case errors.Is(cause, queuing.ErrDropped), errors.Is(cause, ErrTooMany):
		return cause
	case errors.Is(cause, fault.ErrStopping):
		return fault.Stopping()
	}
	if o.IsPrefetch() && err != nil && !cacheapi.ReasonOf(err).Missing() {
		return err // a failed prefetch affects no client
	}
	if o.May(purpose.ShareResult) {
		j.RecordFailure(t, err, start)
	}
	_, isCacheErr := errors.AsType[*cacheapi.Error](err)
	switch {
	case err != nil && j.stopping.Err() != nil:
		err = fault.Stopping()
	case err != nil && !isCacheErr && ctx.Err() != nil:
		err = &cacheapi.Error{Reason: cacheapi.Slow, Text: "the fetch timed out", Err: err}
	}
	took := time.Since(start)
	j.Metrics.observeFill(t.Kind, err, took)
	j.logResult(ctx, t, o, err, took)
	return err
}

// DoOptional is like Do for work that no request depends on. It neither records nor counts the result.
func (j *Jobs) DoOptional(ctx context.Context, t target.Target, timeout time.Duration, do func(context.Context) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	defer context.AfterFunc(j.accepting, cancel)() //nolint:contextcheck // shutdown cancels the job in addition to ctx
	defer work.Recover(ctx, j.log, "fetching "+t.Describe(), &err, "key", t.String())
	if err = do(ctx); err != nil {
		j.log.DebugContext(ctx, "optional fetch failed", "key", t.String(), "err", err)
	}
	return err
}

// logResult logs one line per job. It uses the debug level for missing objects, which are normal,
// and for upstream backoff and import errors, which are reported elsewhere. A refusal is usually a
// client's mistake; otherwise the prober warns about its source.
func (j *Jobs) logResult(ctx context.Context, t target.Target, o cacheapi.Options, err error, took time.Duration) {
	if err == nil {
		j.log.DebugContext(ctx, "filled", "key", t.String(), "duration_ms", float64(took.Microseconds())/1000)
		return
	}
	level := slog.LevelWarn
	reason := cacheapi.ReasonOf(err)
	sourceMismatch := reason == cacheapi.Mismatch && o.Import == nil
	isQuiet := !o.May(purpose.LogWarning) && !sourceMismatch
	switch {
	case reason.Absent(), errors.Is(err, hostlimit.ErrLeftAlone), isQuiet:
		level = slog.LevelDebug
	case reason == cacheapi.Denied, cacheapi.Details(err).Mistyped:
		level = slog.LevelInfo
	case reason == cacheapi.Mismatch || reason == cacheapi.Internal:
		level = slog.LevelError
	}
	j.log.Log(ctx, level, "fill failed", "key", t.String(), "reason", reason.String(), "err", err)
}
