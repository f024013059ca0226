// Package work provides helpers for background tasks: backoff, cancelable sleeps, bounded
// concurrency and panic recovery.
package work

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"runtime/debug"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ringmod/ringmod/internal/cacheapi"
)

// Sleep waits for d and returns nil, or returns context.Cause(ctx) if ctx is done first.
func Sleep(ctx context.Context, d time.Duration) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(d):
		return nil
	}
}

// ErrTimeout reports that an operation exceeded its time limit.
var ErrTimeout = errors.New("timed out waiting for a response")

// Within returns the result of do(), or ErrTimeout if the call takes longer than limit. After a
// timeout, the call keeps running and its result is passed to late().
func Within[T any](limit time.Duration, do func() (T, error), late func(T, error)) (T, error) {
	type result struct {
		value T
		err   error
	}
	done, abandoned := make(chan result), make(chan struct{})
	go func() {
		var r result
		r.value, r.err = do()
		select {
		case done <- r:
		case <-abandoned:
			late(r.value, r.err)
		}
	}()
	select {
	case r := <-done:
		return r.value, r.err
	case <-time.After(limit):
		close(abandoned)
		return *new(T), ErrTimeout
	}
}

// Each calls do(item) for each item of list; the parallel argument limits concurrent calls. It
// stops scheduling calls when ctx is done, and waits for all scheduled calls to return.
func Each[T any](ctx context.Context, parallel int, list []T, do func(T)) {
	var group errgroup.Group
	group.SetLimit(parallel)
	for _, item := range list {
		if ctx.Err() != nil {
			break
		}
		group.Go(func() error {
			do(item)
			return nil
		})
	}
	_ = group.Wait()
}

// Map is like Each, but returns the results in order. The first error cancels the other calls, and
// is returned with the results so far.
func Map[In, Out any](ctx context.Context, parallel int, list []In, do func(context.Context, In) (Out, error)) ([]Out, error) {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallel)
	results := make([]Out, len(list))
	for i, item := range list {
		group.Go(func() (err error) {
			if err = ctx.Err(); err == nil {
				results[i], err = do(ctx, item)
			}
			return err
		})
	}
	return results, group.Wait()
}

// Recover recovers from a panic and logs "panic while "+doing with the stack trace. If err is not
// nil, it also sets *err to an internal error. It must be deferred directly.
func Recover(ctx context.Context, log *slog.Logger, doing string, err *error, attrs ...any) {
	p := recover()
	if p == nil {
		return
	}
	attrs = append(attrs, "err", fmt.Sprint(p), "stack", string(debug.Stack()))
	log.ErrorContext(ctx, "panic while "+doing, attrs...) //nolint:sloglint // callers pass only a few constant strings
	if err != nil {
		*err = &cacheapi.Error{Reason: cacheapi.Internal, Text: "the cache failed while " + doing, Err: fmt.Errorf("panic: %v", p)}
	}
}

// Receive visits the messages of a stream until recv returns io.EOF.
func Receive[R any](recv func() (*R, error), visit func(*R) error) error {
	for {
		r, err := recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = visit(r)
		}
		if err != nil {
			return err
		}
	}
}
