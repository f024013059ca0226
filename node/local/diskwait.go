package local

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/store"
)

// DiskWait tracks whether an RPC is blocked on the disk. Heartbeats continue during a long read
// that makes progress, but stop while the disk hangs, so that the caller fails over.
type DiskWait struct {
	waits      atomic.Int32
	began      atomic.Int64 // when waits last became positive, in Unix nanoseconds
	progressed atomic.Bool  // the disk has returned data since IsStuck last checked
}

// minStuck keeps a read that merely coincides with a heartbeat from suppressing it.
const minStuck = 100 * time.Millisecond

type diskWaitKey struct{}

// With returns a context whose disk operations are tracked by w.
func (w *DiskWait) With(ctx context.Context) context.Context {
	ctx = store.WithProgress(ctx, func() { w.progressed.Store(true) })
	return context.WithValue(ctx, diskWaitKey{}, w)
}

// BeginDiskWait marks the DiskWait of ctx, if any, as waiting for the disk until done is called.
func BeginDiskWait(ctx context.Context) (done func()) {
	w, ok := ctx.Value(diskWaitKey{}).(*DiskWait)
	if !ok {
		return func() {}
	}
	if w.waits.Load() == 0 {
		w.began.Store(time.Now().UnixNano())
	}
	w.waits.Add(1)
	return func() { w.waits.Add(-1) }
}

// IsStuck reports whether the RPC is waiting for a disk that made no progress since the last call.
func (w *DiskWait) IsStuck() bool {
	isWaiting := w.waits.Load() > 0 && time.Since(time.Unix(0, w.began.Load())).Abs() >= minStuck
	return isWaiting && !w.progressed.Swap(false)
}
