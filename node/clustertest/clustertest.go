// Package clustertest provides an in-memory cluster for testing peer protocols. Nodes can be
// started, stopped and partitioned.
package clustertest

import (
	"context"
	"errors"
	"net"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/ringmod/ringmod/internal/testing/memconn"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/ring"
)

// Cluster is a set of nodes that communicate over in-memory gRPC connections, for use in a synctest
// bubble.
type Cluster struct {
	t       *testing.T
	view    *ring.View
	changed work.Broadcast

	mu    sync.Mutex
	nodes map[string]*memconn.Listener // running nodes
	sides map[string]int
}

// New returns a cluster with the given members, none of which is running yet.
func New(t *testing.T, ids ...string) *Cluster {
	t.Helper()
	var members []ring.Member
	for _, id := range ids {
		members = append(members, ringtest.Node(id, "r"))
	}
	return &Cluster{t: t, view: ringtest.View(t, members...), nodes: map[string]*memconn.Listener{}, sides: map[string]int{}}
}

// View returns the placement.
func (c *Cluster) View() *ring.View { return c.view }

// Changed returns a channel that is closed at the next node start, node stop or call of Split.
func (c *Cluster) Changed() <-chan struct{} { return c.changed.Wait() }

func (c *Cluster) change(apply func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	apply()
	c.changed.Notify()
}

// Split moves nodes to the given side of a network partition. Nodes reach only those on the same
// side; all start on side 0.
func (c *Cluster) Split(side int, ids ...string) {
	c.change(func() {
		for _, id := range ids {
			c.sides[id] = side
		}
	})
}

// Start starts node id by calling run and serving gRPC, until stop is called or the test ends.
func (c *Cluster) Start(id string, server *grpc.Server, run func(context.Context) error) (stop func()) {
	listener := memconn.Listen(1 << 16)
	ctx, cancel := context.WithCancel(c.t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = run(ctx) })
	running.Go(func() { _ = server.Serve(listener) })
	stop = sync.OnceFunc(func() {
		c.change(func() { delete(c.nodes, id) })
		cancel()
		server.Stop()
		running.Wait()
	})
	c.t.Cleanup(stop)
	c.change(func() { c.nodes[id] = listener })
	return stop
}

// Dialer connects one node to the others.
type Dialer struct {
	cluster *Cluster
	from    string
}

// From returns the Dialer that the given node uses to reach the others.
func (c *Cluster) From(id string) Dialer { return Dialer{c, id} }

func (d Dialer) listener(id string) *memconn.Listener {
	d.cluster.mu.Lock()
	defer d.cluster.mu.Unlock()
	if d.cluster.sides[id] != d.cluster.sides[d.from] {
		return nil
	}
	return d.cluster.nodes[id]
}

// Usable reports whether a node is running and reachable.
func (d Dialer) Usable(id string) bool { return d.listener(id) != nil }

var errDown = errors.New("node is unreachable")

// Conn returns a new connection to a node. The connection breaks when that node stops or is
// partitioned from this one.
func (d Dialer) Conn(id string) (grpc.ClientConnInterface, error) {
	conn, err := grpc.NewClient("passthrough:///"+id, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			listener := d.listener(id)
			if listener == nil {
				return nil, errDown
			}
			conn, err := listener.DialContext(ctx)
			if err == nil {
				go d.closeWhenUnreachable(id, conn)
			}
			return conn, err
		}))
	if err != nil {
		return nil, err
	}
	d.cluster.t.Cleanup(func() { _ = conn.Close() })
	return conn, nil
}

// closeWhenUnreachable closes conn as soon as the given node becomes unreachable.
func (d Dialer) closeWhenUnreachable(id string, conn net.Conn) {
	for changed := d.cluster.Changed(); d.Usable(id); changed = d.cluster.Changed() {
		select {
		case <-changed:
		case <-d.cluster.t.Context().Done():
			return
		}
	}
	_ = conn.Close()
}
