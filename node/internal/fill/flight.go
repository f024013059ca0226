package fill

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/telemetry/spans"
	"github.com/ringmod/ringmod/node/internal/fault"
	"github.com/ringmod/ringmod/node/internal/jobs"
	"github.com/ringmod/ringmod/node/internal/local"
	"github.com/ringmod/ringmod/node/internal/route"
	"github.com/ringmod/ringmod/node/store"
)

// holdBack is how much of a zip waits for its verification: enough that no
// client can finish a file that is later found wrong, as the central directory
// is at a zip's end.
const withheldBytes = 64 << 10

// flights are the fills that run: per object at most one that asks upstream
// itself and one that goes by way of other nodes.
type flights struct {
	queued      atomic.Int32     // that no client waits for, and that have not begun
	queuedGauge prometheus.Gauge // tells queued
	mu          sync.Mutex
	running     map[flightKey]*flight
	// outdated fills still run but take no new followers. A purge must end them too.
	outdated []*flight
}

type flightKey struct {
	name   string
	direct bool
}

// join returns the running fill that req may wait for, or nil.
func (fs *flights) join(req cache.Request) *flight {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return fs.findFor(req)
}

// findFor is join with fs.mu held. A request from another node joins only a direct fill. Otherwise,
// two nodes that each consider the other to be the coordinator would deadlock.
func (fs *flights) findFor(req cache.Request) *flight {
	f := fs.find(req.Target.String(), req.Mode == cache.Coordinate)
	if f != nil && route.MayForward(req) {
		f.forwards = true
	}
	return f
}

func (fs *flights) find(name string, directOnly bool) *flight {
	f := fs.running[flightKey{name, true}]
	if f == nil && !directOnly {
		f = fs.running[flightKey{name, false}]
	}
	return f
}

// outdate lets a new fill of name run beside those that began before a time and have no source yet.
func (fs *flights) outdate(name string, before time.Time) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for _, direct := range []bool{true, false} {
		key := flightKey{name, direct}
		if f := fs.running[key]; f != nil && f.began.Before(before) && f.snapshot().source == 0 {
			delete(fs.running, key)
			fs.outdated = append(fs.outdated, f)
		}
	}
}

// start returns a running fill of name as join does, or a new one that tries first,
// which the caller must run in its context, and end with remove.
func (fs *flights) start(ctx context.Context, req cache.Request, first route.Coordinator) (f *flight, started bool, err error) {
	name := req.Target.String()
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if f := fs.findFor(req); f != nil {
		return f, false, nil
	}
	if len(fs.running) >= jobs.MaxQueued || req.Ahead && fs.queued.Load() >= maxQueuedPrefetches {
		return nil, false, jobs.TooMany()
	}
	f = newFlight(name)
	f.direct, f.first, f.span, f.forwards = first.Self, first, spans.Of(ctx), route.MayForward(req)
	f.ctx, f.cancel = context.WithCancel(context.WithoutCancel(ctx))
	if req.Ahead {
		fs.markPrefetch(f)
	}
	fs.running[f.flightKey] = f
	return f, true, nil
}

// promote makes f the fill that asks upstream and returns nil, unless another one already does.
func (fs *flights) promote(f *flight) (other *flight) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if f.direct {
		return nil
	}
	if other := fs.running[flightKey{f.name, true}]; other != nil {
		other.forwards = true
		return other
	}
	if fs.running[f.flightKey] == f { // otherwise it is outdated or has ended
		delete(fs.running, f.flightKey)
		f.direct = true
		fs.running[f.flightKey] = f
	}
	return nil
}

// demote prepares f for asking another node, after which requests from nodes no longer join it.
// It reports false if only such requests have joined, because their senders fail over themselves.
func (fs *flights) demote(f *flight) bool {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if !f.direct {
		return true
	}
	listed := fs.running[f.flightKey] == f
	if listed {
		delete(fs.running, f.flightKey)
	}
	f.direct = false
	if listed && f.forwards && fs.running[f.flightKey] == nil {
		fs.running[f.flightKey] = f
	} else if listed {
		fs.outdated = append(fs.outdated, f)
	}
	return f.forwards
}

func (fs *flights) remove(f *flight) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if fs.running[f.flightKey] == f { // else another one runs since this was ended
		delete(fs.running, f.flightKey)
	}
	fs.outdated = slices.DeleteFunc(fs.outdated, func(other *flight) bool { return other == f })
	f.cancel()
}

