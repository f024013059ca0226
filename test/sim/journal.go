package sim

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// response records one client request and its result.
type response struct {
	gateway      string
	boot         int // the gateway's boot count
	target       target.Target
	cachedOnly   bool // the request set Disable-Module-Fetch
	disconnected bool // the client disconnected before the end of the body
	ranged       bool // the request had a Range header
	start        time.Time
	end          time.Time

	status       int // HTTP status; 0 if no response arrived
	cacheStatus  string
	stale        bool
	age          time.Duration
	complete     bool     // the body was read to its end
	mismatch     string   // how a complete body differs from the true content, or ""
	badPrefix    bool     // an interrupted body was not a prefix of the true content
	versionCount int      // number of published versions that a mutable response reflects; see versionCountOf
	errorText    string   // body of an error response
	holders      holders  // nodes with a copy at the start and, if the request failed, also at the end
	versions     []string // set for a list
	err          error    // error from sending the request or reading the body
}

// rpcCall records one Get request that a node received.
type rpcCall struct {
	node   string
	target string
	mode   ringmodv1.Mode
	hops   uint32 // remaining hops
	region string // the caller's region
	at     time.Time
}

// epoch is the state of the simulated world between two changes. Its maps are keyed by member IDs.
type epoch struct {
	at              time.Time
	alive           map[string]int // boot count of each member that is running and not frozen
	frozen          map[string]bool
	links           map[[2]string]membertest.Kind // kinds of traffic that pass from the first member to the second
	reachesUpstream map[string]bool
	unreadable      map[string]bool // disk reads fail
	gone            map[string]bool // permanently lost, drained or never started
	unwritable      map[string]bool // disk writes fail, or the disk has a limit and may be full
	view            *ring.View      // the placement on which the members should converge
	upstreamStates  [len(zipSizes)]upstreamState
	faults          []*routeFault
	// weight is the number of duplicate fetches allowed for the change that began this epoch.
	weight int
}

// journal records the history of a run for the invariant checks.
type journal struct {
	w *World

	mu        sync.Mutex // guards the following fields
	responses []response
	calls     []rpcCall
	epochs    []epoch
	pulls     []pullRecord
	nodes     []*machine
	gateways  []*machine
	purges    []*purgeRecord
}

// pullRecord records n bytes that a node pulled from another for replication.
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

func (j *journal) recordCall(c rpcCall) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.calls = append(j.calls, c)
}

// recordPull records p, merging it into the previous record if that has the same process and time.
func (j *journal) recordPull(p pullRecord) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if n := len(j.pulls); n > 0 && j.pulls[n-1].by == p.by && j.pulls[n-1].boot == p.boot && j.pulls[n-1].at.Equal(p.at) {
		j.pulls[n-1].n += p.n
		return
	}
	j.pulls = append(j.pulls, p)
}

// holders returns the nodes that currently have t. It returns none for a mutable target.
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

// beginEpoch records the current state as a new epoch with the given weight (see epoch.weight).
func (j *journal) beginEpoch(weight int) {
	if j.w.unchecked {
		return
	}
	e := j.w.snapshot()
	e.weight = weight
	nodes, gateways := j.w.nodes(""), j.w.gateways()
	j.mu.Lock()
	defer j.mu.Unlock()
	j.nodes, j.gateways = nodes, gateways
	j.epochs = append(j.epochs, e)
}

// current returns the latest epoch.
func (j *journal) current() epoch {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.epochs[len(j.epochs)-1]
}

// resetEpochs replaces all epochs with the current state, so that the checks ignore the cluster's
// startup.
func (j *journal) resetEpochs() {
	e := j.w.snapshot()
	j.mu.Lock()
	defer j.mu.Unlock()
	j.epochs = []epoch{e}
}

// snapshot returns the current state of the world as an epoch.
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

// placement returns the view on which all members should converge. It includes every node that was
// ever started, in its last known state, until the node has left or is forgotten.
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

// during returns the epochs that were in effect at any time between from and to.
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

// always reports whether cond is true of every epoch that was in effect between from and to.
func (j *journal) always(from, to time.Time, cond func(epoch) bool) bool {
	for _, e := range j.during(from, to) {
		if !cond(e) {
			return false
		}
	}
	return true
}

// connected reports whether two members are up and TCP traffic passes between them both ways.
func (e epoch) connected(a, b string) bool { return e.linked(a, b, membertest.Streams) }

// fullyConnected is like connected, but also requires gossip packets to pass. Without them, members
// eventually consider each other dead and use each other only as a last resort.
func (e epoch) fullyConnected(a, b string) bool { return e.linked(a, b, membertest.All) }

func (e epoch) linked(a, b string, kinds membertest.Kind) bool {
	both := e.links[[2]string{a, b}] & e.links[[2]string{b, a}]
	return e.up(a) && e.up(b) && (a == b || both&kinds == kinds)
}

func (e epoch) up(id string) bool { return e.alive[id] > 0 }

// ranks returns the IDs of a region's nodes that are in t's preference order in both the current
// and the next placement.
func (e epoch) ranks(region string, t target.Target) []string {
	return e.inBothTables(region, t, (*ring.Table).Ranks)
}

// replicas is like ranks, but returns only the nodes that should store t.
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

// regionKey is the context key for a call's recordingStream. regionOf uses it to find the caller's
// region.
type regionKey struct{}

func regionOf(ctx context.Context) string {
	c, _ := ctx.Value(regionKey{}).(*recordingStream)
	if c == nil {
		return ""
	}
	return c.region
}

// recordCalls is a gRPC stream interceptor that records a node's Get requests in the journal.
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
		s.process.w.journal.recordCall(rpcCall{
			node: s.process.m.id, target: req.GetTarget(), mode: req.GetMode(), hops: req.GetHops(), region: s.region, at: time.Now(),
		})
	}
	return err
}
