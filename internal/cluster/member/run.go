package member

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	"github.com/ringmod/ringmod/ring"
)

const (
	sweepInterval         = 5 * time.Second
	saveInterval          = 10 * time.Second // between saves of member addresses; short, because a node may be killed and moved soon after it starts
	tcpTimeout            = 5 * time.Second  // for a connection to a gossip port
	shutdownNoticeTimeout = time.Second      // for announcing that this process is stopping
	leaveTimeout          = 5 * time.Second  // for announcing that this process is leaving the cluster permanently
	leaveLinger           = 2 * time.Second  // wait after leaving, to respond to probes in flight
)

// Run takes part in gossip until ctx is done. It then announces that the process is down, closes
// the transport and returns nil. The member keeps its place in the cluster; see Leave. Run returns
// an error if it cannot start, or one matching ErrDuplicate. It must be called only once.
func (m *Membership) Run(ctx context.Context) error {
	saved := m.persister.load(ctx)
	m.rejoin.addSaved(saved.Seeds)
	m.observe(saved.Epoch)
	m.restoreReplicas(saved.Replicas)
	m.restore(saved.history, m.advertise)
	err := m.write(ctx, func(e *ring.Member) { e.State = m.initialState(saved) })
	if err == nil {
		err = m.build(ctx)
	}
	if err != nil {
		return errors.Join(err, m.cfg.Transport.Shutdown())
	}
	if len(m.cfg.Seeds) == 0 && (m.Entry().State == ring.Active || len(saved.Seeds) == 0) {
		m.joined.Open()
	}
	list, err := memberlist.Create(m.gossipConfig())
	if err != nil {
		return errors.Join(fmt.Errorf("starting gossip: %w", err), m.cfg.Transport.Shutdown())
	}
	m.list.Store(list)

	running, cancel := context.WithCancel(ctx)
	defer cancel()
	var loops sync.WaitGroup
	loops.Go(func() { m.publish(running) })
	loops.Go(func() { m.maintainLocalEntry(running, list) })
	loops.Go(func() { m.housekeep(running) })
	loops.Go(func() { m.keepHistory(running) })
	loops.Go(func() { m.probePorts(running, list) })
	loops.Go(func() {
		m.rejoin.run(running, func(addr string) error {
			_, err := list.Join([]string{addr})
			return err
		})
	})
	select {
	case <-ctx.Done():
	case err = <-m.fatal:
	}
	cancel()
	m.stopped.Open()
	m.shutdown(list)
	loops.Wait()
	m.saveHistory(ctx)
	return err
}

func (m *Membership) initialState(saved Saved) ring.State {
	switch {
	case m.cfg.Entry.State != ring.Joining:
		return m.cfg.Entry.State
	case saved.State == 0 && saved.Epoch > 0: // saved by an older release that did not record the state
		return ring.Active
	case saved.State == 0 && len(m.cfg.Seeds) == 0:
		return ring.Active
	case saved.State == 0 || saved.State.IsTombstone():
		return ring.Joining
	default:
		return saved.State
	}
}

// shutdown stops gossip and notifies other members, so they need not wait for failure detection.
func (m *Membership) shutdown(list *memberlist.Memberlist) {
	m.leaving.lock()
	defer m.leaving.unlock()
	m.listClosed = true
	if err := list.Leave(shutdownNoticeTimeout); err != nil {
		m.log.Debug("failed to announce shutdown", "err", err)
	}
	if err := list.Shutdown(); err != nil {
		m.log.Warn("failed to shut down gossip", "err", err)
	}
}

// Leave permanently removes this member, which must have handed over its data. It announces the
// state Left and waits 2 s to respond to probes in flight. Run continues until its context is done.
func (m *Membership) Leave(ctx context.Context) error {
	if err := m.SetState(ctx, ring.Left); err != nil {
		return err
	}
	list := m.list.Load()
	if list == nil {
		return nil
	}
	if err := m.announceLeave(ctx, list); err != nil {
		return fmt.Errorf("announcing departure to other members: %w", err)
	}
	return work.Sleep(ctx, leaveLinger)
}

func (m *Membership) announceLeave(ctx context.Context, list *memberlist.Memberlist) error {
	m.broadcastMeta(ctx, list, leaveTimeout)
	m.leaving.lock()
	defer m.leaving.unlock()
	if m.listClosed {
		return nil
	}
	return list.Leave(leaveTimeout)
}

func (m *Membership) housekeep(ctx context.Context) {
	last := time.Now()
	passes := task.Periodic(ctx, "member-sweep")
	for work.Sleep(ctx, sweepInterval) == nil {
		// Time during which this process was suspended must not count as others' downtime.
		dt := min(time.Since(last), 2*sweepInterval)
		last = time.Now()
		for _, e := range m.sweep(dt, m.cfg.OutAfter) {
			if e.Role != ring.Node || m.cfg.MayForget == nil || m.cfg.MayForget(ctx, e) {
				m.forgetOverdue(ctx, e)
			}
		}
		if m.keys != nil {
			m.keys.refresh(ctx)
		}
		passes.Succeeded()
	}
}

// gossipConfig returns memberlist's configuration. With these measured values, a dead member is
// detected in 9 to 12 s, and a 300 ms round trip with 20% packet loss causes no false positives.
func (m *Membership) gossipConfig() *memberlist.Config {
	c := memberlist.DefaultLANConfig()
	c.Name = gossipName(m.id, m.boot)
	c.Label = m.cfg.Cluster
	c.Transport = m.cfg.Transport
	c.AdvertiseAddr = m.advertise.Addr().String()
	c.AdvertisePort = int(m.advertise.Port())
	c.BindAddr, c.BindPort = c.AdvertiseAddr, c.AdvertisePort
	c.ProbeInterval, c.ProbeTimeout = 1500*time.Millisecond, 800*time.Millisecond
	c.SuspicionMult = 4
	c.RetransmitMult = 8 // with 4, gossip alone failed to converge in 7 of 40 starts of an 8-member cluster; with 6 it always converged, so 8 leaves a margin
	c.PushPullInterval = 15 * time.Second
	c.GossipToTheDeadTime = time.Minute
	c.TCPTimeout = tcpTimeout
	if m.keys != nil {
		c.Keyring = m.keys.ring
	}
	d := delegate{m}
	c.Delegate, c.Events, c.Alive, c.Ping = d, d, d, d
	c.LogOutput = newLogWriter(m.log)
	return c
}
