package conns_test

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/stats"

	"github.com/ringmod/ringmod/internal/testing/memconn"

	"github.com/ringmod/ringmod/internal/rpc/wire"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// node is a fake gRPC server that can be frozen and disconnected.
type node struct {
	ringmodv1.UnimplementedCacheServiceServer

	get    atomic.Pointer[getFunc]
	small  func(smallStream) error // GetSmall handler; if nil, the method is unimplemented
	health *health.Server
	gets   atomic.Int64 // Get calls
	checks atomic.Int64 // all other calls, such as health checks
	server *grpc.Server
	dials  atomic.Int64

	mu      sync.Mutex
	open    map[*serverConn]bool
	thawed  chan struct{}   // closed unless the node is frozen
	streams []*atomic.Int64 // active calls per connection, in accept order
}

// Get implements CacheServiceServer.
func (n *node) Get(req *ringmodv1.GetRequest, stream getStream) error {
	n.gets.Add(1)
	return (*n.get.Load())(req, stream)
}

// GetSmall implements CacheServiceServer.
func (n *node) GetSmall(stream smallStream) error {
	if n.small == nil {
		return n.UnimplementedCacheServiceServer.GetSmall(stream)
	}
	return n.small(stream)
}

func (n *node) setHandler(get getFunc) { n.get.Store(&get) }

// freeze simulates SIGSTOP: connections stay open and buffer data, but the node neither reads nor
// writes.
func (n *node) freeze() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.thawed = make(chan struct{})
}

func (n *node) thaw() {
	n.mu.Lock()
	defer n.mu.Unlock()
	close(n.thawed)
}

// hangUp closes all connections.
func (n *node) hangUp() {
	n.mu.Lock()
	open := slices.Collect(maps.Keys(n.open))
	n.mu.Unlock()
	for _, c := range open {
		c.Close()
	}
}

func (n *node) conns() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.open)
}

func (n *node) running() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.thawed
}

// perConn returns the number of active calls on each connection.
func (n *node) perConn() []int64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	var counts []int64
	for _, c := range n.streams {
		counts = append(counts, c.Load())
	}
	return counts
}

// counter is a stats.Handler that counts a node's calls, for node.perConn and node.checks.
type counter struct{ *node }

type connKey struct{}

func (c counter) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context {
	streams := new(atomic.Int64)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.streams = append(c.streams, streams)
	return context.WithValue(ctx, connKey{}, streams)
}

func (c counter) HandleConn(context.Context, stats.ConnStats) {}

func (c counter) TagRPC(ctx context.Context, info *stats.RPCTagInfo) context.Context {
	if info.FullMethodName != ringmodv1.CacheService_Get_FullMethodName {
		c.checks.Add(1)
	}
	return ctx
}

func (c counter) HandleRPC(ctx context.Context, s stats.RPCStats) {
	streams := ctx.Value(connKey{}).(*atomic.Int64)
	switch s.(type) {
	case *stats.Begin:
		streams.Add(1)
	case *stats.End:
		streams.Add(-1)
	}
}

// serverConn is a node's side of a connection. It blocks while the node is frozen.
type serverConn struct {
	net.Conn

	node   *node
	closed chan struct{}
	once   sync.Once
}

func (c *serverConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	select {
	case <-c.node.running():
	case <-c.closed:
	}
	return n, err
}

func (c *serverConn) Write(p []byte) (int, error) {
	select {
	case <-c.node.running():
	case <-c.closed:
	}
	return c.Conn.Write(p)
}

func (c *serverConn) Close() error {
	c.once.Do(func() {
		close(c.closed)
		c.node.mu.Lock()
		defer c.node.mu.Unlock()
		delete(c.node.open, c)
	})
	return c.Conn.Close()
}

type listener struct {
	*memconn.Listener

	node *node
}

func (l listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	sc := &serverConn{Conn: c, node: l.node, closed: make(chan struct{})}
	l.node.mu.Lock()
	defer l.node.mu.Unlock()
	l.node.open[sc] = true
	return sc, nil
}

// network is an in-memory network of nodes, keyed by address.
type network struct {
	mu              sync.Mutex
	listeners       map[string]listener
	refusing        bool // dials fail with errRefused
	noHealthService bool
}

func (w *network) refuse(refusing bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.refusing = refusing
}

var errRefused = errors.New("connection refused")

func (w *network) dial(ctx context.Context, addr string) (net.Conn, error) {
	w.mu.Lock()
	l, ok := w.listeners[addr]
	refusing := w.refusing
	w.mu.Unlock()
	if !ok || refusing {
		return nil, errRefused
	}
	l.node.dials.Add(1)
	return l.DialContext(ctx)
}

// newNode returns a node whose server has not been started.
func newNode(get getFunc, withHealthService bool) *node {
	n := &node{health: health.NewServer(), open: map[*serverConn]bool{}, thawed: make(chan struct{})}
	close(n.thawed)
	n.setHandler(get)
	n.server = grpc.NewServer(append(wire.ServerOptions(new(wire.Pool)), grpc.StatsHandler(counter{n}))...)
	ringmodv1.RegisterCacheServiceServer(n.server, n)
	if withHealthService {
		healthpb.RegisterHealthServer(n.server, n.health)
	}
	return n
}

// start runs a node at addr until the test ends.
func (w *network) start(t *testing.T, addr string, get getFunc) *node {
	t.Helper()
	n := newNode(get, !w.noHealthService)
	l := listener{memconn.Listen(1 << 20), n}
	w.mu.Lock()
	if w.listeners == nil {
		w.listeners = map[string]listener{}
	}
	w.listeners[addr] = l
	w.mu.Unlock()
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = n.server.Serve(l)
	}()
	t.Cleanup(func() {
		n.server.Stop()
		<-done
	})
	return n
}
