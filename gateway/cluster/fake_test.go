package cluster_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/conns"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	zipName  = "example.com/m/@v/v1.0.0.zip"
	modName  = "example.com/m/@v/v1.0.0.mod"
	listName = "example.com/m/@v/list"
)

func mustParse(t testing.TB, name string) target.Target {
	t.Helper()
	parsed, err := target.Parse(name)
	if err != nil {
		t.Fatal(err)
	}
	return parsed
}

// ranksOf returns the IDs of the nodes in region eu, in rank order for name.
func ranksOf(t testing.TB, v *ring.View, name string) []string {
	t.Helper()
	var ids []string
	for _, i := range v.Current().Ranks("eu", ring.OfTarget(mustParse(t, name))) {
		ids = append(ids, v.Member(i).ID)
	}
	return ids
}

// pattern returns n deterministic bytes that vary with their offset.
func pattern(n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(i*7 + i>>8*13 + i>>16)
	}
	return b
}

// nodeCall records one call to Peers.Get.
type nodeCall struct {
	id     string
	mode   cacheapi.Mode
	offset int64 // from Options.Resume
}

func (a nodeCall) String() string {
	mode := map[cacheapi.Mode]string{cacheapi.AllowFill: "fill", cacheapi.OnlyIfCached: "cached"}[a.mode]
	if a.offset > 0 {
		return fmt.Sprintf("%s %s@%d", a.id, mode, a.offset)
	}
	return a.id + " " + mode
}

// fakeNode describes the behavior of one node. Modify it before the first request, or with
// fakeNodes.change.
type fakeNode struct {
	member  ring.Member
	down    bool // Usable returns false for the node
	stats   conns.Stats
	objects map[string][]byte // objects on its disk, by target

	err            error         // returned by every call
	fillErr        error         // returned by AllowFill calls on a miss
	negativeCached bool          // fillErr is a cached error, so requests with Refresh set bypass it
	missErr        error         // returned by OnlyIfCached calls on a miss
	silent         bool          // never responds
	delay          time.Duration // time to respond
	age            time.Duration // reported age of its objects
	undated        bool          // its objects are stale and have no age, like a list built from cached versions
	// breakAt is the offset in the object at which this node's bodies fail with breakErr. Zero
	// means never.
	breakAt    int64
	onlyHeader bool  // bodies fail before their first byte
	breakAfter int64 // like breakAt, but relative to the start of each body
	breakErr   error
	readDelay  time.Duration // delay before each Read of a body
	unsized    bool          // fills report an unknown size
	fanout     uint32        // sent as Header.Fanout
}

// fakeNodes implements cluster.Peers and cluster.View. It fails the test if more than maxFills
// calls are allowed to fill the same object concurrently, or if a body is left open.
type fakeNodes struct {
	t testing.TB
	v *ring.View

	mu       sync.Mutex
	nodes    map[string]*fakeNode
	upstream map[string][]byte
	calls    []nodeCall
	narrow   int            // calls with Options.Narrow
	filling  map[string]int // AllowFill calls in flight, by target
	maxFills int            // maximum concurrent AllowFill calls per target
	open     int            // bodies not yet closed
	spreads  map[string]int // last Options.Fanout received, by node ID
	fetched  int            // upstream fetches
}

// newNodes creates nodes from names of the form "region/zone/id". The zone may be empty.
func newNodes(t testing.TB, names ...string) *fakeNodes {
	t.Helper()
	var members []ring.Member
	for _, name := range names {
		parts := strings.Split(name, "/")
		members = append(members, ring.Member{
			ID: parts[2], Region: parts[0], Zone: parts[1], State: ring.Active, Role: ring.Node, Weight: 1, Addr: parts[2] + ":1",
		})
	}
	return newNodesOf(t, members...)
}

func newNodesOf(t testing.TB, members ...ring.Member) *fakeNodes {
	t.Helper()
	f := &fakeNodes{t: t, nodes: map[string]*fakeNode{}, upstream: map[string][]byte{}, filling: map[string]int{}, maxFills: 1, spreads: map[string]int{}}
	f.v = viewOf(t, members...)
	for _, m := range members {
		f.nodes[m.ID] = &fakeNode{member: m, objects: map[string][]byte{}}
	}
	t.Cleanup(func() {
		for range 1000 {
			if f.openBodies() == 0 {
				return
			}
			time.Sleep(time.Millisecond)
		}
		t.Errorf("%d bodies were not closed", f.openBodies())
	})
	return f
}

// views caches the results of viewOf, because building a view takes longer than most tests.
var views sync.Map

func viewOf(t testing.TB, members ...ring.Member) *ring.View {
	t.Helper()
	if v, ok := views.Load(fmt.Sprint(members)); ok {
		return v.(*ring.View)
	}
	spec := ring.DefaultSpec()
	var table ring.Members
	key := fmt.Sprint(members)
	for _, m := range members {
		m.Epoch, m.Spec = table.NextEpoch(), spec.Hash()
		if _, err := table.Put(m); err != nil {
			t.Fatal(err)
		}
	}
	v, err := ring.NewView(spec, &table)
	if err != nil {
		t.Fatal(err)
	}
	views.Store(key, v)
	return v
}

func (f *fakeNodes) View() *ring.View { return f.v }

