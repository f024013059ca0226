package gateway

import (
	"context"
	"strings"
	"sync"

	"go.opentelemetry.io/otel/trace"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/telemetry/spans"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

// flights coalesces concurrent requests for one target into one request to the Cache. That request
// runs on the first caller's goroutine, and is canceled only when the last caller leaves. The zero
// value is ready to use.
type flights struct {
	mu      sync.Mutex
	running map[flightKey]*flight
}

type flightKey struct {
	name       string
	mode       cacheapi.Mode
	scope      cacheapi.Scope
	refreshSeq uint64 // a request does not join a flight that started before the latest refresh
}

type flight struct {
	op     *queuing.Op
	cancel context.CancelFunc
	done   chan struct{} // nil until a second caller joins; set with flights.mu held

	// These fields are valid once the request has ended.
	entry  *entry
	origin origin
	err    error

	waiting int               // number of callers; guarded by flights.mu
	span    trace.SpanContext // trace span of the request that started the flight
}

// watchedContext calls watch before the first use of its Done channel.
type watchedContext struct {
	context.Context //nolint:containedctx // the type is itself a context

	once  sync.Once
	watch func()
}

// Done implements context.Context.
func (c *watchedContext) Done() <-chan struct{} {
	c.once.Do(c.watch)
	return c.Context.Done()
}

type loadFunc func(context.Context, cacheapi.Request) (*entry, origin, error)

// do calls load and shares its result with concurrent requests for the same object. A request that
// allows a fill never joins a cached-only flight. origin.fetchedBytes is reported only to the
// request that starts the flight, even if that request is canceled.
func (fs *flights) do(ctx context.Context, req cacheapi.Request, load loadFunc) (*entry, origin, error) {
	key, f, flightCtx := fs.join(ctx, req)
	defer f.op.Join(ctx)()
	if flightCtx != nil {
		// Watching ctx is costly, and a cache hit never waits for cancellation.
		stop := func() bool { return true }
		watched := &watchedContext{Context: flightCtx, watch: func() { stop = context.AfterFunc(ctx, func() { fs.leave(key, f) }) }}
		f.entry, f.origin, f.err = load(watched, req) //nolint:contextcheck // it derives from ctx through flightCtx
		watched.once.Do(func() {})
		stop()
		fs.end(key, f)
		if ctx.Err() != nil {
			return nil, f.origin, ctx.Err()
		}
		return f.entry, f.origin, f.err
	}
	spans.Link(ctx, f.span)
	if !work.Await(ctx, f.done) {
		fs.leave(key, f)
		return nil, origin{}, ctx.Err()
	}
	switch {
	case f.err != nil && req.Mode == cacheapi.AllowFill && allowsStale(f.err):
		return fs.retryCached(ctx, req, f, load)
	case f.origin.outcome == miss:
		return f.entry, origins[cacheapi.Inflight], f.err
	default:
		return f.entry, f.origin, f.err
	}
}

// retryCached checks the cache again for a request that joined the failed flight f. A copy may have
// been stored between the start of f and the arrival of the request.
func (fs *flights) retryCached(ctx context.Context, req cacheapi.Request, f *flight, load loadFunc) (*entry, origin, error) {
	req.Mode = cacheapi.OnlyIfCached
	if e, o, err := fs.do(ctx, req, load); err == nil {
		return e, o, nil
	}
	return nil, f.origin, f.err
}

// join returns the flight for req. If flightCtx is non-nil, the caller must run the flight with it.
func (fs *flights) join(ctx context.Context, req cacheapi.Request) (key flightKey, f *flight, flightCtx context.Context) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	key = flightKey{req.Target.String(), cacheapi.AllowFill, req.Scope, req.Refresh}
	f, joined := fs.running[key]
	if !joined && req.Mode != cacheapi.AllowFill {
		key.mode = req.Mode
		f, joined = fs.running[key]
	}
	if !joined {
		f = &flight{span: spans.Of(ctx)}
		flightCtx, f.op = queuing.Fork(context.WithoutCancel(ctx))
		flightCtx, f.cancel = context.WithCancel(flightCtx)
		if fs.running == nil {
			fs.running = make(map[flightKey]*flight)
		}
		fs.running[key] = f
	} else if f.done == nil {
		f.done = make(chan struct{})
	}
	f.waiting++
	return key, f, flightCtx
}

// leave removes a caller from f. If none remain, it cancels f and stops requests from joining it.
func (fs *flights) leave(key flightKey, f *flight) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	f.waiting--
	if f.waiting == 0 {
		f.cancel()
		fs.remove(key, f)
	}
}

// end releases the callers of f, whose request has ended.
func (fs *flights) end(key flightKey, f *flight) {
	f.cancel()
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.remove(key, f)
	if f.done != nil {
		close(f.done)
	}
}

// remove prevents further requests from joining f. fs.mu must be held.
func (fs *flights) remove(key flightKey, f *flight) {
	if fs.running[key] == f {
		delete(fs.running, key)
	}
}

// hasPathLookupBelow reports whether the same query as t is running for a longer path.
func (fs *flights) hasPathLookupBelow(t target.Target) bool {
	path, query, _ := strings.Cut(t.String(), "@")
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for key := range fs.running {
		if len(key.name) > len(t.String()) && strings.HasPrefix(key.name, path) && strings.HasSuffix(key.name, query) {
			return true
		}
	}
	return false
}
