package peer_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/rpc/conns"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/memconn"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/copies"
	"github.com/ringmod/ringmod/node/document"
	"github.com/ringmod/ringmod/node/local"
	"github.com/ringmod/ringmod/node/peer"
	"github.com/ringmod/ringmod/node/serve"
	"github.com/ringmod/ringmod/ring"
)

// world is a simulated upstream and cluster. The nodes communicate over in-memory gRPC, and each
// has a fixed view set by the test.
type world struct {
	t  testing.TB
	up *origin

	copies *copies.Config // base configuration for replication; if nil, nodes do not replicate

	mu    sync.Mutex
	nodes map[string]*process
	disks map[string]*store.Disk

	crossed atomic.Int64 // bytes that members have received in response from other regions
}

// process is one node of a simulated cluster.
type process struct {
	*node.Node

	keeper     *copies.Keeper
	stopKeeper func()

	mem      *store.Disk
	writes   *local.WriteBehind
	listener *memconn.Listener
	server   *grpc.Server
}

func newWorld(t testing.TB, files map[string][]byte) *world {
	t.Helper()
	return &world{t: t, up: &origin{files: files, fetched: map[string]int{}}, nodes: map[string]*process{}, disks: map[string]*store.Disk{}}
}

// connect returns the connections from the member with ID self to the nodes in view.
func (w *world) connect(self string, view *ring.View) *conns.Set {
	region, _, _ := strings.Cut(self, "-")
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := w.dial(ctx, addr)
		if err != nil || strings.HasPrefix(addr, region+"-") {
			return conn, err
		}
		return countedConn{conn, &w.crossed}, nil
	}
	set := conns.New(conns.Config{Self: self, Region: region, View: ringtest.Static(view), Dial: dial})
	w.t.Cleanup(w.background(set.Run))
	return set
}

func (w *world) dial(ctx context.Context, addr string) (net.Conn, error) {
	w.mu.Lock()
	m := w.nodes[addr]
	w.mu.Unlock()
	if m == nil {
		return nil, fmt.Errorf("no node listens at %s", addr)
	}
	return m.listener.DialContext(ctx)
}

// countedConn adds the bytes that are read from it to read.
type countedConn struct {
	net.Conn

	read *atomic.Int64
}

func (c countedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.read.Add(int64(n))
	return n, err
}

// start runs a node with the given view, reusing its disk if it ran before. If the change function
// is not nil, start applies it to the node's configuration.
func (w *world) start(id string, view *ring.View, change func(*node.Config)) {
	w.t.Helper()
	region, _, _ := strings.Cut(id, "-")
	mem := w.disk(id)
	cfg := node.Config{Store: mem, Documents: mem, Source: w.up}
	set := w.connect(id, view)
	cfg.Peers = peer.New(peer.Config{Self: id, Region: region, View: func() *ring.View { return view }, Nodes: set})
	cfg.Inventories = w.inventories(region)
	pool := new(wire.Pool)
	m := &process{mem: mem, listener: memconn.Listen(1 << 20), server: grpc.NewServer(wire.ServerOptions(pool)...), stopKeeper: func() {}}
	if w.copies != nil {
		own := *w.copies
		own.Self, own.Region, own.View, own.Nodes, own.Store, own.Documents = id, region, func() *ring.View { return view }, set, mem, mem
		if own.Dir != "" {
			own.Dir = filepath.Join(own.Dir, id)
		}
		m.keeper = copies.New(own)
		cfg.Store, cfg.Documents = m.keeper.Store(), m.keeper.Documents()
	}
	if change != nil {
		change(&cfg)
	}
	if cfg.Writes == nil {
		cfg.Writes = local.NewWriteBehind(cfg.Store, nil)
	}
	m.Node, m.writes = node.New(cfg), cfg.Writes
	if m.keeper != nil {
		m.keeper.Use(m.Node)
		serve.RegisterPeer(m.server, serve.PeerParts{Announcer: m.keeper})
		m.stopKeeper = w.background(m.keeper.Run)
	}
	serve.Register(m.server, serve.Config{Cache: m, Holder: m, Pool: pool})
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = m.server.Serve(m.listener)
	}()
	w.t.Cleanup(func() {
		m.server.Stop()
		<-done
		w.stop(m)
	})
	w.mu.Lock()
	defer w.mu.Unlock()
	w.nodes[id] = m
}

// inventories lists the files of the running nodes for a node in region.
func (w *world) inventories(region string) document.Inventories {
	return func(ctx context.Context, path string, allRegions bool) (resolve.Inventory, bool) {
		w.mu.Lock()
		defer w.mu.Unlock()
		found, complete := resolve.Inventory{}, true
		for id, m := range w.nodes {
			if !allRegions && !strings.HasPrefix(id, region+"-") {
				continue
			}
			for _, name := range m.writes.Names(path + "/@v/") {
				found.Add(name)
			}
			err := store.WalkAll(ctx, m.mem, path+"/@v/", func(e store.Entry) bool {
				found.Add(e.Name)
				return true
			})
			complete = complete && err == nil
		}
		return found, complete
	}
}

