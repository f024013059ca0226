package fill

import (
	"context"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/local"
	"github.com/ringmod/ringmod/node/route"
)

// unstoredZips holds zips that the disk rejected, until they expire or their memory is needed.
type unstoredZips struct {
	mu   sync.Mutex
	zips map[string]*flight
}

// add keeps f's zip in memory. After local.KeepUnstored, it calls onExpiry and releases the zip.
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

// retryStore tries again to store a zip that is still in memory, in case the disk was only slow.
func (f *Fills) retryStore(ctx context.Context, t target.Target, fl *flight) {
	defer work.Recover(ctx, f.Log, "storing "+t.Describe(), nil, "key", t.String())
	if f.memory.unstored.get(t.String()) != fl || f.ReadOnly() {
		return
	}
	if obj, err := f.openCompleted(ctx, fl, t); err == nil {
		defer obj.Body.Close()
		_ = f.Take(ctx, t, obj, false) // best effort; write errors are logged by Take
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

// dropAll releases all zips. Their memory is freed once no request is reading them.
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

// OpenUnstored returns an object that could not be written to disk and is still in memory, or nil.
// It serves only other nodes and requests that would otherwise fetch the object again. Other
// requests get nil, so that they fail over to a node that can store the object. An import tries the disk again.
func (f *Fills) OpenUnstored(ctx context.Context, req cacheapi.Request) *cacheapi.Object {
	if req.Import != nil || (req.Hops == 0 && !route.MayFill(req.Mode)) {
		return nil
	}
	if o, ok := f.Files.Writes.Refused(req.Target.String()); ok {
		return f.Files.Object(req.Target, o, cacheapi.Disk)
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
	obj.Source = cacheapi.Disk
	return obj
}
