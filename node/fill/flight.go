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

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/telemetry/spans"
	"github.com/ringmod/ringmod/internal/work/queuing"
	"github.com/ringmod/ringmod/node/fault"
	"github.com/ringmod/ringmod/node/jobs"
	"github.com/ringmod/ringmod/node/local"
	"github.com/ringmod/ringmod/node/route"
)

// withheldBytes is the length of the tail of a zip that is withheld until the zip is verified. The
// central directory is at the end, so no client can use a zip that later fails verification.
const withheldBytes = 64 << 10

// flights tracks the running fills. Each object has at most two fills that requests can join: a
// direct one, which fetches from upstream, and one that is forwarded to other nodes.
type flights struct {
	queued      atomic.Int32     // prefetches that are queued
	queuedGauge prometheus.Gauge // exports the number of queued prefetches
	mu          sync.Mutex
	running     map[flightKey]*flight
	// outdated holds running fills that new requests cannot join. A purge must still end them.
	outdated []*flight
}

type flightKey struct {
	name   string
	direct bool
}

// join returns the running fill that req may wait for, or nil.
func (fs *flights) join(req cacheapi.Request) *flight {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return fs.findFor(req)
}

// findFor is like fs.join, but fs.mu must be held. A request from another node joins only a direct
// fill. Otherwise two nodes that each consider the other the coordinator would deadlock.
func (fs *flights) findFor(req cacheapi.Request) *flight {
	f := fs.find(req.Target.String(), req.Mode == cacheapi.Coordinate)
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

// outdate keeps requests from joining an object's fills that predate cutoff and lack a response.
func (fs *flights) outdate(name string, cutoff time.Time) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for _, direct := range []bool{true, false} {
		key := flightKey{name, direct}
		if f := fs.running[key]; f != nil && f.began.Before(cutoff) && f.snapshot().source == 0 {
			delete(fs.running, key)
			fs.outdated = append(fs.outdated, f)
		}
	}
}

// start returns a running fill that req may join, or creates one that tries the given coordinator
// first. If started is true, the caller must run the fill in f.ctx and then call fs.remove.
func (fs *flights) start(ctx context.Context, req cacheapi.Request, first route.Coordinator) (f *flight, started bool, err error) {
	name := req.Target.String()
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if f := fs.findFor(req); f != nil {
		return f, false, nil
	}
	if req.IsPrefetch() && fs.queued.Load() >= maxQueuedPrefetches {
		return nil, false, jobs.ErrTooMany
	}
	f = newFlight(name)
	f.direct, f.first, f.span, f.forwards = first.Self, first, spans.Of(ctx), route.MayForward(req)
	var queueChanged func(bool)
	if req.IsPrefetch() {
		f.demand, f.signalDemand = context.WithCancel(context.Background())
		queueChanged = fs.countQueued
	}
	f.ctx, f.op = queuing.Share(ctx, queueChanged)
	fs.running[f.flightKey] = f
	return f, true, nil
}

// promote marks f as the fill that fetches its object from upstream, and returns nil. If another
// fill already has that role, it returns that fill instead.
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
	if fs.running[f.flightKey] == f { // otherwise f is outdated or has ended
		delete(fs.running, f.flightKey)
		f.direct = true
		fs.running[f.flightKey] = f
	}
	return nil
}

// mayForward reports whether any request in f may be forwarded to another node.
func (fs *flights) mayForward(f *flight) bool {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return f.forwards
}

// demote prepares f for forwarding, after which requests from other nodes cannot join it. It
// reports false if all of f's requests are from other nodes, which fail over on their own.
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
	if fs.running[f.flightKey] == f { // a newer fill may have replaced f
		delete(fs.running, f.flightKey)
	}
	fs.outdated = slices.DeleteFunc(fs.outdated, func(other *flight) bool { return other == f })
	f.op.Cancel(nil)
}

