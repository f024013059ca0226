package member

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"golang.org/x/sync/errgroup"

	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
)

// Names of the gossip ports, as shown to operators.
const (
	GossipTCP = "gossip-tcp"
	GossipUDP = "gossip-udp"
)

const (
	portProbeTick       = 5 * time.Second  // how often to check for ports that need a probe; a failing port is probed every time
	portProbeInterval   = 15 * time.Second // minimum time between probes of a working port
	portProbeSpacing    = 2 * time.Second  // in a large cluster, the probe interval is this duration multiplied by the number of other members
	maxConcurrentProbes = 16
	closedMinFailures   = 4                // consecutive failures before a port counts as closed
	closedAfter         = 20 * time.Second // how long a port must fail to count as closed; a dead member is detected sooner, unless most fail at once
)

// ClosedPort is a gossip port that is unreachable although its member is up.
type ClosedPort struct {
	Member, Port, Addr string
	Since              time.Time // time of the last successful probe, or else of the first probe
	Err                error     // nil if the probe timed out
}

// portMonitor tracks the reachability of other members' gossip ports. If only one of UDP and TCP is
// blocked, gossip merely slows down, so the problem would otherwise go unnoticed.
type portMonitor struct {
	mu  sync.Mutex
	all map[portKey]*portState
}

type portKey struct{ name, kind string } // name is the member's gossip name

type portState struct {
	member, addr string
	lastProbe    time.Time
	lastOK       time.Time // time of the last successful probe, or else of the first probe
	failures     int       // consecutive failed probes
	failingSince time.Time // time of the first of those failures
	err          error
}

// Closed returns the unreachable gossip ports of members that are up, sorted by member.
func (m *Membership) Closed() []ClosedPort {
	m.ports.mu.Lock()
	defer m.ports.mu.Unlock()
	var closed []ClosedPort
	for p, t := range m.ports.all {
		if t.failures >= closedMinFailures && time.Since(t.failingSince) >= closedAfter && m.Up(t.member) {
			closed = append(closed, ClosedPort{t.member, p.kind, t.addr, t.lastOK, t.err})
		}
	}
	slices.SortFunc(closed, func(a, b ClosedPort) int { return cmp.Or(cmp.Compare(a.Member, b.Member), cmp.Compare(a.Port, b.Port)) })
	return closed
}

func (m *Membership) probePorts(ctx context.Context, list *memberlist.Memberlist) {
	passes := task.Periodic(ctx, "port-probe")
	for work.Sleep(ctx, portProbeTick) == nil {
		var probes errgroup.Group
		probes.SetLimit(maxConcurrentProbes)
		others := m.others()
		m.ports.retain(others)
		for _, in := range others {
			to := gossipName(in.id, in.boot)
			for kind, probe := range map[string]func() error{
				GossipUDP: func() error {
					_, err := list.Ping(to, net.UDPAddrFromAddrPort(in.gossip))
					return err
				},
				// A member ignores a connection without data.
				GossipTCP: func() error {
					conn, err := m.cfg.Transport.DialTimeout(in.gossip.String(), tcpTimeout)
					if err == nil {
						_ = conn.Close()
					}
					return err
				},
				largePackets: func() error { return m.probeMTU(in.gossip) },
			} {
				interval := max(portProbeInterval, time.Duration(len(others))*portProbeSpacing)
				if kind == largePackets {
					interval *= mtuProbeFactor
				}
				if p := (portKey{to, kind}); m.ports.due(p, interval) {
					probes.Go(func() error {
						m.ports.record(p, in, probe())
						return nil
					})
				}
			}
		}
		_ = probes.Wait()
		passes.Succeeded()
	}
}

func (ps *portMonitor) retain(others []instance) {
	alive := make(map[string]bool, len(others))
	for _, in := range others {
		alive[gossipName(in.id, in.boot)] = true
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	maps.DeleteFunc(ps.all, func(p portKey, _ *portState) bool { return !alive[p.name] })
}

func (ps *portMonitor) due(p portKey, interval time.Duration) bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	t := ps.all[p]
	return t == nil || t.failures > 0 || time.Since(t.lastProbe) >= interval
}

// noteAck counts a direct response to memberlist's own probe as a probe of the UDP port.
func (ps *portMonitor) noteAck(name string) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if t := ps.all[portKey{name, GossipUDP}]; t != nil {
		t.lastOK, t.failures, t.err = time.Now(), 0, nil
		t.lastProbe = t.lastOK.Add(-portProbeTick) // the next probe starts at a tick, which must not be after the interval
	}
}

func (ps *portMonitor) record(p portKey, in instance, err error) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	now := time.Now()
	t := ps.all[p]
	if t == nil {
		t = &portState{lastOK: now}
		if ps.all == nil {
			ps.all = make(map[portKey]*portState)
		}
		ps.all[p] = t
	}
	t.member, t.addr, t.lastProbe = in.id, in.gossip.String(), now
	if err == nil {
		t.lastOK, t.failures, t.err = now, 0, nil
		return
	}
	if t.failures++; t.failures == 1 {
		t.failingSince = now
	}
	if t.err = err; isTimeout(err) {
		t.err = nil
	}
}

func isTimeout(err error) bool {
	_, unanswered := errors.AsType[memberlist.NoPingResponseError](err)
	timeout, ok := errors.AsType[net.Error](err)
	return unanswered || ok && timeout.Timeout()
}
