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
)

// The ports of gossip, as operators read them.
const (
	GossipTCP = "gossip-tcp"
	GossipUDP = "gossip-udp"
)

const (
	portProbeTick       = 5 * time.Second        // between looks at what is due; ports that fail are at each
	portProbeInterval   = 15 * time.Second       // that each member is tried, or more seldom where there are many
	portProbeSpacing    = 500 * time.Millisecond // between members, on average
	maxConcurrentProbes = 16
	closedMinFailures   = 4                // in a row: fewer may be chance
	closedAfter         = 20 * time.Second // by then a member that has died is known to be down
)

// ClosedPort is one of another member that cannot be reached though the member is up.
type ClosedPort struct {
	Member, Port, Addr string
	Since              time.Time // when it could be reached last, or was tried first
	Err                error     // nil: nothing came back
}

// portWatch knows the ports of the other members. Gossip gets along with UDP or TCP alone, and tells
// neither: it only becomes slow.
type portMonitor struct {
	mu  sync.Mutex
	all map[portKey]*portState
}

type portKey struct{ name, kind string } // name is that in gossip

type portState struct {
	member, addr string
	lastProbe    time.Time // when it was tried
	lastOK       time.Time // when it could be reached last, or was tried first
	failures     int       // since then
	failingSince time.Time // when the first of them was
	err          error
}

// Closed returns the ports that cannot be reached, sorted by member.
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

// tryPorts tries the ports of all members that are alive, again and again until ctx is done.
func (m *Membership) probePorts(ctx context.Context, list *memberlist.Memberlist) {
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
				// A claim to the id of another member means nothing to that one, of whatever version.
				GossipTCP: func() error {
					return list.SendReliable(&memberlist.Node{Name: to, Addr: in.gossip.Addr().AsSlice(), Port: in.gossip.Port()},
						claim{m.id, bootNumber(m.boot), bootNumber(in.boot), time.Since(m.started)}.encode())
				},
			} {
				if p := (portKey{to, kind}); m.ports.due(p, max(portProbeInterval, time.Duration(len(others))*portProbeSpacing)) {
					probes.Go(func() error {
						m.ports.record(p, in, probe())
						return nil
					})
				}
			}
		}
		_ = probes.Wait()
	}
}

// forget leaves what is known of these.
func (ps *portMonitor) retain(others []instance) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	maps.DeleteFunc(ps.all, func(p portKey, _ *portState) bool {
		return !slices.ContainsFunc(others, func(in instance) bool { return gossipName(in.id, in.boot) == p.name })
	})
}

func (ps *portMonitor) due(p portKey, interval time.Duration) bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	t := ps.all[p]
	return t == nil || t.failures > 0 || time.Since(t.lastProbe) >= interval
}

// note keeps what came of a try.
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

// isSilence tells of an error that says only that nothing came back.
func isTimeout(err error) bool {
	_, unanswered := errors.AsType[memberlist.NoPingResponseError](err)
	timeout, ok := errors.AsType[net.Error](err)
	return unanswered || ok && timeout.Timeout()
}