// flight is a fill and the state that is visible to its followers, the requests that wait for it or
// read from it. A zip goes through the states waiting, receiving, verified and done; an error can
// end it in any state. If a later source has different content, the flight starts a new generation
// with a new pending file.
type flight struct {
	flightKey // flightKey.direct is guarded by flights.mu

	forwards bool // set if any request in this flight may be forwarded to another node; guarded by flights.mu

	began time.Time
	first route.Coordinator // the coordinator to try first
	span  trace.SpanContext // span of the request that started the fill
	ctx   context.Context   //nolint:containedctx // the fill's context; canceled if its object is purged
	op    *queuing.Op

	prefetchState

	mu sync.Mutex
	state

	followers int         // number of requests that are waiting or reading
	entry     store.Entry // describes the completed zip
	file      store.File  // the completed zip; nil until it is complete, and again after the last request has finished with it
}

func newFlight(name string) *flight {
	return &flight{flightKey: flightKey{name: name}, began: time.Now(), state: state{size: -1, changed: make(chan struct{})}}
}

// state is a snapshot of a flight's progress.
type state struct {
	source         cacheapi.Source // zero until a source has responded
	size           int64           // -1 while unknown
	written        int64           // bytes written to the pending file; at most size, if that is known
	generation     int             // 0 until there is a pending file; incremented whenever a source supplies different content
	pending        store.Pending   // the zip being written; nil until a source has responded
	data           []byte          // a complete, verified .info or .mod file
	verified       bool            // the zip is verified, so the whole pending file may be read
	local          bool            // the zip is being hashed or stored, so the fill waits for no source
	suspect        bool            // nothing may be read until the zip is verified
	proof          store.Proof     // valid once verified or done is set
	single         bool            // replication to a second node failed
	next           *flight         // if set, the flight to which waiting requests switch
	nextGeneration int             // the generation at which readers continue in the next flight
	done           bool            // the fill has succeeded or failed
	err            error
	changed        chan struct{} // closed when this snapshot becomes outdated
}

// readable returns how many bytes of s.pending may be read.
func (s *state) readable() int64 {
	if s.verified {
		return s.written
	}
	if s.suspect {
		return 0
	}
	return max(0, s.written-withheldBytes)
}

func (f *flight) snapshot() state {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state
}

// update calls apply with f.mu held and wakes the requests that are waiting for f to change.
func (f *flight) update(apply func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	apply()
	f.closeFileIfUnused()
	close(f.changed)
	f.changed = make(chan struct{})
}

// finish ends f with err or with the object o, which is empty for a zip. Later calls do nothing.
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

// enter registers a follower (a request that waits for or reads from f), which must call f.leave.
func (f *flight) enter() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.followers++
}

func (f *flight) leave() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.followers--
	f.closeFileIfUnused()
}

// closeFileIfUnused must be called with f.mu held.
func (f *flight) closeFileIfUnused() {
	if f.done && f.followers == 0 && f.file != nil {
		_ = f.file.Close()
		f.file = nil
	}
}

// Drop cancels the fills of purged objects and discards their copies in memory.
func (f *Fills) Drop(purged func(name string) bool) {
	f.memory.unstored.dropFunc(purged)
	f.Files.Writes.Drop(purged)
	f.flights.mu.Lock()
	defer f.flights.mu.Unlock()
	for _, fl := range slices.AppendSeq(slices.Clone(f.flights.outdated), maps.Values(f.flights.running)) {
		if err := f.Purged(fl.name); err != nil && purged(fl.name) {
			fl.finish(local.Small{}, err)
			fl.op.Cancel(nil)
		}
	}
}

// Abandon fails every fill that requests can still join. It is called if the disk is unreadable.
func (f *Fills) Abandon() {
	f.flights.mu.Lock()
	defer f.flights.mu.Unlock()
	for key, fl := range f.flights.running {
		fl.finish(local.Small{}, fault.Unreadable(store.ErrDead))
		fl.op.Cancel(nil)
		delete(f.flights.running, key) // a later request must start a new fill, even if this one stays blocked
	}
}

// Running returns the number of running and queued fills that new requests can still join.
func (f *Fills) Running() int {
	f.flights.mu.Lock()
	defer f.flights.mu.Unlock()
	return len(f.flights.running)
}

// Followers counts the requests using the named object's fill. It reports false if no fill runs.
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
