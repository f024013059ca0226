package local

import (
	"context"
	"sync/atomic"

	"github.com/ringmod/ringmod/node/store"
)

// DiskWait tracks whether an RPC is blocked on the disk. Heartbeats continue during a long read
// that makes progress, but stop while the disk hangs, so that the caller fails over.
type DiskWait struct {
	waits      atomic.Int32
	progressed atomic.Bool // the disk has returned data since IsStuck last checked
}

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
	w.waits.Add(1)
	return func() { w.waits.Add(-1) }
}

// IsStuck reports whether the RPC is waiting for a disk that made no progress since the last call.
func (w *DiskWait) IsStuck() bool { return w.waits.Load() > 0 && !w.progressed.Swap(false) }
