package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync/atomic"

	"github.com/ringmod/ringmod/internal/daemon"
)

// trial is the members of a cluster in this process. They can end and start again one by one.
type devCluster struct {
	abortCtx context.Context //nolint:containedctx // ends all members at once, also those that start later
	fail     context.CancelCauseFunc
	out      io.Writer
	log      *slog.Logger
	members  []*devMember
}

// trialMember is a member in all its lives. What follows the settings is of the last one.
type devMember struct {
	daemon.Options

	process         *daemon.Process
	killed          *atomic.Bool
	shutdown, abort context.CancelFunc // in order, and at once
	done            chan struct{}      // closed when all of it has ended
}

// start begins a life of a member, at the addresses of the one before. The end of ctx ends it.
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

// settle keeps the addresses that the member has got. It founds no cluster a second time.
func (m *devMember) saveAddrs(l *daemon.Listeners) {
	m.GossipAddr, m.AdminAddr, m.Bootstrap = l.Gossip.Addr().String(), l.Admin.Addr().String(), false
	if l.GRPC != nil {
		m.GRPCAddr = l.GRPC.Addr().String()
	}
	if l.HTTP != nil {
		m.HTTPAddr = l.HTTP.Addr().String()
	}
}

// stop ends a member in order.
func (m *devMember) stop() {
	m.shutdown()
	<-m.done
}

// kill ends a member as 'kill -9' does: no other hears a word.
func (m *devMember) kill() {
	m.killed.Store(true)
	m.process.CloseListeners()
	m.abort()
	m.stop()
}

func (m *devMember) running() bool {
	if m.done == nil {
		return false
	}
	select {
	case <-m.done:
		return false
	default:
		return true
	}
}

// member returns the one of that id, nil where there is none.
func (c *devCluster) member(id string) *devMember {
	if i := slices.IndexFunc(c.members, func(m *devMember) bool { return m.NodeID == id }); i >= 0 {
		return c.members[i]
	}
	return nil
}

// close ends all members and returns why they had to, nil where that was asked for.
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

// untilKilled is a log that ends with the process that writes it.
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