// disk returns a node's store, which survives restarts.
func (w *world) disk(id string) *store.Disk {
	if w.disks[id] == nil {
		w.disks[id] = storetest.NewDisk(w.t)
	}
	return w.disks[id]
}

// background runs a task in a goroutine, and returns a function that cancels the task and waits for
// it to finish.
func (w *world) background(run func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = run(ctx)
	}()
	return func() {
		cancel()
		<-done
	}
}

func (w *world) stop(m *process) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = m.Run(ctx, 0)
	m.stopKeeper()
}

// kill stops a node abruptly, like kill -9. Its upstream fetches are aborted too.
func (w *world) kill(id string) {
	w.mu.Lock()
	m := w.nodes[id]
	delete(w.nodes, id)
	w.mu.Unlock()
	_ = m.listener.Close()
	m.server.Stop()
	w.stop(m)
}

// checkFetch requests the named object from a node over gRPC, allowing a fill, and checks that the
// content matches upstream's.
func (w *world) checkFetch(set *conns.Set, id, name string) {
	w.t.Helper()
	got, err := fetch(w.t.Context(), set, id, target.MustParse(name))
	if err != nil || !bytes.Equal(got, w.up.files[name]) {
		w.t.Errorf("%s from %s: %d bytes, %v, want %d", name, id, len(got), err, len(w.up.files[name]))
	}
}

func fetch(ctx context.Context, set *conns.Set, id string, t target.Target) ([]byte, error) {
	obj, err := set.Get(ctx, id, cacheapi.Request{Target: t}, wire.Options{})
	if err != nil {
		return nil, err
	}
	defer obj.Body.Close()
	return io.ReadAll(obj.Body)
}

// origin is a fake upstream that counts requests. It sleeps for o.pause before each response and
// before each read of a body. A read returns at most 64 KiB.
type origin struct {
	files map[string][]byte
	pause time.Duration

	mu      sync.Mutex
	fetched map[string]int
}

func (*origin) Offline() bool { return false }

func (o *origin) Fetch(ctx context.Context, t target.Target, _ upstream.Validators, _ cacheapi.Options) (*upstream.Response, error) {
	o.mu.Lock()
	o.fetched[t.String()]++
	o.mu.Unlock()
	if err := wait(ctx, o.pause); err != nil {
		return nil, &cacheapi.Error{Reason: cacheapi.Slow, Source: "origin", Err: err}
	}
	data, ok := o.files[t.String()]
	if !ok {
		return nil, &cacheapi.Error{Reason: cacheapi.NotFound, Source: "origin", Text: "404"}
	}
	size := int64(len(data))
	if rand.IntN(2) == 0 {
		size = -1
	}
	return &upstream.Response{Source: "origin", Size: size, Body: io.NopCloser(&slowReader{ctx, o.pause, bytes.NewReader(data)})}, nil
}

func (o *origin) count(name string) int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.fetched[name]
}

type slowReader struct {
	ctx   context.Context //nolint:containedctx // context of the fetch
	pause time.Duration
	data  io.Reader
}

func (d *slowReader) Read(p []byte) (int, error) {
	if err := wait(d.ctx, d.pause); err != nil {
		return 0, &cacheapi.Error{Reason: cacheapi.Slow, Source: "origin", Err: err}
	}
	return d.data.Read(p[:min(len(p), 64<<10)])
}

// offline is a fake upstream that behaves as if the node were in offline mode.
type offline struct{ *origin }

func (offline) Offline() bool { return true }

// filesOf returns the files of n modules, by target. Each zip is larger than pad bytes.
func filesOf(t testing.TB, n int, pad int64) map[string][]byte {
	t.Helper()
	files := map[string][]byte{}
	for i := range n {
		m := upstreamtest.Module{Path: fmt.Sprintf("example.com/m%d", i), Version: "v1.0.0", Pad: pad}
		for _, ext := range []string{".info", ".mod", ".zip"} {
			data, err := m.File(ext)
			if err != nil {
				t.Fatal(err)
			}
			files[m.Path+"/@v/v1.0.0"+ext] = data
		}
		files[m.Path+"/@v/list"] = []byte("v1.0.0\n")
	}
	return files
}

// members returns n active nodes in each of the regions.
func members(n int, regions ...string) []ring.Member {
	var all []ring.Member
	for _, region := range regions {
		for i := range n {
			all = append(all, member(fmt.Sprintf("%s-%d", region, i+1), ring.Active))
		}
	}
	return all
}
