package work

import (
	"context"
	"sync"
	"time"
)

// Signal wakes a single goroutine, typically a loop that receives from it.
type Signal chan struct{}

// NewSignal returns a Signal with no pending notification.
func NewSignal() Signal { return make(Signal, 1) }

// Notify wakes the receiver without blocking. Notifications not yet received merge into one.
func (s Signal) Notify() { TrySend(s, struct{}{}) }

// Broadcast wakes all waiters on each call to Notify. The zero value is ready for use.
type Broadcast struct {
	mu sync.Mutex
	ch chan struct{} // nil if there are no waiters
}

// Wait returns a channel that the next Notify closes. Call it before reading the watched state, so
// that no change is missed.
func (b *Broadcast) Wait() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ch == nil {
		b.ch = make(chan struct{})
	}
	return b.ch
}

// Notify wakes all current waiters.
func (b *Broadcast) Notify() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ch != nil {
		close(b.ch)
		b.ch = nil
	}
}

// Latch is a one-time event: once opened, it stays open.
type Latch struct {
	once sync.Once
	ch   chan struct{}
}

// NewLatch returns a Latch that is not yet open.
func NewLatch() *Latch { return &Latch{ch: make(chan struct{})} }

// Open opens the latch. Only the first call has an effect.
func (l *Latch) Open() { l.once.Do(func() { close(l.ch) }) }

// Opened returns a channel that is closed when the latch is open.
func (l *Latch) Opened() <-chan struct{} { return l.ch }

// IsOpen reports whether the latch is open.
func (l *Latch) IsOpen() bool { return IsClosed(l.ch) }

// Await receives from ch. It reports false if ctx ends first.
func Await[T any](ctx context.Context, ch <-chan T) bool {
	select {
	case <-ch:
		return true
	case <-ctx.Done():
		return false
	}
}

// AwaitFor is like Await, but also reports false after d.
func AwaitFor[T any](ctx context.Context, ch <-chan T, d time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	return Await(ctx, ch)
}

// Send reports false if ctx ends before ch accepts v.
func Send[T any](ctx context.Context, ch chan<- T, v T) bool {
	select {
	case ch <- v:
		return true
	case <-ctx.Done():
		return false
	}
}

// TrySend reports false if ch does not accept v immediately.
func TrySend[T any](ch chan<- T, v T) bool {
	select {
	case ch <- v:
		return true
	default:
		return false
	}
}

// IsClosed reports whether a channel that carries no values is closed.
func IsClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// Consume calls do for each item of queue until ctx ends.
func Consume[T any](ctx context.Context, queue <-chan T, do func(context.Context, T)) {
	for {
		select {
		case item := <-queue:
			do(ctx, item)
		case <-ctx.Done():
			return
		}
	}
}

// Wait fails if ctx ends while l is closed.
func (l *Latch) Wait(ctx context.Context) error {
	if l.IsOpen() || Await(ctx, l.ch) {
		return nil
	}
	return context.Cause(ctx)
}
