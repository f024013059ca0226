package member

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/ring"
)

const maxListedFailures = 3 // maximum number of failures listed in the text of JoinError

// outcome is the result of the attempts to join one address.
type outcome int

const (
	untried     outcome = iota
	reached             // the member tables were exchanged
	absent              // the host is up, but nothing listens on the port
	unreachable         // no response: a firewall, or a host that is off
	rejected            // the peer has another gossip key or cluster name, or is not a member
)

// seedReport is an immutable snapshot of the attempts to join the seeds (the --join addresses).
type seedReport struct {
	resolved bool                       // the seeds have been looked up
	self     bool                       // the seeds include this process
	first    bool                       // the first seed resolves to this process and to no other address of the same IP family
	addrs    []netip.AddrPort           // the resolved addresses of the seeds
	named    []seed                     // the seeds with their addresses, except those of this process
	refusals int                        // addresses that have rejected this process
	outcomes map[netip.AddrPort]outcome // join results for the seeds that are not known to be up
	failures []string                   // every failed address and lookup, with its cause
	blocked  bool                       // some address is unreachable or has rejected this process
}

func (s *seedReport) err() error {
	if len(s.failures) == 0 {
		return errors.New("no node in --join has responded yet")
	}
	text := strings.Join(s.failures[:min(len(s.failures), maxListedFailures)], "; ")
	if more := len(s.failures) - maxListedFailures; more > 0 {
		text += fmt.Sprintf("; and %d more", more)
	}
	return errors.New(text)
}

func (r *rejoiner) publish(wanted []netip.AddrPort) {
	s := &seedReport{resolved: true, addrs: r.seedAddrs, outcomes: make(map[netip.AddrPort]outcome), self: slices.ContainsFunc(r.seedAddrs, r.isOwn)}
	if len(r.seeds.all) > 0 {
		addrs := r.seeds.all[0].addrs
		s.first = slices.ContainsFunc(addrs, r.isOwn) && !slices.ContainsFunc(addrs, func(a netip.AddrPort) bool {
			return !r.isOwn(a) && a.Addr().Is4() == r.advertise.Addr().Is4()
		})
	}
	for _, addr := range slices.SortedFunc(slices.Values(wanted), netip.AddrPort.Compare) {
		a := r.attempts[addr]
		if slices.Contains(r.seedAddrs, addr) {
			s.outcomes[addr] = a.outcome
		}
		if a.cause != "" {
			s.failures = append(s.failures, addr.String()+": "+a.cause)
		}
		if a.outcome == rejected {
			s.refusals++
		}
		s.blocked = s.blocked || a.outcome == unreachable || a.outcome == rejected
	}
	for _, sd := range r.seeds.all {
		if sd.addrs = r.otherAddrs(sd); len(sd.addrs) > 0 || sd.err != nil {
			s.named = append(s.named, sd)
		}
		if sd.err != nil {
			s.failures = append(s.failures, sd.err.Error())
		}
	}
	r.report.Store(s)
}

// JoinError returns the reason why this process has not reached its cluster, or nil.
//
// A Joining node must not become Active until the result is nil, which means that the node has
// contacted an existing cluster or is allowed to start a new one. In other states, there is an
// error if the node has started a cluster and not met most of its seeds, if several members reject it
// and none accepts it, or if it knows no other member and a seed is unreachable or rejects it.
func (m *Membership) JoinError() error {
	if missing, metMost := m.checkSeeds(); !metMost {
		return fmt.Errorf("it started without data and has not heard from %s in --join", textfmt.List(missing))
	}
	// With a cluster key, certificates show which side is outdated.
	if seeds := m.rejoin.report.Load(); seeds.refusals > 1 && m.cfg.Keys == nil && len(m.others()) == 0 {
		return fmt.Errorf("%w: %w", identity.ErrLockedOut, seeds.err())
	}
	if m.joined.IsOpen() && m.knowsActiveNode() { // the usual case must be cheap, because status requests from every node end here
		return nil
	}
	// Load the report first, so that the member table reflects every join that the report shows.
	seeds := m.rejoin.report.Load()
	members := m.Members()
	if m.Entry().State != ring.Joining {
		if len(members) == 1 && seeds.blocked && !m.hasForgottenAll(seeds) {
			return seeds.err()
		}
		return nil
	}
	if m.admitted(seeds, members) {
		return nil
	}
	return seeds.err()
}

// knowsActiveNode reports whether the table has an Active node other than this one.
func (t *table) knowsActiveNode() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id := range t.records {
		if e, _ := t.members.Get(id); id != t.id && e.Role == ring.Node && e.State == ring.Active {
			return true
		}
	}
	return false
}

// admitted reports whether a Joining node has reached a cluster or is allowed to start one.
//
// A seed that is not running may belong to an existing cluster. A node with seeds therefore starts
// a cluster only if it is a seed itself, if a seed is another new (Joining) node, or if it knows
// another member (such as a gateway) and every seed has responded. The new nodes must also
// outnumber the seeds that are untried, are unreachable or reject this node. Unreachable seeds
// count because a host that is off looks like one behind a firewall; only the node listed as the
// first seed ignores them.
func (m *Membership) admitted(seeds *seedReport, members []Status) bool {
	if !m.joined.IsOpen() && (len(m.others()) > 0 || m.hasMerged() || m.knowsActiveNode()) {
		return false // the first exchange of member tables is in progress, or the remembered nodes are down
	}
	newNodes := 0
	for _, s := range members {
		switch e := s.Entry; {
		case e.Role != ring.Node:
		case e.State == ring.Active || e.State == ring.Leaving:
			return true
		case e.State == ring.Joining && s.Up:
			newNodes++
		}
	}
	return len(m.cfg.Seeds) == 0 || seeds.mayBootstrap(members, newNodes) && newNodes > seeds.uncertain(members)
}

func (s *seedReport) mayBootstrap(members []Status, newNodes int) bool {
	return s.resolved && (s.self || newNodes > 1 && s.reachedNode(members) || len(members) > 1 && s.reachedAll(members))
}

// uncertain counts the seeds that may belong to an existing cluster.
func (s *seedReport) uncertain(members []Status) (n int) {
	for addr, result := range s.outcomes {
		if !slices.ContainsFunc(members, isUpAt(addr)) && (result == untried || result == rejected || result == unreachable && !s.first) {
			n++
		}
	}
	return n
}

func isUpAt(addr netip.AddrPort) func(Status) bool {
	return func(m Status) bool { return m.Up && m.Gossip == addr }
}

// reachedAll reports whether every seed that has an address has responded.
func (s *seedReport) reachedAll(members []Status) bool {
	return !slices.ContainsFunc(s.addrs, func(addr netip.AddrPort) bool {
		return s.outcomes[addr] != reached && !slices.ContainsFunc(members, isUpAt(addr))
	})
}

// reachedNode reports whether any seed that is not known to be a gateway has responded.
func (s *seedReport) reachedNode(members []Status) bool {
	return slices.ContainsFunc(s.addrs, func(addr netip.AddrPort) bool {
		if i := slices.IndexFunc(members, isUpAt(addr)); i >= 0 {
			return members[i].Entry.Role == ring.Node
		}
		// An address that no member has may be a load balancer or a member's second address.
		return s.outcomes[addr] == reached && !slices.ContainsFunc(members, func(m Status) bool { return m.Gossip == addr })
	})
}
