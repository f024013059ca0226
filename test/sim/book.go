package sim

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/node/member/membertest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// answer is what a client got for one request.
type response struct {
	gateway      string
	boot         int // of the gateway
	target       target.Target
	cachedOnly   bool // the client forbade fetching
	disconnected bool // the client left before the end
	ranged       bool // the client wanted a part
	start        time.Time
	end          time.Time

	status       int    // of HTTP, 0 for none
	cacheStatus  string // Cache-Status
	stale        bool
	age          time.Duration
	complete     bool     // the body came to its end
	mismatch     string   // what is not right with a whole body
	badPrefix    bool     // what came of a broken body is not how the object begins
	versionCount int      // of a mutable target: see state
	errorText    string   // of an answer that is no object
	holders      holders  // at the start; at the end too
	versions     []string // of a list
	err          error    // none came, or not to its end
}

// call is one request that a node's service took.
type call struct {
	node   string
	target string
	mode   ringmodv1.Mode
	hops   uint32 // that were left
	region string // of the caller
	at     time.Time
}

// epoch is how things were from one change to the next.
type epoch struct {
	at              time.Time
	alive           map[string]int                // boot of what runs and is not frozen
	frozen          map[string]bool               // what is frozen
	links           map[[2]string]membertest.Kind // what passes from the first to the second
	reachesUpstream map[string]bool               // what reaches upstream
	unreadable      map[string]bool               // whose disk cannot be read
	gone            map[string]bool               // for good
	unwritable      map[string]bool               // whose disk takes nothing, or may have no room
	view            *ring.View                    // of the members that ought to be in
	upstreamStates  [len(zipSizes)]upstreamState
	faults          []*routeFault
	// weight is how many more opinions about coordinators the change may have
	// brought into the cluster.
	weight int
}

// book keeps what happened, for the checks.
type journal struct {
	w *World

	mu        sync.Mutex // guards what follows
	responses []response
	calls     []call
	epochs    []epoch
	pulls     []pullRecord
	nodes     []*machine
	gateways  []*machine
	purges    []*purgeRecord
}

// pulled are bytes that one node has got from another in the background.
type pullRecord struct {
	by   string
	boot int
	n    int
	at   time.Time
}

func newJournal(w *World) *journal { return &journal{w: w} }

func (j *journal) recordResponse(r response) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.responses = append(j.responses, r)
}

func (j *journal) recordCall(c call) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.calls = append(j.calls, c)
}

// pull notes what was pulled; what comes at the same time is one.
func (j *journal) recordPull(p pullRecord) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if n := len(j.pulls); n > 0 && j.pulls[n-1].by == p.by && j.pulls[n-1].boot == p.boot && j.pulls[n-1].at.Equal(p.at) {
		j.pulls[n-1].n += p.n
		return
	}
	j.pulls = append(j.pulls, p)
}

// holders tells where an object is now. What is mutable is nowhere.
func (j *journal) holders(t target.Target) holders {
	h := holders{since: make(map[string]time.Time)}
	if !t.Kind.Immutable() {
		return h
	}
	j.mu.Lock()
	nodes := j.nodes
	j.mu.Unlock()
	for _, m := range nodes {
		at, stored, lost := m.disk.storedSince(t.String())
		if h.lost += lost; stored {
			h.since[m.id] = at
		}
	}
	return h
}

// observe begins an epoch, see epoch.weight.
func (j *journal) beginEpoch(weight int) {
	e := j.w.snapshot()
	e.weight = weight
	nodes, gateways := j.w.nodes(""), j.w.gateways()
	j.mu.Lock()
	defer j.mu.Unlock()
	j.nodes, j.gateways = nodes, gateways
	j.epochs = append(j.epochs, e)
}

// now returns the current epoch.
func (j *journal) current() epoch {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.epochs[len(j.epochs)-1]
}

// begin forgets how things came to be as they are.
func (j *journal) resetEpochs() {
	e := j.w.snapshot()
	j.mu.Lock()
	defer j.mu.Unlock()
	j.epochs = []epoch{e}
}

// look tells how things are.
func (w *World) snapshot() epoch {
	e := epoch{
		at: time.Now(), alive: make(map[string]int), frozen: make(map[string]bool), links: make(map[[2]string]membertest.Kind), reachesUpstream: make(map[string]bool),
		unreadable: make(map[string]bool), unwritable: make(map[string]bool), gone: make(map[string]bool), view: w.placement(),
		faults: w.origin.activeFaults(),
	}
	for i := range e.upstreamStates {
		e.upstreamStates[i] = w.origin.stateOf(i)
	}
	upstream := membertest.Host(w.origin.host)
	pass := func(a, b *machine) (passes membertest.Kind) {
		for _, kind := range []membertest.Kind{membertest.Packets, membertest.Streams} {
			if !w.net.Blocked(membertest.Host(a.host), membertest.Host(b.host), kind) {
				passes |= kind
			}
		}
		return passes
	}
	for _, a := range w.machines {
		e.gone[a.id] = a.gone || a.boots.Load() == 0
		e.frozen[a.id] = a.running != nil && a.frozen
		if a.running == nil || a.frozen {
			continue
		}
		e.alive[a.id] = int(a.boots.Load())
		e.unreadable[a.id], e.unwritable[a.id] = a.disk.failReads.Load(), a.disk.failWrites.Load() || a.disk.limit > 0
		here := membertest.Host(a.host)
		e.reachesUpstream[a.id] = !w.net.Blocked(here, upstream, membertest.Streams) && !w.net.Blocked(upstream, here, membertest.Streams) &&
			e.route(a) <= routeSlow
		for _, b := range w.machines {
			e.links[[2]string{a.id, b.id}] = pass(a, b)
		}
	}
	return e
}

