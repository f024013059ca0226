package copies_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/node/copies"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// modName returns the target of the go.mod file of test module i.
func modName(i int) string { return fmt.Sprintf("example.com/m%d/@v/v1.0.0.mod", i) }

// viewOf returns a view of the given nodes. The first letter of an ID is its region.
func viewOf(t testing.TB, ids ...string) *ring.View {
	t.Helper()
	var members []ring.Member
	for _, id := range ids {
		members = append(members, ringtest.Node(id, id[:1]))
	}
	return ringtest.View(t, members...)
}

// fakePeers simulates all other nodes. It records announcements and serves pulls.
type fakePeers struct {
	t *testing.T

	mu           sync.Mutex
	down         bool
	callErr      error
	view         uint64 // view digest in responses; if zero, the caller's digest is echoed
	outcome      func(name string) ringmodv1.Outcome
	requests     []*ringmodv1.AnnounceRequest
	lastPeer     string            // recipient of the last announcement
	objects      map[string][]byte // objects available for pulling
	unresponsive bool              // health checks fail and announcements hang
	downOnly     string            // ID of a single node that is down
	getDelay     time.Duration
	panics       bool // Get panics
	gets         int
	from         []string // node ID of each Get, in order
	maxInFlight  int      // peak number of concurrent pulls
	inFlight     int
}

func (o *fakePeers) Usable(id string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return !o.down && id != o.downOnly
}

func (o *fakePeers) Answers(context.Context, string) bool {
	o.mu.Lock()
	unresponsive := o.unresponsive
	o.mu.Unlock()
	if unresponsive {
		time.Sleep(1500 * time.Millisecond)
	}
	return !unresponsive
}

func (o *fakePeers) Conn(id string) (grpc.ClientConnInterface, error) {
	return &conn{peers: o, id: id}, nil
}

// Get implements copies.Nodes.
func (o *fakePeers) Get(_ context.Context, id string, req cacheapi.Request, _ wire.Options) (*cacheapi.Object, error) {
	time.Sleep(o.getDelay)
	o.mu.Lock()
	defer o.mu.Unlock()
	o.from = append(o.from, id)
	if req.Mode != cacheapi.Peek || req.Hops != 1 {
		o.t.Errorf("pulled with %+v", req)
	}
	o.gets++
	o.inFlight++
	o.maxInFlight = max(o.maxInFlight, o.inFlight)
	if o.panics {
		o.inFlight--
		panic("a bad answer")
	}
	data, ok := o.objects[req.Target.String()]
	if !ok {
		o.inFlight--
		return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
	}
	return &cacheapi.Object{Size: int64(len(data)), SHA256: sha256.Sum256(data), Body: &body{Reader: bytes.NewReader(data), peers: o}}, nil
}

type body struct {
	io.Reader

	peers *fakePeers
}

func (b *body) Close() error {
	b.peers.mu.Lock()
	defer b.peers.mu.Unlock()
	b.peers.inFlight--
	return nil
}

type conn struct {
	grpc.ClientConnInterface

	peers *fakePeers
	id    string
}

// Invoke implements grpc.ClientConnInterface.
func (c *conn) Invoke(ctx context.Context, method string, args, reply any, _ ...grpc.CallOption) error {
	o := c.peers
	o.mu.Lock()
	if o.unresponsive {
		o.mu.Unlock()
		<-ctx.Done()
		return status.FromContextError(ctx.Err()).Err()
	}
	defer o.mu.Unlock()
	req, ok := args.(*ringmodv1.AnnounceRequest)
	if !ok || method != ringmodv1.PeerService_Announce_FullMethodName {
		o.t.Errorf("call of %s", method)
	}
	if n := len(req.GetCopies()); n == 0 || n > 1024 || proto.Size(req) > 4<<20 {
		o.t.Errorf("a call with %d copies of %d bytes", n, proto.Size(req))
	}
	if o.callErr != nil {
		return o.callErr
	}
	o.requests, o.lastPeer = append(o.requests, req), c.id
	resp := &ringmodv1.AnnounceResponse{ViewDigest: req.GetViewDigest(), ViewSeq: req.GetViewSeq()}
	if o.view != 0 {
		resp.ViewDigest = o.view
	}
	for _, announced := range req.GetCopies() {
		resp.Outcomes = append(resp.Outcomes, o.outcome(announced.GetTarget()))
	}
	proto.Merge(reply.(proto.Message), resp)
	return nil
}

func (o *fakePeers) calls() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.requests)
}

