package member

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/testing/memconn"
)

// grpcNetwork is an in-memory network of gRPC servers.
type grpcNetwork struct {
	t         *testing.T
	mu        sync.Mutex // guards listeners
	listeners map[string]*memconn.Listener
}

func newGRPCNetwork(t *testing.T) *grpcNetwork {
	t.Helper()
	return &grpcNetwork{t: t, listeners: make(map[string]*memconn.Listener)}
}

// serve runs a gRPC server at addr until stop is called or the test ends.
func (p *grpcNetwork) serve(addr string, register func(grpc.ServiceRegistrar), options ...grpc.ServerOption) (stop func()) {
	l := memconn.Listen(1 << 16)
	p.mu.Lock()
	p.listeners[addr] = l
	p.mu.Unlock()
	server := grpc.NewServer(append(wire.ServerOptions(&wire.Pool{}), options...)...)
	register(server)
	done := make(chan error, 1)
	go func() { done <- server.Serve(l) }()
	stop = sync.OnceFunc(func() {
		p.mu.Lock()
		delete(p.listeners, addr)
		p.mu.Unlock()
		server.Stop()
		<-done
	})
	p.t.Cleanup(stop)
	return stop
}

// serveMember serves the ClusterService of m at its gRPC address.
func (p *grpcNetwork) serveMember(m *proc) (stop func()) {
	return p.serve(m.Entry().Addr, func(r grpc.ServiceRegistrar) { Register(r, m.Membership) })
}

func (p *grpcNetwork) dial(ctx context.Context, addr string) (net.Conn, error) {
	p.mu.Lock()
	l := p.listeners[addr]
	p.mu.Unlock()
	if l == nil {
		return nil, errors.New("connection refused")
	}
	return l.DialContext(ctx)
}

// follower is a running Follower with its log.
type follower struct {
	*Follower
	logs *logBuffer
}

func (p *grpcNetwork) follow(edit func(*FollowerConfig), from ...string) *follower {
	p.t.Helper()
	f := &follower{logs: &logBuffer{}}
	cfg := FollowerConfig{Cluster: "test", From: from, Dial: p.dial, Logger: slog.New(slog.NewTextHandler(f.logs, nil))}
	if edit != nil {
		edit(&cfg)
	}
	var err error
	if f.Follower, err = NewFollower(cfg); err != nil {
		p.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(p.t.Context())
	done := make(chan error)
	go func() { done <- f.Run(ctx) }()
	p.t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			p.t.Error(err)
		}
		if p.t.Failed() {
			f.logs.mu.Lock()
			defer f.logs.mu.Unlock()
			p.t.Logf("log of the follower:\n%s", f.logs.b.String())
		}
	})
	return f
}

// up returns the space-separated IDs of the members that are up.
func (f *follower) up() string {
	var ids []string
	for _, s := range f.Members() {
		if s.Up {
			ids = append(ids, s.Entry.ID)
		}
	}
	return strings.Join(ids, " ")
}

func (f *follower) agrees(p *proc) bool { return f.View().Digest() == p.View().Digest() }

const firstAddr = "10.0.0.1:8082"