// placement is what all members place by once they agree: nodes that were ever started
// are in, in the state that they had last, until they have left or are forgotten.
func (w *World) placement() *ring.View {
	table := &ring.Members{}
	for _, m := range w.nodes("") {
		if m.boots.Load() == 0 || m.forgotten || m.currentState().IsTombstone() {
			continue
		}
		_, err := table.Put(ring.Member{
			ID: m.id, Boot: "0000000000000001", Epoch: 1, State: m.currentState(), Role: m.role, Region: m.region, Zone: m.zone,
			Weight: 1, Addr: "10.0.0.1:1", Spec: w.spec.Hash(),
		})
		if err != nil {
			w.t.Fatal(err)
		}
	}
	view, err := ringtest.SharedView(w.spec, table)
	if err != nil {
		w.t.Fatal(err)
	}
	return view
}

// during returns the epochs that overlap a time.
func (j *journal) during(from, to time.Time) []epoch {
	for i, e := range slices.Backward(j.epochs) {
		if !e.at.After(from) {
			return until(j.epochs[i:], to)
		}
	}
	return until(j.epochs, to)
}

func until(epochs []epoch, to time.Time) []epoch {
	for i, e := range epochs {
		if e.at.After(to) {
			return epochs[:i]
		}
	}
	return epochs
}

// always tells whether something was so all the time.
func (j *journal) always(from, to time.Time, cond func(epoch) bool) bool {
	for _, e := range j.during(from, to) {
		if !cond(e) {
			return false
		}
	}
	return true
}

// connected tells whether two members could talk, whichever began.
func (e epoch) connected(a, b string) bool { return e.linked(a, b, membertest.Streams) }

// close tells whether two members could talk, and gossip: without that they take each
// other for dead sooner or later, and ask each other only when no other is left.
func (e epoch) fullyConnected(a, b string) bool { return e.linked(a, b, membertest.All) }

func (e epoch) linked(a, b string, kinds membertest.Kind) bool {
	both := e.links[[2]string{a, b}] & e.links[[2]string{b, a}]
	return e.up(a) && e.up(b) && (a == b || both&kinds == kinds)
}

func (e epoch) up(id string) bool { return e.alive[id] > 0 }

// ranks returns the ids of the ranks of a target in a region: those that are ranks both
// now and when those that join or leave have done so.
func (e epoch) ranks(region string, t target.Target) []string {
	return e.inBothTables(region, t, (*ring.Table).Ranks)
}

// replicas are those that should hold it, likewise.
func (e epoch) replicas(region string, t target.Target) []string {
	return e.inBothTables(region, t, (*ring.Table).Replicas)
}

func (e epoch) inBothTables(region string, t target.Target, lookup func(*ring.Table, string, ring.Partition) []ring.Index) []string {
	var all []string
	current := lookup(e.view.Current(), region, ring.OfTarget(t))
	for _, i := range lookup(e.view.Next(), region, ring.OfTarget(t)) {
		if slices.Contains(current, i) {
			all = append(all, e.view.Member(i).ID)
		}
	}
	return all
}

// region carries the region of the caller in the context of a fill.
type regionKey struct{}

func regionOf(ctx context.Context) string {
	c, _ := ctx.Value(regionKey{}).(*recordingStream)
	if c == nil {
		return ""
	}
	return c.region
}

// listenIn is an interceptor that writes down what a node is asked.
func (p *process) recordCalls(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	s := &recordingStream{ServerStream: stream, process: p}
	return handler(srv, s)
}

type recordingStream struct {
	grpc.ServerStream

	process *process
	region  string
}

func (s *recordingStream) Context() context.Context {
	return context.WithValue(s.ServerStream.Context(), regionKey{}, s)
}

func (s *recordingStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	if small, ok := m.(*ringmodv1.GetSmallRequest); ok {
		m = small.GetGet()
	}
	if req, ok := m.(*ringmodv1.GetRequest); ok && err == nil {
		s.region = req.GetCallerRegion()
		s.process.w.journal.recordCall(call{
			node: s.process.m.id, target: req.GetTarget(), mode: req.GetMode(), hops: req.GetHops(), region: s.region, at: time.Now(),
		})
	}
	return err
}
