package local

import (
	"context"
	"sync/atomic"

	"github.com/ringmod/ringmod/node/store"
)

// DiskWait tells whether a call waits for the disk. Heartbeats stop while a call is blocked on
// a disk that hangs, so that callers fail over; they go on while the disk brings something, as
// when a large file is checked.
type DiskWait struct {
	waits      atomic.Int32
	progressed atomic.Bool // something since the last look
}

type diskWaitKey struct{}

// With returns the context of the call that w is of.
func (w *DiskWait) With(ctx context.Context) context.Context {
	ctx = store.WithProgress(ctx, func() { w.progressed.Store(true) })
	return context.WithValue(ctx, diskWaitKey{}, w)
}

// AtDisk notes that the call which ctx is of, if any, waits for the disk until done.
func BeginDiskWait(ctx context.Context) (done func()) {
	w, ok := ctx.Value(diskWaitKey{}).(*DiskWait)
	if !ok {
		return func() {}
	}
	w.waits.Add(1)
	return func() { w.waits.Add(-1) }
}

// IsStuck reports whether the call waits for the disk, which has brought nothing since the
// last look.
func (w *DiskWait) IsStuck() bool { return w.waits.Load() > 0 && !w.progressed.Swap(false) }
