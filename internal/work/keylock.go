package work

import (
	"context"
	"sync"
	"time"
)

// KeyLock is a set of locks, one per key. A key uses memory only while it is locked. The zero value
// is ready for use.
type KeyLock struct {
	mu   sync.Mutex
	held map[string]chan struct{} // closed when the key is released
}

// Lock waits until it acquires key or ctx is done. On success, the caller must call release.
func (l *KeyLock) Lock(ctx context.Context, key string) (release func(), err error) {
	return l.LockWhile(ctx, key, 0, nil)
}

// LockUninterrupted is like Lock for a step that must not be canceled.
func (l *KeyLock) LockUninterrupted(key string) (release func()) {
	for released := l.try(key); released != nil; released = l.try(key) {
		<-released
	}
	return func() { l.release(key) }
}

// LockWhile is like Lock, but calls check() after each interval of waiting, and gives up if that
// returns an error. If interval is 0, check() is never called.
func (l *KeyLock) LockWhile(ctx context.Context, key string, interval time.Duration, check func() error) (release func(), err error) {
	for {
		busy := l.try(key)
		if busy == nil {
			return func() { l.release(key) }, nil
		}
		var tick <-chan time.Time
		if interval > 0 {
			tick = time.After(interval)
		}
		select {
		case <-busy:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-tick:
			if err := check(); err != nil {
				return nil, err
			}
		}
	}
}

// try acquires key and returns nil. If key is already locked, it returns a channel that is closed
// on release.
func (l *KeyLock) try(key string) <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if busy, ok := l.held[key]; ok {
		return busy
	}
	if l.held == nil {
		l.held = make(map[string]chan struct{})
	}
	l.held[key] = make(chan struct{})
	return nil
}

func (l *KeyLock) release(key string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.held[key])
	delete(l.held, key)
}
