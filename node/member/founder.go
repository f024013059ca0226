package member

import (
	"net"
	"net/netip"
	"slices"
	"strconv"
)

// A node without data cannot tell a new cluster from one whose other nodes are off. It may start a
// cluster, but reports its other seeds until each has responded or is a known member.

func (t *table) setFounder(founder bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.founder = founder
}

// unmetSeeds returns the seeds from which the founder of a cluster has yet to hear.
func (m *Membership) unmetSeeds() (unmet []string) {
	m.mu.Lock()
	founder := m.founder
	m.mu.Unlock()
	if !founder {
		return nil
	}
	report, members := m.rejoin.report.Load(), m.Members()
	if !report.resolved {
		return m.cfg.Seeds
	}
	isUnmet := func(addr netip.AddrPort) bool {
		return report.outcomes[addr] != reached && !slices.ContainsFunc(members, func(s Status) bool { return s.mayGossipAt(addr) })
	}
	for _, sd := range report.named {
		if sd.err != nil || slices.ContainsFunc(sd.addrs, isUnmet) {
			unmet = append(unmet, net.JoinHostPort(sd.host, strconv.Itoa(int(sd.port))))
		}
	}
	if len(unmet) == 0 {
		m.setFounder(false)
	}
	return unmet
}

// otherAddrs returns the addresses of a seed that stand for other members. If it has some of the
// advertised IP family, the rest are taken for second addresses of the same members.
func (r *rejoiner) otherAddrs(sd seed) []netip.AddrPort {
	sameFamily := func(a netip.AddrPort) bool { return a.Addr().Is4() == r.advertise.Addr().Is4() }
	return slices.DeleteFunc(slices.Clone(sd.addrs), func(a netip.AddrPort) bool {
		return r.isOwn(a) || !sameFamily(a) && slices.ContainsFunc(sd.addrs, sameFamily)
	})
}

// mayGossipAt reports whether addr is the member's gossip address or, if that is unknown, has the IP
// of its gRPC address.
func (s Status) mayGossipAt(addr netip.AddrPort) bool {
	grpcAddr, _ := netip.ParseAddrPort(s.Entry.Addr)
	return s.Gossip == addr || !s.Gossip.IsValid() && !s.Up && grpcAddr.Addr() == addr.Addr()
}
