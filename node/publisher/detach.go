package publisher

import (
	"context"
	"errors"
	"time"

	"github.com/ringmod/ringmod/internal/work"
)

var errTimeout = errors.New("the archive did not respond in time")

// runDetached runs the do callback on its own goroutine, because a hung archive may ignore the
// context. It stops waiting after limit or when ctx is done. Canceling ctx does not cancel the
// callback, so that a write that has started can complete.
func runDetached[T any](ctx context.Context, p *Publisher, limit time.Duration, do func(ctx context.Context) (T, error)) (T, error) {
	type result struct {
		value T
		err   error
	}
	detached, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
	timeout := time.After(limit)
	done := make(chan result, 1)
	go func() {
		defer cancel()
		var r result
		defer func() { done <- r }()
		defer work.Recover(detached, p.cfg.Logger, "publishing", &r.err)
		if r.value, r.err = do(detached); r.err != nil && detached.Err() != nil {
			r.err = errTimeout
		}
	}()
	select {
	case r := <-done:
		return r.value, r.err
	case <-ctx.Done():
		return *new(T), ctx.Err()
	case <-timeout:
		return *new(T), errTimeout
	}
}