// ranks returns the IDs of the nodes in the gateway's region, in rank order for name.
func (f *fakeNodes) ranks(name string) []string { return ranksOf(f.t, f.v, name) }

func (f *fakeNodes) Usable(id string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.nodes[id] != nil && !f.nodes[id].down
}

func (f *fakeNodes) Answers(ctx context.Context, id string) bool {
	f.mu.Lock()
	n := *f.nodes[id]
	f.mu.Unlock()
	if n.silent {
		select {
		case <-time.After(wire.Silence / 2):
		case <-ctx.Done():
		}
	}
	return !n.silent
}

func (f *fakeNodes) Stats(id string) conns.Stats {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.nodes[id].stats
}

// openBodies returns the number of bodies not yet closed.
func (f *fakeNodes) openBodies() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.open
}

// change modifies a node while requests may be running.
func (f *fakeNodes) change(id string, apply func(*fakeNode)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	apply(f.nodes[id])
}

// takeCalls returns the recorded calls and clears them.
func (f *fakeNodes) takeCalls() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	var calls []string
	for _, a := range f.calls {
		calls = append(calls, a.String())
	}
	f.calls = nil
	return calls
}

func (f *fakeNodes) Get(ctx context.Context, id string, req cacheapi.Request, o wire.Options) (*cacheapi.Object, error) {
	name := req.Target.String()
	f.mu.Lock()
	n, ok := f.nodes[id]
	if !ok {
		f.mu.Unlock()
		return nil, &wire.PeerError{Node: id, Code: codes.Unavailable, Err: conns.ErrUnknown}
	}
	a := nodeCall{id: id, mode: req.Mode}
	if o.Resume != nil {
		a.offset = o.Resume.Offset
	}
	f.calls = append(f.calls, a)
	if o.Narrow {
		f.narrow++
	}
	f.spreads[id] = o.Fanout
	if req.Mode == cacheapi.AllowFill {
		if f.filling[name]++; f.filling[name] > f.maxFills {
			f.t.Errorf("%s: %d concurrent AllowFill calls", name, f.filling[name])
		}
	}
	snapshot := *n
	f.mu.Unlock()
	defer func() {
		if req.Mode == cacheapi.AllowFill {
			f.mu.Lock()
			f.filling[name]--
			f.mu.Unlock()
		}
	}()
	if err := snapshot.wait(ctx, o); err != nil {
		return nil, err
	}
	return f.respond(ctx, id, &snapshot, req, o)
}

// wait simulates the node's delay or timeout and returns its configured error.
func (n *fakeNode) wait(ctx context.Context, o wire.Options) error {
	limit := o.First
	if limit == 0 {
		limit = wire.Silence
	}
	if n.silent {
		select {
		case <-time.After(limit):
			return &wire.PeerError{Node: n.member.ID, Code: codes.Unavailable, Err: wire.ErrSilent}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	select {
	case <-time.After(n.delay):
	case <-ctx.Done():
		return ctx.Err()
	}
	return n.err
}

func (f *fakeNodes) respond(ctx context.Context, id string, n *fakeNode, req cacheapi.Request, o wire.Options) (*cacheapi.Object, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	name := req.Target.String()
	obj := &cacheapi.Object{Source: cacheapi.Disk, Age: n.age, Stale: n.undated || n.age > time.Minute}
	data, found := f.nodes[id].objects[name]
	switch {
	case found:
	case req.Mode != cacheapi.AllowFill && n.missErr != nil:
		return nil, n.missErr
	case req.Mode != cacheapi.AllowFill:
		return nil, &cacheapi.Error{Reason: cacheapi.NotCached, Source: id}
	case n.fillErr != nil && (!n.negativeCached || req.Refresh == 0):
		return nil, n.fillErr
	default:
		if data, found = f.upstream[name]; !found {
			return nil, &cacheapi.Error{Reason: cacheapi.NotFound, Source: "upstream", Text: "404 Not Found"}
		}
		f.fetched++
		f.nodes[id].objects[name] = data
		obj.Source = cacheapi.Upstream
	}
	if o.OnHeader != nil {
		o.OnHeader(&ringmodv1.Header{Fanout: n.fanout})
	}
	filling := obj.Source == cacheapi.Upstream && req.Target.Kind == target.Zip && !req.Whole && o.Resume == nil
	obj.Size = int64(len(data))
	if filling && n.unsized {
		obj.Size = -1
	}
	if !filling {
		obj.SHA256 = sha256.Sum256(data)
	}
	offset := int64(0)
	if o.Resume != nil {
		if o.Resume.SHA256 != obj.SHA256 {
			return nil, &cacheapi.Error{Reason: cacheapi.NotCached, Source: id, Text: "this node has other bytes"}
		}
		offset = o.Resume.Offset
	}
	if len(data) <= wire.MaxInline && o.Resume == nil && !filling && n.breakAt == 0 {
		obj.Body = inline{bytes.NewReader(data)}
		return obj, nil
	}
	if n.breakAfter > 0 {
		n.breakAt = offset + n.breakAfter
	}
	f.open++
	obj.Body = &fakeBody{f: f, done: ctx.Done(), err: ctx.Err, node: *n, data: data, offset: offset, sum: obj.SHA256}
	return obj, nil
}

func (*fakeNodes) TryLane(context.Context, string, cacheapi.Request, time.Duration) conns.LaneResult {
	return conns.LaneResult{}
}
