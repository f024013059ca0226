package member

import (
	"net/netip"
	"testing"

	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/ring"
)

// seedState is what a Joining node may know about one seed, and what that means for its admission.
type seedState struct {
	outcome outcome
	member  *Status

	cluster          bool // it proves that a cluster exists
	responded, node  bool // node: it has responded, and is not known to be a gateway or down
	votes, firstOnly int  // for starting a cluster; firstOnly is added at the first seed
}

func seedStates() map[string]seedState {
	member := func(role ring.Role, state ring.State, up bool) *Status {
		return &Status{Entry: ring.Member{Role: role, State: state}, Up: up}
	}
	return map[string]seedState{
		"untried":        {outcome: untried, votes: -1},
		"rejects":        {outcome: rejected, votes: -1},
		"unreachable":    {outcome: unreachable, votes: -1, firstOnly: 1},
		"not running":    {outcome: absent},
		"load balancer":  {outcome: reached, responded: true, node: true},
		"gateway":        {member: member(ring.Gateway, ring.Active, true), responded: true},
		"new node":       {member: member(ring.Node, ring.Joining, true), responded: true, node: true, votes: 1},
		"new node, down": {outcome: reached, member: member(ring.Node, ring.Joining, false), responded: true},
		"node that left": {outcome: untried, member: member(ring.Node, ring.Left, false), votes: -1},
		"active node":    {member: member(ring.Node, ring.Active, false), cluster: true},
		"leaving node":   {member: member(ring.Node, ring.Leaving, true), cluster: true},
	}
}

// admissionCase is one combination of the inputs of admitted.
type admissionCase struct {
	a, b                                  seedState
	joined, seeded, resolved, self, first bool
	stranger                              bool // a new node that is not a seed is up
}

func (c admissionCase) want(contact string) bool {
	votes := 1 + c.a.votes + c.b.votes
	if c.first {
		votes += c.a.firstOnly + c.b.firstOnly
	}
	if c.stranger {
		votes++
	}
	knowsNewNode := c.stranger || max(c.a.votes, c.b.votes) > 0
	knowsMember := c.stranger || c.a.member != nil || c.b.member != nil
	switch {
	case !c.joined && contact != "none": // the member table may be incomplete
		return false
	case c.a.cluster, c.b.cluster, !c.seeded:
		return true
	case !c.resolved, votes <= 0:
		return false
	}
	return c.self || knowsNewNode && (c.a.node || c.b.node) || knowsMember && c.a.responded && c.b.responded
}

func (c admissionCase) run(members *table) bool {
	m := &Membership{table: members, joined: work.NewLatch()}
	if c.joined {
		m.joined.Open()
	}
	if c.seeded {
		m.cfg.Seeds = []string{"a", "b"}
	}
	report := &seedReport{resolved: c.resolved, self: c.self, first: c.first, outcomes: map[netip.AddrPort]outcome{}}
	known := []Status{{Entry: ring.Member{Role: ring.Node, State: ring.Joining}, Up: true}}
	if c.stranger {
		known = append(known, known[0])
	}
	for port, s := range map[uint16]seedState{1: c.a, 2: c.b} {
		addr := netip.AddrPortFrom(netip.IPv6Loopback(), port)
		report.addrs, report.outcomes[addr] = append(report.addrs, addr), s.outcome
		if s.member != nil {
			known = append(known, Status{Entry: s.member.Entry, Up: s.member.Up, Gossip: addr})
		}
	}
	return m.admitted(report, known)
}

func TestNodeIsAdmittedOnlyByAClusterOrAMajorityOfNewNodes(t *testing.T) {
	t.Parallel()
	tables := map[string]*table{"none": newTestTable("n"), "gossip": newTestTable("n"), "merged": newTestTable("n"), "remembered": newTestTable("n")}
	tables["gossip"].alive["other"] = &instance{id: "other"}
	tables["merged"].merged = true
	if err := tables["remembered"].put(entry("other", 2)); err != nil {
		t.Fatal(err)
	}
	for contact, members := range tables {
		for nameA, a := range seedStates() {
			for nameB, b := range seedStates() {
				for bits := range 1 << 6 {
					c := admissionCase{a, b, bits&1 != 0, bits&2 != 0, bits&4 != 0, bits&8 != 0, bits&16 != 0, bits&32 != 0}
					if got := c.run(members); got != c.want(contact) {
						t.Fatalf("contact %q, seeds %q and %q, %+v: admitted = %t", contact, nameA, nameB, c, got)
					}
				}
			}
		}
	}
}
