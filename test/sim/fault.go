package sim

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
)

// cut is a network partition that blocks traffic from one group of machines to another.
type cut struct {
	from, to []*machine
	both     bool
	kind     membertest.Kind
	upstream bool // the destination is upstream; the "to" field is ignored
}

func (c cut) String() string {
	arrow, to := " > ", ids(c.to)
	if c.both {
		arrow = " | "
	}
	if c.upstream {
		to = "upstream"
	}
	what := map[membertest.Kind]string{membertest.All: "all", membertest.Packets: "udp", membertest.Streams: "tcp"}[c.kind]
	return fmt.Sprintf("%s%s%s (%s)", ids(c.from), arrow, to, what)
}

func ids(all []*machine) string {
	var names []string
	for _, m := range all {
		names = append(names, m.id)
	}
	return strings.Join(names, " ")
}

// addCut starts a network partition.
func (w *World) addCut(c cut) {
	w.cuts = append(w.cuts, c)
	w.applyCuts()
	w.journal.beginEpoch(2) // counts as two disturbances (invariant I3 in doc.go), because both sides may fetch
}

// removeCut ends a network partition.
func (w *World) removeCut(c cut) {
	w.cuts = slices.DeleteFunc(w.cuts, func(other cut) bool { return other.String() == c.String() })
	w.applyCuts()
	w.journal.beginEpoch(1)
}

// applyCuts rebuilds the network's rules from w.cuts, and isolates machines that are powered off.
func (w *World) applyCuts() {
	w.net.Heal()
	for _, c := range w.cuts {
		w.applyCut(c)
	}
	for _, m := range w.machines {
		if m.off {
			w.net.Isolate(membertest.Host(m.host))
		}
	}
}

func (w *World) applyCut(c cut) {
	to := hosts(c.to)
	if c.upstream {
		to = []netip.AddrPort{membertest.Host(w.origin.host)}
	}
	for _, a := range hosts(c.from) {
		for _, b := range to {
			w.net.Cut(a, b, c.kind)
			if c.both {
				w.net.Cut(b, a, c.kind)
			}
		}
	}
}

func hosts(all []*machine) []netip.AddrPort {
	var addrs []netip.AddrPort
	for _, m := range all {
		addrs = append(addrs, membertest.Host(m.host))
	}
	return addrs
}

// freeze suspends a process, like SIGSTOP.
func (w *World) freeze(m *machine) {
	m.frozen = true
	w.net.Freeze(m.host)
	w.journal.beginEpoch(1)
}

// thaw resumes a frozen process.
func (w *World) thaw(m *machine) {
	if !m.frozen {
		return
	}
	m.frozen = false
	w.net.Thaw(m.host)
	w.journal.beginEpoch(1)
}

// restart powers a stopped machine on and starts a new process on it. It first waits until the
// previous process has released its addresses.
func (w *World) restart(m *machine) {
	if n := len(m.ended); n > 0 {
		<-m.ended[n-1].down
	}
	if m.off {
		// A real host resets the connections from before a power failure, and clients then open new ones. Here they would hang.
		w.clients.closeIdle(m)
	}
	m.off = false
	w.applyCuts()
	w.run(m)
}

// move assigns a new address to a stopped machine.
func (w *World) move(m *machine) {
	b := m.host.As4()
	b[2] += 2 // the third byte starts at 0; adding 2 skips the value 1, which is reserved for clients
	m.host = netip.AddrFrom4(b)
	w.byHost.Store(m.host, m.id)
	w.applyCuts()
}

// heal ends the faults of upstream, the network and the disks, and thaws frozen machines. It
// restarts stopped machines, except those that are permanently gone.
func (w *World) heal() {
	w.setUpstreamState(-1, upstreamOK)
	w.cuts = nil
	w.origin.setFaults(nil)
	for _, id := range w.order {
		m := w.machines[id]
		w.thaw(m)
		m.disk.failWrites.Store(false)
		m.disk.failReads.Store(false)
		m.disk.resume()
		if m.running == nil && !m.gone {
			w.restart(m)
		}
	}
	w.applyCuts()
	w.journal.beginEpoch(1)
}

// setUpstreamState sets upstream's behavior for module mod, or for all modules if mod is -1.
func (w *World) setUpstreamState(mod int, state upstreamState) {
	w.origin.setState(mod, state)
	w.journal.beginEpoch(0)
}
