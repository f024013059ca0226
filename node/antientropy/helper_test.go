package antientropy_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/antientropy"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// modName returns the target of the go.mod file of test module i.
func modName(i int) string { return fmt.Sprintf("example.com/m%d/@v/v1.0.0.mod", i) }

func partition(t testing.TB, name string) ring.Partition {
	t.Helper()
	parsed, err := target.Parse(name)
	if err != nil {
		t.Fatal(err)
	}
	return ring.OfTarget(parsed)
}

// cluster is a set of fake nodes, each consisting of a store and a Comparer. The first letter of an
// ID is the region.
type cluster struct {
	t      *testing.T
	period time.Duration // Config.Period of nodes added later

	mu       sync.Mutex
	states   map[string]ring.State
	readOnly map[string]bool
	fetch    map[string]ring.FetchMode
	view     *ring.View
	changed  chan struct{}
	nodes    map[string]*node
	down     map[string]bool
	calls    map[string]int // RPC count by method
}

// newCluster returns a cluster of Active nodes.
func newCluster(t *testing.T, ids ...string) *cluster {
	t.Helper()
	w := &cluster{t: t, states: map[string]ring.State{}, nodes: map[string]*node{}, down: map[string]bool{}, calls: map[string]int{}, changed: make(chan struct{})}
	for _, id := range ids {
		w.states[id] = ring.Active
	}
	w.place(nil)
	for _, id := range ids {
		w.add(id)
	}
	return w
}

// place applies state changes and publishes a new view. State 0 removes a node.
func (w *cluster) place(states map[string]ring.State) {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	for id, state := range states {
		if w.states[id] = state; state == 0 {
			delete(w.states, id)
		}
	}
	var members []ring.Member
	for id, state := range w.states {
		m := ringtest.Node(id, id[:1])
		m.Epoch, m.State, m.ReadOnly = 1, state, w.readOnly[id]
		members = append(members, m.WithFetch(w.fetch[id]))
	}
	w.view = ringtest.View(w.t, members...)
	close(w.changed)
	w.changed = make(chan struct{})
}

func (w *cluster) currentView() *ring.View {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.view
}

func (w *cluster) changes() <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.changed
}

func (w *cluster) set(change func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	change()
}

func (w *cluster) keysCalls() int {
	const method = "/ringmod.v1.PeerService/Keys"
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.calls[method]
}

type node struct {
	*antientropy.Comparer
	*store.Disk

	w       *cluster
	id      string
	orphans *antientropy.Orphans
	server  peerServer // handles RPCs from other nodes

	mu sync.Mutex
	// if nonzero, the number of objects at which the store is full
	room      int
	evicted   map[string]time.Time
	used      map[string]time.Time
	pulled    []string // names of the pulled objects, in order
	pulling   int
	refuses   bool          // Announce declines every object
	stuck     bool          // Announce responds WANTED but never pulls the objects
	delay     time.Duration // of each Announce; set before the node starts
	receiving bool
	unflushed atomic.Bool
	spareRoom atomic.Bool
	damaged   map[string]bool // objects that are in the index but whose files are corrupt
	losses    []store.Loss
	announced map[string]bool // targets that were pulled because of an announcement
	pullErr   error
	conflicts []string
}

// peerServer is the part of PeerService that a Comparer implements.
type peerServer interface {
	Digests(ctx context.Context, req *ringmodv1.DigestsRequest) (*ringmodv1.DigestsResponse, error)
	Keys(req *ringmodv1.KeysRequest, stream grpc.ServerStreamingServer[ringmodv1.KeysResponse]) error
}

// add creates a node, replacing any with the same ID, but does not start it.
func (w *cluster) add(id string) *node {
	w.t.Helper()
	n := &node{Disk: storetest.OpenDisk(w.t, store.DiskConfig{Place: antientropy.Place}), w: w, id: id, orphans: &antientropy.Orphans{}, evicted: map[string]time.Time{}, used: map[string]time.Time{}, announced: map[string]bool{}}
	n.Comparer = antientropy.New(antientropy.Config{
		Self: id, Region: id[:1], Period: w.period, View: w.currentView, Changed: w.changes, Nodes: w, Store: n, Pulls: n, Orphans: n.orphans, Declines: n.declines, Unflushed: n.unflushed.Load,
		HasSpareRoom: n.spareRoom.Load,
		Logger:       slog.New(slog.NewTextHandler(w.t.Output(), nil)),
		OnConflict: func(t target.Target, _ string, _ *ringmodv1.Copy) {
			n.mu.Lock()
			defer n.mu.Unlock()
			n.conflicts = append(n.conflicts, t.String())
		},
	})
	n.server = n.Comparer
	w.set(func() { w.nodes[id] = n })
	return n
}

// run runs the Comparers of all nodes until the test ends.
func (w *cluster) run() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, n := range w.nodes {
		w.start(n)
	}
}

func (w *cluster) start(n *node) {
	ctx, cancel := context.WithCancel(w.t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = n.Run(ctx)
	}()
	w.t.Cleanup(func() {
		cancel()
		<-done
	})
}

