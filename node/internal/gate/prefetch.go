package gate

import (
	"context"
	"time"

	"github.com/ringmod/ringmod/internal/work"
)

type demandKey struct{}

// WithPrefetch returns a context that marks work as a prefetch, for which no client is waiting.
// When a client starts waiting, the caller cancels the demand context to restore normal priority.
func WithPrefetch(ctx, demand context.Context) context.Context {
	return context.WithValue(ctx, demandKey{}, demand)
}

// demandOf returns WithPrefetch's demand context, or nil if ctx is not currently a prefetch.
func demandOf(ctx context.Context) context.Context {
	w, _ := ctx.Value(demandKey{}).(context.Context)
	if w != nil && w.Err() != nil {
		return nil
	}
	return w
}

// IsPrefetch reports whether ctx belongs to a prefetch for which no client is waiting yet.
func IsPrefetch(ctx context.Context) bool { return demandOf(ctx) != nil }

// ClientWaiting returns a channel that is closed when a client starts waiting for the prefetch of
// ctx. It returns nil if ctx is not a prefetch or a client is already waiting.
func ClientWaiting(ctx context.Context) <-chan struct{} {
	if w := demandOf(ctx); w != nil {
		return w.Done()
	}
	return nil
}

// UntilClientWaits returns a child of ctx that is canceled when a client starts waiting for the
// prefetch. If ctx is not currently a prefetch, it is equivalent to context.WithCancel.
func UntilClientWaits(ctx context.Context) (context.Context, context.CancelFunc) {
	return cancelAfterDemand(ctx, func(context.Context) {})
}

// WithClientTimeout is like context.WithTimeout, but for a prefetch the timeout starts only when a
// client starts waiting.
func WithClientTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	if !IsPrefetch(ctx) {
		return context.WithTimeout(ctx, d)
	}
	return cancelAfterDemand(ctx, func(ctx context.Context) { _ = work.Sleep(ctx, d) })
}

// cancelAfterDemand returns a child of ctx. When a client starts waiting for the prefetch of ctx,
// delay is called, and then the child is canceled.
func cancelAfterDemand(ctx context.Context, delay func(context.Context)) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	w := demandOf(ctx)
	if w == nil {
		return ctx, cancel
	}
	stop := context.AfterFunc(w, func() {
		delay(ctx)
		cancel()
	})
	return ctx, func() {
		stop()
		cancel()
	}
}
