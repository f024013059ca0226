package objects

import (
	"context"
	"errors"
	"iter"
	"math/rand/v2"
	"time"

	"github.com/ringmod/ringmod/internal/work"
)

const (
	// throttlePause is the minimum wait after throttling: some stores allow one write per second to each key.
	throttlePause = time.Second
	// maxRetries limits the retries of one operation after throttling and server errors.
	maxRetries = 3
)

var backoff = work.Backoff{Min: 15 * time.Millisecond, Max: 1500 * time.Millisecond}

// IsConflict reports whether a write's condition failed or the write raced with another request.
func IsConflict(err error) bool { return KindOf(err) == Mismatch || KindOf(err) == Conflict }

// Retrier paces the attempts of one operation. The zero value is ready for use.
type Retrier struct {
	pauses   int
	failures int
}

// After reports whether to retry after err, and if so waits first. Conflicts have no retry limit.
func (r *Retrier) After(ctx context.Context, err error) bool {
	if IsConflict(err) {
		return r.Pause(ctx)
	}
	r.failures++
	switch {
	case r.failures > maxRetries:
		return false
	case KindOf(err) == Throttled:
		return work.Sleep(ctx, throttlePause+rand.N(throttlePause/2)) == nil
	default:
		return KindOf(err) == Transient && r.Pause(ctx)
	}
}

// Pause waits for a delay that grows with each call, and reports whether ctx is still active.
func (r *Retrier) Pause(ctx context.Context) bool {
	r.pauses++
	return work.Sleep(ctx, backoff.Delay(r.pauses-1)) == nil
}

// ErrLoop means that a listing would never end.
var ErrLoop = errors.New("the store returned the same page of a listing twice: check any proxy in front of it")

// Pages implements [Service.List] with a function that fetches the page for a continuation token.
// Only an empty token ends the listing: a service may return empty pages before the last one.
func Pages(ctx context.Context, fetch func(token string) (page []Attrs, next string, err error)) iter.Seq2[Attrs, error] {
	return func(yield func(Attrs, error) bool) {
		for token, retry := "", new(Retrier); ; {
			page, next, err := fetch(token)
			if err == nil && next != "" && next == token {
				err = ErrLoop
			}
			if err != nil {
				if !IsConflict(err) && retry.After(ctx, err) {
					continue
				}
				yield(Attrs{}, err)
				return
			}
			for _, attrs := range page {
				if !yield(attrs, nil) {
					return
				}
			}
			if next == "" {
				return
			}
			token, retry = next, new(Retrier)
		}
	}
}
