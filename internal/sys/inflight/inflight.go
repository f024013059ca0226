// Package inflight chooses the moment at which an HTTP server stops accepting connections.
//
// When a socket is handed over, new clients wait until the old process has finished its last request. That
// process therefore keeps serving while slow requests run, and stops once only quick ones remain.
//
// The package also detects polling by a load balancer, and sets how long a stopping gateway fails health
// checks while it still serves.
package inflight

import (
	"context"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/work"
)

const (
	quick        = time.Second // the duration of a request that new clients can wait for
	pollInterval = 10 * time.Millisecond
	flushTime    = 250 * time.Millisecond // for the end of a response, which is sent after its handler returns
)

// Handler counts running requests in groups, by when they began.
type Handler struct {
	next    http.Handler
	total   atomic.Int64
	current atomic.Pointer[atomic.Int64] // the group that new requests join
	overdue atomic.Pointer[atomic.Int64] // the group that has used up its time, if any
}

// New returns a Handler that passes requests to next.
func New(next http.Handler) *Handler {
	h := &Handler{next: next}
	h.current.Store(new(atomic.Int64))
	return h
}

// ServeHTTP implements http.Handler.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h.total.Add(1)
	defer h.total.Add(-1)
	group := h.current.Load()
	group.Add(1)
	defer group.Add(-1)
	h.next.ServeHTTP(w, r)
}

// Postpone returns a context that ends after ctx does: once no slow request runs, limit has passed, or abort ends.
func (h *Handler) Postpone(ctx, abort context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	later, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		defer cancel()
		waiting, end := context.WithTimeout(abort, limit)
		defer end()
		h.awaitQuickGroup(waiting)
	})
	return later, func() {
		stop()
		cancel()
	}
}

// awaitQuickGroup waits for the running requests, then for those that began meanwhile, and so on until a wait is short.
func (h *Handler) awaitQuickGroup(ctx context.Context) {
	for first := true; ; first = false {
		start, group := time.Now(), h.current.Swap(new(atomic.Int64))
		finished := poll(ctx, func() bool { return group.Load() == 0 })
		if !finished && first {
			h.overdue.Store(group)
		}
		if !finished || time.Since(start) < quick {
			return
		}
	}
}

// UntilOnlyOverdue returns a context that ends early if all remaining requests have outlasted the limit of Postpone.
func (h *Handler) UntilOnlyOverdue(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	if overdue := h.overdue.Load(); overdue != nil {
		go func() {
			defer cancel()
			poll(ctx, func() bool { return h.total.Load() == overdue.Load() })
			_ = work.Sleep(ctx, flushTime)
		}()
	}
	return ctx, cancel
}

func poll(ctx context.Context, holds func() bool) bool {
	for !holds() {
		if work.Sleep(ctx, pollInterval) != nil {
			return false
		}
	}
	return true
}
