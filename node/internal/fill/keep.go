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
type kept struct {
	mu   sync.Mutex
	zips map[string]*flight
}

// keep has a zip in memory stay for a while, so that the node that fills in place of this one
// finds it. At the end it calls last.
func (k *kept) keep(name string, f *flight, last func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.zips[name] != nil {
		return
	}
	f.enter()
	k.zips[name] = f
	time.AfterFunc(local.KeepUnstored, func() {
		last()
		k.drop(name, f)
	})
}

// storeLate stores what is in memory if the disk was only slow.
func (f *Fills) storeLate(ctx context.Context, t target.Target, fl *flight) {
	defer work.Recover(ctx, f.Log, "storing "+t.Describe(), nil, "key", t.String())
	if f.memory.kept.get(t.String()) != fl || f.Full() {
		return
	}
	if obj, err := f.filled(ctx, fl, t); err == nil {
		defer obj.Body.Close()
		_ = f.Take(ctx, t, obj, false) // which logs why not
	}
}

func (k *kept) drop(name string, f *flight) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.zips[name] == f {
		delete(k.zips, name)
		f.leave()
	}
}

// dropAll makes room.
func (k *kept) dropAll() { k.dropFunc(func(string) bool { return true }) }

func (k *kept) dropFunc(match func(name string) bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for name, f := range k.zips {
		if match(name) {
			f.leave()
			delete(k.zips, name)
		}
	}
}

func (k *kept) get(name string) *flight {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.zips[name]
}

// Kept returns what the disk has not taken and is still in memory, else nil. It is for other nodes
// and for who would fetch it anew: one that only reads is to have it stored by a node that can.
func (f *Fills) Kept(ctx context.Context, req cache.Request) *cache.Object {
	if req.Hops == 0 && !route.MayFill(req.Mode) {
		return nil
	}
	if o, ok := f.Files.Writes.Refused(req.Target.String()); ok {
		return f.Files.Object(req.Target, o, cache.Disk)
	}
	fl := f.memory.kept.get(req.Target.String())
	if fl == nil || !fl.now().done {
		return nil
	}
	fl.enter()
	defer fl.leave()
	obj, err := f.filled(ctx, fl, req.Target)
	if err != nil {
		return nil
	}
	obj.Source = cache.Disk
	return obj
}
