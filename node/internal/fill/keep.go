package fill

import (
	"context"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/internal/local"
	"github.com/ringmod/ringmod/node/internal/route"
)

// kept are the zips that the disk has not taken, by name, until the memory is needed for others.
type unstoredZips struct {
	mu   sync.Mutex
	zips map[string]*flight
}

// keep has a zip in memory stay for a while, so that the node that fills in place of this one
// finds it. At the end it calls last.
func (u *unstoredZips) add(name string, f *flight, onExpiry func()) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.zips[name] != nil {
		return
	}
	f.enter()
	u.zips[name] = f
	time.AfterFunc(local.KeepUnstored, func() {
		onExpiry()
		u.drop(name, f)
	})
}

// storeLate stores what is in memory if the disk was only slow.
func (f *Fills) retryStore(ctx context.Context, t target.Target, fl *flight) {
	defer work.Recover(ctx, f.Log, "storing "+t.Describe(), nil, "key", t.String())
	if f.memory.unstored.get(t.String()) != fl || f.ReadOnly() {
		return
	}
	if obj, err := f.openCompleted(ctx, fl, t); err == nil {
		defer obj.Body.Close()
		_ = f.Take(ctx, t, obj, false) // which logs why not
	}
}

func (u *unstoredZips) drop(name string, f *flight) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.zips[name] == f {
		delete(u.zips, name)
		f.leave()
	}
}

// dropAll makes room.
func (u *unstoredZips) dropAll() { u.dropFunc(func(string) bool { return true }) }

func (u *unstoredZips) dropFunc(match func(name string) bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for name, f := range u.zips {
		if match(name) {
			f.leave()
			delete(u.zips, name)
		}
	}
}

func (u *unstoredZips) get(name string) *flight {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.zips[name]
}

// Kept returns what the disk has not taken and is still in memory, else nil. It is for other nodes
// and for who would fetch it anew: one that only reads is to have it stored by a node that can.
func (f *Fills) OpenUnstored(ctx context.Context, req cache.Request) *cache.Object {
	if req.Hops == 0 && !route.MayFill(req.Mode) {
		return nil
	}
	if o, ok := f.Files.Writes.Refused(req.Target.String()); ok {
		return f.Files.Object(req.Target, o, cache.Disk)
	}
	fl := f.memory.unstored.get(req.Target.String())
	if fl == nil || !fl.snapshot().done {
		return nil
	}
	fl.enter()
	defer fl.leave()
	obj, err := f.openCompleted(ctx, fl, req.Target)
	if err != nil {
		return nil
	}
	obj.Source = cache.Disk
	return obj
}