// names returns the announced targets, sorted and with duplicates.
func (o *fakePeers) names() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	var names []string
	for _, req := range o.requests {
		for _, c := range req.GetCopies() {
			names = append(names, c.GetTarget())
		}
	}
	slices.Sort(names)
	return names
}

// pulls returns the number of pulls and their peak concurrency.
func (o *fakePeers) pulls() (total, peak int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.gets, o.maxInFlight
}

func (o *fakePeers) set(change func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	change()
}

// fakeNode is an in-memory copies.Node that stores objects without verifying them.
type fakeNode struct {
	mem    *store.Disk
	keeper *copies.Keeper

	mu    sync.Mutex
	fills int
	fail  error
}

func (h *fakeNode) set(fills int, fail error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.fills, h.fail = fills, fail
}

func (h *fakeNode) Fills() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.fills
}

// Holding implements copies.Node.
func (h *fakeNode) Holding(_ context.Context, t target.Target) (*ringmodv1.Holding, error) {
	holding := &ringmodv1.Holding{Target: t.String()}
	if entry, err := h.mem.Stat(t.String()); err == nil {
		holding.Copy = &ringmodv1.Copy{Target: t.String(), Size: uint64(entry.Size), Sha256: entry.SHA256[:]}
	} else if doc, err := h.mem.Document(t.String()); err == nil {
		holding.Copy = &ringmodv1.Copy{Target: t.String(), Size: uint64(len(doc.Body)), Sha256: make([]byte, 32)}
	}
	return holding, nil
}

// Take implements copies.Node.
func (h *fakeNode) Take(_ context.Context, t target.Target, obj *cacheapi.Object) error {
	defer obj.Body.Close()
	h.mu.Lock()
	err := h.fail
	h.mu.Unlock()
	if err != nil {
		return err
	}
	data, err := io.ReadAll(obj.Body)
	if err != nil {
		return err
	}
	if obj.Age > 0 {
		return h.mem.PutDocument(t.String(), store.Document{Body: data, Fetched: time.Now().Add(-obj.Age)}) //nolint:contextcheck // it takes no context
	}
	return put(h.keeper.Store(), t.String(), string(data))
}

func put(s store.Store, name, data string) error {
	p, err := s.Create(name)
	if err != nil {
		return err
	}
	defer p.Abort()
	if _, err := io.WriteString(p, data); err != nil {
		return err
	}
	_, err = p.Commit(store.Proof{})
	return err
}

// rig is a Keeper for node a1, with fake peers.
type rig struct {
	*copies.Keeper

	t     *testing.T
	peers *fakePeers
	node  *fakeNode
	view  *ring.View
	stop  func()
}

// newRig starts a Keeper for node a1 with an empty store. Its peers confirm every announcement by
// default.
func newRig(t *testing.T, view *ring.View, cfg copies.Config) *rig {
	t.Helper()
	o := &fakePeers{t: t, objects: map[string][]byte{}, outcome: func(string) ringmodv1.Outcome { return ringmodv1.Outcome_OUTCOME_HELD }}
	return newRigOn(t, view, cfg, o, storetest.NewDisk(t))
}

func newRigOn(t *testing.T, view *ring.View, cfg copies.Config, o *fakePeers, mem *store.Disk) *rig {
	t.Helper()
	cfg.Self, cfg.Region, cfg.Nodes = "a1", "a", o
	if cfg.View == nil {
		cfg.View = func() *ring.View { return view }
	}
	cfg.Store, cfg.Documents = mem, mem
	r := &rig{Keeper: copies.New(cfg), t: t, peers: o, node: &fakeNode{mem: mem}, view: view}
	r.node.keeper = r.Keeper
	r.Use(r.node)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = r.Run(ctx)
	}()
	r.stop = sync.OnceFunc(func() {
		cancel()
		<-done
	})
	t.Cleanup(r.stop)
	return r
}

// put stores an object through the Keeper's store, so that it is announced.
func (r *rig) put(name string) {
	r.t.Helper()
	if err := put(r.Store(), name, "data of "+name); err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) pullCount() int {
	total, _ := r.peers.pulls()
	return total
}

// announce calls the Keeper's Announce RPC handler, as a peer would.
func (r *rig) announce(ctx context.Context, req *ringmodv1.AnnounceRequest) (*ringmodv1.AnnounceResponse, error) {
	return r.Announce(ctx, req)
}

func copyOf(name, data string) *ringmodv1.Copy {
	sum := sha256.Sum256([]byte(data))
	return &ringmodv1.Copy{Target: name, Size: uint64(len(data)), Sha256: sum[:]}
}

var errDown = status.Error(codes.Unavailable, "gone")

var errFull = errors.New("the disk is full")
