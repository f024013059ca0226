package gate

import (
	"context"
	"time"

	"github.com/ringmod/ringmod/internal/work"
)

type demandKey struct{}

// Ahead returns a context for work that no client waits for before wanted ends.
func WithPrefetch(ctx, demand context.Context) context.Context {
	return context.WithValue(ctx, demandKey{}, demand)
}

// wanted returns the context that ends when a client waits for the work of ctx; nil: one does.
func demandOf(ctx context.Context) context.Context {
	w, _ := ctx.Value(demandKey{}).(context.Context)
	if w != nil && w.Err() != nil {
		return nil
	}
	return w
}

// IsAhead reports whether no client waits for the work of ctx so far.
func IsPrefetch(ctx context.Context) bool { return demandOf(ctx) != nil }

// Wanted returns a channel that is closed when a client begins to wait for the work of ctx; nil
// where one does already.
func ClientWaiting(ctx context.Context) <-chan struct{} {
	if w := demandOf(ctx); w != nil {
		return w.Done()
	}
	return nil
}

// UntilWanted returns a context that also ends when a client begins to wait for the work of ctx,
// if none does already.
func UntilClientWaits(ctx context.Context) (context.Context, context.CancelFunc) {
	return cancelAfterDemand(ctx, func(context.Context) {})
}

// WithPatience returns a context that ends when a client has waited for d.
func WithClientTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	if !IsPrefetch(ctx) {
		return context.WithTimeout(ctx, d)
	}
	return cancelAfterDemand(ctx, func(ctx context.Context) { _ = work.Sleep(ctx, d) })
}

// afterWanted returns a context that also ends when first has returned, which is called when a
// client begins to wait.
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
