package peer_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/node/peer"
	"github.com/ringmod/ringmod/node/route"
	"github.com/ringmod/ringmod/ring"
)

const (
	zipName  = "example.com/m/@v/v1.0.0.zip"
	listName = "example.com/m/@v/list"
)

// member returns a node's entry. The region is the part of id before the first dash.
func member(id string, state ring.State) ring.Member {
	region, _, _ := strings.Cut(id, "-")
	return ring.Member{
		ID: id, Epoch: 1, State: state, Role: ring.Node, Region: region, Weight: 1, Addr: id, Spec: ring.DefaultSpec().Hash(),
	}
}

// fakeNodes implements peer.Nodes with a response function set by the test. It checks that every
// request is a valid cacheapi.Peek request and that all bodies are closed.
type fakeNodes struct {
	t       *testing.T
	respond func(ctx context.Context, id string) (*cacheapi.Object, error)

	mu      sync.Mutex
	down    []string
	queried []string
	open    int
}

func newNodes(t *testing.T) *fakeNodes {
	t.Helper()
	f := &fakeNodes{t: t}
	t.Cleanup(func() {
		if f.open != 0 {
			t.Errorf("%d bodies were not closed", f.open)
		}
	})
	return f
}

func (f *fakeNodes) Usable(id string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return !slices.Contains(f.down, id)
}

func (f *fakeNodes) Answers(context.Context, string) bool { return true }

func (f *fakeNodes) setDown(ids ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.down = ids
}

func (f *fakeNodes) Get(ctx context.Context, id string, req cacheapi.Request, o wire.Options) (*cacheapi.Object, error) {
	f.mu.Lock()
	f.queried = append(f.queried, id)
	f.mu.Unlock()
	limit := 500 * time.Millisecond
	if !strings.HasPrefix(id, "a-") { // all tests that call Peek do so from region "a"
		limit = 2 * time.Second
	}
	if req.Mode != cacheapi.Peek || req.Hops != 1 || o.First != limit {
		f.t.Errorf("%s got request %+v with a timeout of %v", id, req, o.First)
	}
	obj, err := f.respond(ctx, id)
	if err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.open++
	obj.Body = &trackedBody{obj.Body, ctx, f}
	return obj, nil
}

// trackedBody is a response body that fakeNodes counts as open until it is closed. Like a gRPC
// stream, it fails once its call is canceled.
type trackedBody struct {
	io.ReadCloser

	ctx   context.Context //nolint:containedctx // context of the call
	nodes *fakeNodes
}

func (c *trackedBody) Read(p []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	return c.ReadCloser.Read(p)
}

func (c *trackedBody) Close() error {
	c.nodes.mu.Lock()
	defer c.nodes.mu.Unlock()
	c.nodes.open--
	return c.ReadCloser.Close()
}

func object(data string, age time.Duration) *cacheapi.Object {
	return &cacheapi.Object{Size: int64(len(data)), SHA256: [32]byte{1}, Age: age, Body: io.NopCloser(bytes.NewReader([]byte(data)))}
}

