package member

import (
	"context"
	"net"
	"net/netip"
	"slices"

	"github.com/ringmod/ringmod/internal/sliceutil"
)

// A node without data cannot tell a new cluster from one whose other nodes are off. It may start a
// cluster, and takes that for the whole cluster once it has met most of its seeds. It reports the
// rest until each has responded, is a known member or is forgotten.
// So if most nodes lose their disks while the others are off, they act as a new cluster until those return.

// founding is the state of a node that has started a cluster without hearing from all its seeds.
type founding struct {
	Founder        bool     `json:"founder,omitempty"`
	MetMostSeeds   bool     `json:"met_most_seeds,omitempty"`
	ForgottenSeeds []string `json:"forgotten_seeds,omitempty"`
}

// updateFounding applies change and returns the result.
func (t *table) updateFounding(change func(*founding)) founding {
	t.mu.Lock()
	defer t.mu.Unlock()
	change(&t.founding)
	return t.founding
}

// MissingSeeds returns the seeds that this node has not heard from or of since it started a cluster.
func (m *Membership) MissingSeeds() []string {
	missing, _ := m.checkSeeds()
	return missing
}

// ForgetSeed stops waiting for the missing seeds with the given host or host:port, and reports whether there were any.
func (m *Membership) ForgetSeed(ctx context.Context, name string) bool {
	found := sliceutil.Filter(m.MissingSeeds(), func(seed string) bool {
		host, _, _ := net.SplitHostPort(seed)
		return seed == name || host == name
	})
	if len(found) == 0 {
		return false
	}
	m.updateFounding(func(f *founding) { f.ForgottenSeeds = slices.Concat(f.ForgottenSeeds, found) })
	m.saveHistory(ctx)
	return true
}

// checkSeeds updates the founding state. It returns the missing seeds, and whether most seeds have been met.
func (m *Membership) checkSeeds() (missing []string, metMost bool) {
	m.mu.Lock()
	state := m.founding
	m.mu.Unlock()
	if !state.Founder {
		return nil, true
	}
	report := m.rejoin.report.Load()
	if !report.resolved {
		missing = sliceutil.Filter(m.cfg.Seeds, func(seed string) bool { return !slices.Contains(state.ForgottenSeeds, seed) })
		return missing, state.MetMostSeeds || len(missing) == 0
	}
	missing, metMost = report.tally(m.Members(), state.ForgottenSeeds)
	if len(missing) == 0 {
		m.updateFounding(func(f *founding) { f.Founder, f.MetMostSeeds = false, false })
		return nil, true
	}
	state = m.updateFounding(func(f *founding) { f.MetMostSeeds = f.MetMostSeeds || metMost })
	return missing, state.MetMostSeeds
}

// hasForgottenAll reports whether there are other seeds, and an operator has forgotten each of them.
func (t *table) hasForgottenAll(s *seedReport) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(s.named) > 0 && !slices.ContainsFunc(s.named, func(sd seed) bool { return !slices.Contains(t.founding.ForgottenSeeds, sd.String()) })
}

// tally returns the seeds that have not been met, and whether most machines have been.
// Each address counts as one machine, and so does a name that does not resolve.
func (s *seedReport) tally(members []Status, forgotten []string) (missing []string, metMost bool) {
	met, unmet := make(map[string]bool), make(map[string]bool)
	if s.self {
		met["self"] = true
	}
	for _, sd := range s.named {
		name := sd.String()
		var absent []string
		if sd.err != nil {
			absent = append(absent, name)
		}
		for _, addr := range sd.addrs {
			if s.outcomes[addr] == reached || slices.ContainsFunc(members, func(m Status) bool { return m.mayGossipAt(addr) }) {
				met[addr.String()] = true
			} else {
				absent = append(absent, addr.String())
			}
		}
		if len(absent) == 0 || slices.Contains(forgotten, name) {
			continue
		}
		missing = append(missing, name)
		for _, machine := range absent {
			unmet[machine] = true
		}
	}
	return missing, len(met) > len(unmet)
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