func (n *node) put(name, data string) {
	n.w.t.Helper()
	p, err := n.Create(name)
	if err == nil {
		_, err = io.WriteString(p, data)
	}
	if err == nil {
		_, err = p.Commit(store.Proof{})
	}
	if err != nil {
		n.w.t.Error(err)
	}
}

func (n *node) holds(name string) bool {
	_, err := n.Stat(name)
	return err == nil
}

// names returns the sorted names of the stored objects.
func (n *node) names() []string {
	var names []string
	_ = n.Walk(context.Background(), "", func(e store.Entry) bool {
		names = append(names, e.Name)
		return true
	})
	return names
}

func (n *node) set(change func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change()
}

// takePulled returns the objects pulled since the last call.
func (n *node) takePulled() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	pulled := n.pulled
	n.pulled = nil
	return pulled
}

// Keys implements antientropy.Store.
func (n *node) Keys(ctx context.Context, p int, after store.Key, limit int) ([]store.Key, error) {
	keys, err := n.Disk.Keys(ctx, p, after, limit)
	n.mu.Lock()
	defer n.mu.Unlock()
	for i, k := range keys {
		if used, ok := n.used[k.Name]; ok {
			keys[i].Used = used
		}
	}
	return keys, err
}

// HasRoom implements antientropy.Store.
func (n *node) HasRoom() bool {
	count := len(n.names())
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.room == 0 || count < n.room
}

// declines rejects an object that this node evicted after the peer had stored it.
func (n *node) declines(t target.Target, theirs *ringmodv1.Copy) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	evictedAt, ok := n.evicted[t.String()]
	return ok && theirs.GetStoredAge().AsDuration() >= time.Since(evictedAt)
}

func (n *node) Receiving() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.receiving
}

func (n *node) Losses(string, int) ([]store.Loss, string, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.losses, "", nil
}

// evict removes an object and records it as evicted.
func (n *node) evict(name string) {
	_ = n.Remove(name)
	n.set(func() { n.evicted[name] = time.Now() })
}

// Pull implements antientropy.Puller. It takes a millisecond.
func (n *node) Pull(ctx context.Context, t target.Target, sum [32]byte, holder string) (bool, error) {
	n.mu.Lock()
	n.pulling++
	running, err := n.pulling, n.pullErr
	n.mu.Unlock()
	defer n.set(func() { n.pulling-- })
	if running > 4 {
		n.w.t.Errorf("%d concurrent pulls", running)
	}
	time.Sleep(time.Millisecond)
	if err != nil {
		return false, err
	}
	if n.holds(t.String()) {
		n.mu.Lock()
		defer n.mu.Unlock()
		if !n.announced[t.String()] {
			n.w.t.Errorf("%s was pulled by %s, which already stores it", t, n.id)
		}
		return false, nil // an announcement has delivered the object meanwhile
	}
	err = n.fetch(ctx, t, sum, holder)
	return err == nil, err
}

func (n *node) fetch(ctx context.Context, t target.Target, sum [32]byte, holder string) error {
	n.w.mu.Lock()
	from := n.w.nodes[holder]
	n.w.mu.Unlock()
	obj, err := from.Open(ctx, t.String())
	if err != nil {
		return err
	}
	defer obj.File.Close()
	data, err := io.ReadAll(obj.File)
	if err != nil {
		return err
	}
	if obj.SHA256 != sum {
		return errors.New("content differs")
	}
	n.put(t.String(), string(data))
	n.set(func() { n.pulled = append(n.pulled, t.String()) })
	return nil
}

// announce imitates the Announce handler of package copies, but pulls synchronously.
func (n *node) announce(ctx context.Context, req *ringmodv1.AnnounceRequest) *ringmodv1.AnnounceResponse {
	_ = work.Sleep(ctx, n.delay)
	resp := &ringmodv1.AnnounceResponse{ViewDigest: req.GetViewDigest(), ViewSeq: req.GetViewSeq()}
	n.mu.Lock()
	refuses, stuck := n.refuses, n.stuck
	n.mu.Unlock()
	for _, c := range req.GetCopies() {
		outcome := ringmodv1.Outcome_OUTCOME_WANTED
		t, err := target.Parse(c.GetTarget())
		n.set(func() { //nolint:contextcheck // Remove takes no context
			if req.GetVerify() && n.damaged[c.GetTarget()] {
				delete(n.damaged, c.GetTarget())
				_ = n.Remove(c.GetTarget())
			}
		})
		switch {
		case err != nil || len(c.GetSha256()) != 32:
			n.w.t.Errorf("announced: %v", c)
		case refuses:
			outcome = ringmodv1.Outcome_OUTCOME_DECLINED
		case n.holds(t.String()):
			outcome = ringmodv1.Outcome_OUTCOME_HELD
		case stuck:
		case !t.Kind.Immutable():
			if n.PutDocument(t.String(), store.Document{Body: req.GetDocuments()[t.String()]}) == nil { //nolint:contextcheck // it takes no context
				outcome = ringmodv1.Outcome_OUTCOME_HELD
			}
		default:
			n.set(func() { n.announced[t.String()] = true })
			_ = n.fetch(ctx, t, [32]byte(c.GetSha256()), req.GetHolder())
		}
		resp.Outcomes = append(resp.Outcomes, outcome)
	}
	return resp
}