func wait(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func TestReadOnlyNodesComeLastAmongCoordinators(t *testing.T) {
	t.Parallel()
	name := target.MustParse(zipName)
	order := func(full int) (ranks []string, got []route.Coordinator) {
		var members []ring.Member
		for i := range 4 {
			m := member([]string{"a-1", "a-2", "a-3", "a-4"}[i], ring.Active)
			members = append(members, m)
		}
		table := ringtest.View(t, members...).Next()
		for _, i := range table.Ranks("a", ring.OfTarget(name)) {
			ranks = append(ranks, table.Member(i).ID)
		}
		for i := range members {
			members[i].ReadOnly = slices.Index(ranks, members[i].ID) < full
		}
		view := ringtest.View(t, members...)
		p := peer.New(peer.Config{Self: ranks[0], Region: "a", View: func() *ring.View { return view }, Nodes: newNodes(t)})
		return ranks, p.Coordinators(name)
	}
	for full, want := range [][]int{{0, 1}, {1, 2}, {2, 3}, {3, 0}, {0, 1}} {
		ranks, got := order(full)
		if len(got) != 2 || got[0].ID != ranks[want[0]] || got[1].ID != ranks[want[1]] || got[0].Self != (want[0] == 0) {
			t.Errorf("%d of %q are read-only: %v, want ranks %v", full, ranks, got, want)
		}
	}
}

func TestCoordinatorsAreUpToTwoUsableNodesPerRegionWithTheHomeRegionFirst(t *testing.T) {
	t.Parallel()
	view := ringtest.View(t, member("a-1", ring.Active), member("a-2", ring.Active), member("a-3", ring.Active), member("a-4", ring.Active),
		member("b-1", ring.Active), member("b-2", ring.Active), member("c-1", ring.Active), member("c-2", ring.Leaving), member("c-3", ring.Joining))
	nodes := newNodes(t)
	name := target.MustParse(zipName)
	partition := ring.OfTarget(name)
	homes := view.Next().Homes(partition)
	ranks := map[string][]string{}
	for _, region := range homes {
		for _, i := range view.Next().Ranks(region, partition) {
			if m := view.Member(i); m.State == ring.Active {
				ranks[region] = append(ranks[region], m.ID)
			}
		}
	}
	coordinators := func(self string, down ...string) []route.Coordinator {
		nodes.down = down
		region, _, _ := strings.Cut(self, "-")
		p := peer.New(peer.Config{Self: self, Region: region, View: func() *ring.View { return view }, Nodes: nodes})
		return p.Coordinators(name)
	}
	for self := range slices.Values([]string{"a-1", "b-2", "c-1", "c-2", "c-3", "x-1"}) {
		var want []route.Coordinator
		for _, region := range homes {
			for _, id := range ranks[region][:min(2, len(ranks[region]))] {
				c := route.Coordinator{ID: id, Self: id == self}
				if region != self[:1] {
					c.Far, c.Region = true, region
				}
				want = append(want, c)
			}
		}
		if got := coordinators(self); !slices.Equal(got, want) {
			t.Errorf("seen by %s: %v, want %v", self, got, want)
		}
	}
	first := ranks[homes[0]]
	if len(first) > 2 {
		got := coordinators("x-1", first[0])
		if got[0].ID != first[1] || got[1].ID != first[2] {
			t.Errorf("without %s: %v, want %s and %s first", first[0], got, first[1], first[2])
		}
	}
	if got := coordinators("x-1", first...); got[0].ID != ranks[homes[1]][0] {
		t.Errorf("without %v: %v, want %s first", first, got, ranks[homes[1]][0])
	}
	if got := coordinators(first[0], first[0]); !got[0].Self {
		t.Errorf("a node must always count itself as usable: %v", got)
	}
	viewless := peer.New(peer.Config{Self: "a-1", Region: "a", View: func() *ring.View { return nil }, Nodes: nodes})
	if got := viewless.Coordinators(name); got != nil {
		t.Errorf("without a view: %v", got)
	}
	if _, err := viewless.Peek(t.Context(), name); cacheapi.ReasonOf(err) != cacheapi.NotCached {
		t.Errorf("without a view: %v, want NotCached", err)
	}
}

func TestPeekReturnsTheFirstZipToArriveOrTheNewestVersionList(t *testing.T) {
	t.Parallel()
	absent := &cacheapi.Error{Reason: cacheapi.NotCached}
	unresponsive := &wire.PeerError{Code: codes.Unavailable, Err: wire.ErrSilent}
	type response struct {
		after time.Duration
		obj   *cacheapi.Object
		err   error
	}
	for _, test := range []struct {
		name, target string
		responses    map[string]response
		want         string // "" means NotCached
		took         time.Duration
	}{
		{"no copy", zipName, map[string]response{"a-2": {0, nil, absent}, "a-3": {0, nil, absent}, "a-4": {0, nil, absent}}, "", 0},
		{"no copy, one node unresponsive", zipName, map[string]response{"a-2": {0, nil, absent}, "a-3": {500 * time.Millisecond, nil, unresponsive}, "a-4": {0, nil, absent}}, "", 500 * time.Millisecond},
		{"fastest response wins", zipName, map[string]response{"a-2": {50 * time.Millisecond, object("x", 0), nil}, "a-3": {20 * time.Millisecond, object("y", 0), nil}, "a-4": {time.Minute, object("z", 0), nil}}, "y", 20 * time.Millisecond},
		{"simultaneous responses", zipName, map[string]response{"a-2": {0, object("x", 0), nil}, "a-3": {0, object("x", 0), nil}, "a-4": {0, object("x", 0), nil}}, "x", 0},
		{"only the last node has a copy", zipName, map[string]response{"a-2": {0, nil, absent}, "a-3": {0, nil, unresponsive}, "a-4": {0, object("z", 0), nil}}, "z", 0},
		{"newest list wins", listName, map[string]response{"a-2": {10 * time.Millisecond, object("x", time.Hour), nil}, "a-3": {20 * time.Millisecond, object("y", time.Minute), nil}, "a-4": {time.Millisecond, object("z", 2*time.Minute), nil}}, "y", 20 * time.Millisecond},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				nodes := newNodes(t)
				nodes.down = []string{"a-5"}
				nodes.respond = func(ctx context.Context, id string) (*cacheapi.Object, error) {
					s := test.responses[id]
					if err := wait(ctx, s.after); err != nil {
						return nil, err
					}
					return s.obj, s.err
				}
				view := ringtest.View(t, member("a-1", ring.Active), member("a-2", ring.Active), member("a-3", ring.Leaving), member("a-4", ring.Joining),
					member("a-5", ring.Active), member("b-1", ring.Active))
				p := peer.New(peer.Config{Self: "a-1", Region: "a", View: func() *ring.View { return view }, Nodes: nodes})
				start := time.Now()
				obj, err := p.Peek(t.Context(), target.MustParse(test.target))
				if d := time.Since(start); d != test.took {
					t.Errorf("took %v, want %v", d, test.took)
				}
				slices.Sort(nodes.queried)
				if want := []string{"a-2", "a-3", "a-4"}; !slices.Equal(nodes.queried, want) {
					t.Errorf("queried %v, want %v", nodes.queried, want)
				}
				if test.want == "" {
					if e, ok := errors.AsType[*cacheapi.Error](err); !ok || e.Reason != cacheapi.NotCached {
						t.Errorf("got %v, %v, want NotCached", obj, err)
					}
					return
				}
				if err != nil {
					t.Fatal(err)
				}
				got, err := io.ReadAll(obj.Body)
				if err != nil || string(got) != test.want {
					t.Errorf("got %q, %v, want %q", got, err, test.want)
				}
				obj.Body.Close()
			})
		})
	}
}

