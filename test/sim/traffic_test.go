package sim

import (
	"context"
	"fmt"
	"maps"
	"net"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"google.golang.org/grpc"
	"google.golang.org/grpc/stats"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/ring"
)

// The kinds of cost, besides the names of gRPC methods. A method counts its messages in both
// directions, and their encoded size.
const (
	gossipPackets = "gossip, UDP packets"
	gossipStreams = "gossip, TCP connections"
	grpcWrites    = "gRPC, all writes" // includes the methods' messages, headers and keepalive pings
	viewBuilds    = "view builds"
)

type cost struct{ count, bytes float64 }

// costs maps each kind to its cost.
type costs map[string]cost

// per returns c divided by n.
func (c costs) per(n float64) costs {
	each := costs{}
	for kind, all := range c {
		each[kind] = cost{all.count / n, all.bytes / n}
	}
	return each
}

// messages returns the sum for all gRPC methods.
func (c costs) messages() (sum cost) {
	for kind, each := range c {
		if !strings.Contains(kind, " ") {
			sum = cost{sum.count + each.count, sum.bytes + each.bytes}
		}
	}
	return sum
}

func (c costs) String() string {
	var b strings.Builder
	for _, kind := range slices.Sorted(maps.Keys(c)) {
		fmt.Fprintf(&b, "\n  %-26s %9.1f %10.0f bytes", kind, c[kind].count, c[kind].bytes)
	}
	sum := c.messages()
	return b.String() + fmt.Sprintf("\n  %-26s %9.1f %10.0f bytes", "gRPC, all messages", sum.count, sum.bytes)
}

// meter adds up the costs of all members. It counts each message once.
type meter struct {
	connections atomic.Int64 // open gRPC connections

	mu    sync.Mutex
	total costs
}

func (m *meter) add(kind string, count, bytes int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := m.total[kind]
	m.total[kind] = cost{c.count + float64(count), c.bytes + float64(bytes)}
}

// take returns the costs since the previous call.
func (m *meter) take() costs {
	m.mu.Lock()
	defer m.mu.Unlock()
	total := m.total
	m.total = costs{}
	return total
}

// attach makes a process report to m. It also shrinks gRPC's buffers, because one test process holds
// both ends of every connection.
func (m *meter) attach(parts *daemon.Machine) {
	dial := parts.Dial
	parts.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := dial(ctx, addr)
		if err != nil {
			return nil, err
		}
		m.connections.Add(1)
		return meteredConn{conn, func(n int) { m.add(grpcWrites, 1, n) }, sync.OnceFunc(func() { m.connections.Add(-1) })}, nil
	}
	parts.Listeners.Gossip = meteredGossip{parts.Listeners.Gossip, m}
	parts.ServerOptions = []grpc.ServerOption{grpc.StatsHandler(m), grpc.ReadBufferSize(1 << 10), grpc.WriteBufferSize(4 << 10)}
	parts.DialOptions = []grpc.DialOption{grpc.WithReadBufferSize(1 << 10), grpc.WithWriteBufferSize(4 << 10)}
	parts.NewView = func(spec ring.Spec, table *ring.Members) (*ring.View, error) {
		m.add(viewBuilds, 1, 0)
		return ringtest.SharedView(spec, table)
	}
}

type methodKey struct{}

func (*meter) TagRPC(ctx context.Context, info *stats.RPCTagInfo) context.Context {
	return context.WithValue(ctx, methodKey{}, path.Base(info.FullMethodName))
}

func (m *meter) HandleRPC(ctx context.Context, s stats.RPCStats) {
	method, _ := ctx.Value(methodKey{}).(string)
	switch s := s.(type) {
	case *stats.InPayload:
		m.add(method, 1, s.WireLength)
	case *stats.OutPayload:
		m.add(method, 1, s.WireLength)
	}
}

func (*meter) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }

func (*meter) HandleConn(context.Context, stats.ConnStats) {}

// meteredConn reports the data in both directions of a dialed connection.
type meteredConn struct {
	net.Conn

	onData  func(bytes int)
	onClose func()
}

func (c meteredConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.onData(n)
	}
	return n, err
}

func (c meteredConn) Write(b []byte) (int, error) {
	c.onData(len(b))
	return c.Conn.Write(b)
}

func (c meteredConn) Close() error {
	c.onClose()
	return c.Conn.Close()
}

type meteredGossip struct {
	member.Transport

	meter *meter
}

func (g meteredGossip) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	g.meter.add(gossipPackets, 1, len(b))
	return g.Transport.WriteToAddress(b, to)
}

func (g meteredGossip) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return g.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

func (g meteredGossip) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	conn, err := g.Transport.DialAddressTimeout(to, timeout)
	if err != nil {
		return nil, err
	}
	g.meter.add(gossipStreams, 1, 0)
	return meteredConn{conn, func(n int) { g.meter.add(gossipStreams, 0, n) }, func() {}}, nil
}
