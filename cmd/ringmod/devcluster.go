package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync/atomic"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/work"
)

// devCluster runs the members of 'ringmod dev' in this process.
type devCluster struct {
	abortCtx context.Context //nolint:containedctx // canceling it aborts all members, including those started later
	fail     context.CancelCauseFunc
	out      io.Writer
	log      *slog.Logger
	members  []*devMember
}

// devMember is a node or gateway. The fields other than Options are replaced on each start.
type devMember struct {
	config.Options

	process         *daemon.Process
	killed          *atomic.Bool
	shutdown, abort context.CancelFunc // m.shutdown starts a graceful stop; m.abort ends the wait for active requests
	done            chan struct{}      // closed when the member has stopped
}

// start starts m, or restarts it on its previous addresses. Canceling ctx shuts it down.
func (c *devCluster) start(ctx context.Context, m *devMember) error {
	m.Join = nil
	for _, other := range c.members {
		if other != m && other.running() {
			m.Join = append(m.Join, other.GossipAddr)
		}
	}
	o, killed, done := m.Options, new(atomic.Bool), make(chan struct{})
	p, err := daemon.New(ctx, &o, daemon.Machine{}, slog.New(killableHandler{c.log.Handler(), killed}))
	if err != nil {
		return err
	}
	m.process, m.killed, m.done = p, killed, done
	m.saveAddrs(p.Listeners)
	ctx, shutdown := context.WithCancel(ctx)
	abortCtx, abort := context.WithCancel(c.abortCtx)
	m.shutdown, m.abort = shutdown, abort
	go func() {
		defer close(done)
		err := p.Run(ctx, abortCtx, func() {})
		p.Close()
		switch {
		case killed.Load():
		case err != nil:
			c.fail(fmt.Errorf("member %s: %w", p.ID, err))
		case ctx.Err() == nil:
			fmt.Fprintln(c.out, p.ID, "has left the cluster")
		}
	}()
	return nil
}

// saveAddrs records l's addresses in m for a restart, and clears m.Bootstrap.
func (m *devMember) saveAddrs(l *daemon.Listeners) {
	m.GossipAddr, m.AdminAddr, m.Bootstrap = l.Gossip.Addr().String(), l.Admin.Addr().String(), false
	if l.GRPC != nil {
		m.GRPCAddr = l.GRPC.Addr().String()
	}
	if l.HTTP != nil {
		m.HTTPAddr = l.HTTP.Addr().String()
	}
}

func (m *devMember) stop() {
	m.shutdown()
	<-m.done
}

// kill simulates 'kill -9': it stops the member without notifying the others.
func (m *devMember) kill() {
	m.killed.Store(true)
	m.process.CloseListeners()
	m.abort()
	m.stop()
}

func (m *devMember) running() bool {
	return m.done != nil && !work.IsClosed(m.done)
}

func (c *devCluster) member(id string) *devMember {
	if i := slices.IndexFunc(c.members, func(m *devMember) bool { return m.NodeID == id }); i >= 0 {
		return c.members[i]
	}
	return nil
}

// close stops all members and returns the failure that caused the shutdown, if any.
func (c *devCluster) close(ctx context.Context) error {
	c.fail(nil)
	for _, m := range c.members {
		if m.done != nil {
			<-m.done
		}
	}
	if err := context.Cause(ctx); !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

// killableHandler drops all log records once its member has been killed.
type killableHandler struct {
	slog.Handler

	killed *atomic.Bool
}

func (h killableHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return !h.killed.Load() && h.Handler.Enabled(ctx, level)
}

func (h killableHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return killableHandler{h.Handler.WithAttrs(attrs), h.killed}
}

func (h killableHandler) WithGroup(name string) slog.Handler {
	return killableHandler{h.Handler.WithGroup(name), h.killed}
}