// A region that was unreachable may have fetched objects on its own in the meantime.
func TestOnlyTheFetchingCoordinatorQueriesARecoveredRegionFor30Minutes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := newNodes(t)
		nodes.respond = func(context.Context, string) (*cacheapi.Object, error) {
			return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
		}
		view := ringtest.View(t, member("a-1", ring.Active), member("a-2", ring.Active), member("b-1", ring.Active), member("c-1", ring.Active), member("c-2", ring.Active))
		p := peer.New(peer.Config{Self: "a-1", Region: "a", View: func() *ring.View { return view }, Nodes: nodes})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- p.Run(ctx) }()
		checkQueried := func(when string, want ...string) {
			t.Helper()
			zip := target.MustParse(zipName)
			nodes.queried = nil
			_, _ = p.Peek(ctx, zip)
			_, _ = p.PeekFormerHomes(ctx, zip, cacheapi.Options{Searched: "b"})
			if !slices.Equal(nodes.queried, []string{"a-2"}) {
				t.Errorf("%s: queried %v for a request from b, want only a-2", when, nodes.queried)
			}
			if _, err := p.PeekFormerHomes(ctx, zip, cacheapi.Options{}); cacheapi.ReasonOf(err) != cacheapi.NotCached {
				t.Errorf("%s: %v, want NotCached", when, err)
			}
			slices.Sort(nodes.queried)
			if !slices.Equal(nodes.queried, want) {
				t.Errorf("%s: queried %v, want %v", when, nodes.queried, want)
			}
		}
		checkQueried("at first", "a-2")
		nodes.setDown("b-1", "c-1") // region c stays reachable through c-2
		time.Sleep(2 * time.Second)
		checkQueried("while b is down", "a-2")
		nodes.setDown()
		checkQueried("when b is back", "a-2", "b-1")
		time.Sleep(29 * time.Minute)
		checkQueried("29 min later", "a-2", "b-1")
		time.Sleep(2 * time.Minute)
		checkQueried("31 min later", "a-2")
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run ended with %v", err)
		}
	})
}

// A read-only node cannot keep the objects that it fetches, so another region may have the only
// copy.
func TestReadOnlyNodeLooksForCopiesInOtherRegions(t *testing.T) {
	t.Parallel()
	self := member("a-1", ring.Active)
	self.ReadOnly = true
	view := ringtest.View(t, self, member("a-2", ring.Active), member("b-1", ring.Active), member("c-1", ring.Active))
	nodes := newNodes(t)
	nodes.respond = func(_ context.Context, id string) (*cacheapi.Object, error) {
		if id != "c-1" {
			return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
		}
		return object("c", 0), nil
	}
	p := peer.New(peer.Config{Self: "a-1", Region: "a", View: func() *ring.View { return view }, Nodes: nodes})
	obj, err := p.Peek(t.Context(), target.MustParse(zipName))
	if err != nil {
		t.Fatal(err)
	}
	defer obj.Body.Close()
	if got, err := io.ReadAll(obj.Body); err != nil || string(got) != "c" {
		t.Errorf("got %q, %v, want the copy of c-1", got, err)
	}
}

func TestPeekSucceedsIfTheCallToOneNodePanics(t *testing.T) {
	t.Parallel()
	nodes := newNodes(t)
	nodes.respond = func(_ context.Context, id string) (*cacheapi.Object, error) {
		if id == "a-2" {
			panic("unexpected")
		}
		return object("x", 0), nil
	}
	view := ringtest.View(t, member("a-1", ring.Active), member("a-2", ring.Active), member("a-3", ring.Active))
	p := peer.New(peer.Config{Self: "a-1", Region: "a", View: func() *ring.View { return view }, Nodes: nodes})
	obj, err := p.Peek(t.Context(), target.MustParse(listName))
	if err != nil {
		t.Fatal(err)
	}
	obj.Body.Close()
}