// flight is one fill and what its followers may see of it. It goes from waiting
// to open (a zip of which a source sends bytes) to verified to done; err ends it
// from anywhere. It may begin anew, with another pending, when the source that goes on
// with it has other bytes.
type flight struct {
	flightKey // direct is guarded by the flights' lock

	forwards bool // a request that may be forwarded has joined; guarded by the flights' lock

	began  time.Time
	first  route.Coordinator // the coordinator to try first
	slot   *jobs.Slot        // only the fill's goroutine uses it
	span   trace.SpanContext // of the request that began it
	ctx    context.Context   //nolint:containedctx // of the fill; ends when its object is purged
	cancel context.CancelFunc

	prefetchState // how it began, when no client waited for it

	mu sync.Mutex
	state

	followers int         // that wait or read
	entry     store.Entry // of a zip that is complete
	file      store.File  // its bytes, for followers that wait for all of it; nil before, and when none are left
}

func newFlight(name string) *flight {
	return &flight{flightKey: flightKey{name: name}, began: time.Now(), state: state{size: -1, changed: make(chan struct{})}}
}

// state is what followers see at one moment.
type state struct {
	source         cache.Source  // of the bytes, once there are any
	size           int64         // of the object, -1 while unknown
	written        int64         // bytes in pending; written <= size where size is known
	generation     int           // how often the bytes began anew
	pending        store.Pending // a zip being written; nil before it is open
	data           []byte        // a small object, whole and verified
	verified       bool          // every byte of pending may be read
	proof          store.Proof   // once it is verified or done
	single         bool          // it was to be at a second node, and is not
	next           *flight       // has the same first bytes and brings the rest; nil for most
	nextGeneration int           // of next, when the bytes were compared
	done           bool          // the fill is over: stored, kept or err
	err            error
	changed        chan struct{} // closed when the state is no longer this one
}

// readable returns how many bytes of pending may be read.
func (s *state) readable() int64 {
	if s.verified {
		return s.written
	}
	return max(0, s.written-withheldBytes)
}

func (f *flight) snapshot() state {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state
}

// change applies a change and wakes the followers.
func (f *flight) update(apply func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	apply()
	f.closeFileIfUnused()
	close(f.changed)
	f.changed = make(chan struct{})
}

// finish ends the flight: with a small object, with what pending has, or with
// err. What comes after the end changes nothing.
func (f *flight) finish(o local.Small, err error) {
	f.update(func() {
		if f.done {
			return
		}
		f.data, f.err, f.done = o.Data, err, true
		if o.Data != nil {
			f.proof = o.Proof
		}
	})
}

// enter counts a follower that waits or reads, until leave.
func (f *flight) enter() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.followers++
}

func (f *flight) leave() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.followers--; f.followers == 0 && f.isQueued() {
		f.cancel()
	}
	f.closeFileIfUnused()
}

// tidy gives back what was kept. The caller holds mu.
func (f *flight) closeFileIfUnused() {
	if f.done && f.followers == 0 && f.file != nil {
		_ = f.file.Close()
		f.file = nil
	}
}

// Drop ends the fills of names that have just been purged.
func (f *Fills) Drop(purged func(name string) bool) {
	f.memory.unstored.dropFunc(purged)
	f.Files.Writes.Drop(purged)
	f.flights.mu.Lock()
	defer f.flights.mu.Unlock()
	for _, fl := range slices.AppendSeq(slices.Clone(f.flights.outdated), maps.Values(f.flights.running)) {
		if err := f.Purged(fl.name); err != nil && purged(fl.name) {
			fl.finish(local.Small{}, err)
			fl.cancel()
		}
	}
}

// Abandon ends all fills that run, as the disk cannot be read.
func (f *Fills) Abandon() {
	f.flights.mu.Lock()
	defer f.flights.mu.Unlock()
	for key, fl := range f.flights.running {
		fl.finish(local.Small{}, fault.Unreadable(store.ErrDead))
		fl.cancel()
		delete(f.flights.running, key) // what is asked for once the disk is well begins anew
	}
}

// Running returns how many fills run or wait for their turn.
func (f *Fills) Running() int {
	f.flights.mu.Lock()
	defer f.flights.mu.Unlock()
	return len(f.flights.running)
}

// Followers returns how many wait for the fill of name or read from it; false: there is none.
func (f *Fills) Followers(name string) (int, bool) {
	f.flights.mu.Lock()
	running := f.flights.find(name, false)
	f.flights.mu.Unlock()
	if running == nil {
		return 0, false
	}
	running.mu.Lock()
	defer running.mu.Unlock()
	return running.followers, true
}
