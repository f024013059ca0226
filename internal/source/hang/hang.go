// Package hang ends a wait for a source once the caller finds that the source hangs.
package hang

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/ringmod/ringmod/internal/work"
)

// Suspicion is how long a request waits before it checks its source.
const Suspicion = 500 * time.Millisecond

// ErrHangs is the cause of a context that Until has canceled.
var ErrHangs = errors.New("the source does not respond")

// Until returns a context that is canceled with ErrHangs when hangs reports true. It calls hangs
// after Suspicion, and then repeatedly until stop is called.
func Until(ctx context.Context, log *slog.Logger, hangs func(context.Context) bool) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(Suspicion, func() {
		defer work.Recover(ctx, log, "checking a source", nil)
		for start := time.Now(); ctx.Err() == nil && !hangs(ctx); {
			_ = work.Sleep(ctx, max(Suspicion, time.Since(start)/8))
		}
		cancel(ErrHangs)
	})
	return ctx, func() {
		timer.Stop()
		cancel(nil)
	}
}

// Call calls f with the context that Until returns, and fails with ErrHangs if f fails because of it.
func Call[T any](ctx context.Context, log *slog.Logger, hangs func(context.Context) bool, f func(context.Context) (T, error)) (T, error) {
	ctx, stop := Until(ctx, log, hangs)
	defer stop()
	result, err := f(ctx)
	if err != nil && errors.Is(context.Cause(ctx), ErrHangs) {
		err = ErrHangs
	}
	return result, err
}

// Run is like Call, for a function without a result.
func Run(ctx context.Context, log *slog.Logger, hangs func(context.Context) bool, f func(context.Context) error) error {
	_, err := Call(ctx, log, hangs, func(ctx context.Context) (struct{}, error) { return struct{}{}, f(ctx) })
	return err
}
