package sim

import (
	"cmp"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/daemon"
	"github.com/ringmod/ringmod/node/member/membertest"
	"github.com/ringmod/ringmod/ring"
)

// Ports of every host.
const (
	httpPort   = 8080
	adminPort  = 8081
	grpcPort   = 8082
	gossipPort = 8083
)

// converging is the time allowed for membership to converge after all faults have ended (invariant I5).
const convergeTimeout = time.Minute

// machine is where a member runs, with what outlives its processes.
type machine struct {
	id, region, zone string
	role             ring.Role
	host             netip.Addr
	disk             *disk
	logs             *logBuffer

	boots       atomic.Int64 // clients read it while it grows
	running     *process     // nil while there is none
	frozen      bool
	off         bool       // without power
	gone        bool       // for good: lost or left
	state       ring.State // as the node had it last, 0 before
	forgotten   bool       // by the others
	forgottenBy int        // how many of these have forgotten it so far
	ended       []*process
}

// node reports whether the machine holds data.
func (m *machine) isNode() bool { return m.role == ring.Node }

// World is a cluster in virtual time. Its methods are for one goroutine, that of the
// test; what runs inside has locks of its own.
type World struct {
	t       *testing.T
	net     *membertest.Network
	origin  *fakeUpstream
	sumdb   *fakeSumdb
	spec    ring.Spec
	journal *journal
	start   time.Time
	clients *clients

	// configure changes the settings of a process before it starts; nil = no changes.
	configure func(*process, *daemon.Options, *daemon.Machine)

	modes     map[string]ring.FetchMode // by region; set before the first process starts
	operator  *membertest.Transport     // of admin commands; see admitOperator
	machines  map[string]*machine
	order     []string // of machines: as they were added
	cuts      []cut
	dir       string   // of the disks
	memory    int64    // of a gateway, in bytes; 0 = what it takes by itself
	diskLimit int64    // of a disk, likewise none
	pullRate  int64    // of pulls, in bytes per second; 0 = what copies take by themselves
	timeline  []string // what happened
	byHost    sync.Map // ids of machines by netip.Addr
}

// newWorld returns an empty world; it must be made in a bubble, and ended with end.
func newWorld(t *testing.T, seed uint64, spec ring.Spec) *World {
	t.Helper()
	net := membertest.New(seed)
	sumdb, err := newFakeSumdb()
	if err != nil {
		t.Fatal(err)
	}
	dir, err := makeTempDir()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	w := &World{
		t: t, net: net, origin: newFakeUpstream(net, netip.AddrFrom4([4]byte{10, 9, 9, 9})), sumdb: sumdb,
		spec: spec, start: time.Now(), dir: dir, machines: make(map[string]*machine),
	}
	w.journal = newJournal(w)
	w.origin.holders = w.journal.holders
	w.clients = newClients(w)
	return w
}

// delays sets the time of one way inside a region and between regions.
func (w *World) setDelays(near, far time.Duration) {
	w.net.SetDelays(func(from, to netip.Addr) time.Duration {
		a, b := from.As4(), to.As4()
		if a[1] == b[1] {
			return near
		}
		return far
	})
}

// since returns the virtual time since the beginning.
func (w *World) elapsed() time.Duration { return time.Since(w.start) }

// add makes a machine known. Its address tells its region, so that clients, which are
// in the network of their gateway, are as far away as it is.
func (w *World) add(id, region, zone string, role ring.Role) *machine {
	w.t.Helper()
	if w.machines[id] != nil {
		w.t.Fatalf("machine %s is there already", id)
	}
	number := byte(len(w.order) + 1)
	m := &machine{
		id: id, region: region, zone: zone, role: role,
		host: netip.AddrFrom4([4]byte{10, regionNumber(region), 0, number}),
		logs: new(logBuffer),
	}
	m.disk = newDisk(filepath.Join(w.dir, id))
	m.disk.limit = w.diskLimit
	w.machines[id] = m
	w.byHost.Store(m.host, id)
	w.order = append(w.order, id)
	return m
}

// regionNumber is 1 for r1 and so on.
func regionNumber(region string) byte {
	var n byte
	if _, err := fmt.Sscanf(region, "r%d", &n); err != nil {
		panic(err)
	}
	return n
}

// each returns the machines of a role, in the order they were added.
func (w *World) withRole(role ring.Role) []*machine {
	var all []*machine
	for _, id := range w.order {
		if m := w.machines[id]; m.role == role {
			all = append(all, m)
		}
	}
	return all
}

// nodes returns the nodes of a region, of all regions for "".
func (w *World) nodes(region string) []*machine {
	return slices.DeleteFunc(w.withRole(ring.Node), func(m *machine) bool { return region != "" && m.region != region })
}

// gateways returns all gateways.
func (w *World) gateways() []*machine { return w.withRole(ring.Gateway) }

// gatewaysUp returns the gateways that have a process.
func (w *World) gatewaysUp() []*machine {
	return slices.DeleteFunc(w.gateways(), func(m *machine) bool { return m.running == nil })
}

// regions returns the names of all regions, sorted.
func (w *World) regions() []string {
	var all []string
	for _, m := range w.machines {
		all = append(all, m.region)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// seeds returns where a process finds the others: the first two nodes. Who replaces an
// empty machine and knows no other any more is given two that are not gone for good, as
// a fellow that has moved as well could not find it either.
func (w *World) seeds(joiner *machine) []string {
	nodes := w.nodes("")
	if joiner.isNode() && joiner.boots.Load() > 1 && !joiner.disk.hasSavedSeeds() {
		nodes = slices.DeleteFunc(nodes, func(m *machine) bool { return m == joiner || m.gone })
	}
	var all []string
	for _, m := range nodes[:min(2, len(nodes))] {
		all = append(all, netip.AddrPortFrom(m.host, gossipPort).String())
	}
	return all
}

// run starts a process on the machine.
func (w *World) run(m *machine) {
	w.t.Helper()
	if m.running != nil {
		w.t.Fatalf("%s runs already", m.id)
	}
	m.boots.Add(1)
	p, err := w.boot(m)
	if err != nil {
		w.t.Fatalf("starting %s: %v", m.id, err)
	}
	m.running, m.forgotten, m.gone = p, false, false
	w.journal.beginEpoch(1)
}

// life returns the state of a node as it has it now, or had last.
func (m *machine) currentState() ring.State {
	if p := m.running; p != nil && p.Process != nil {
		m.state = p.Membership.Entry().State
	}
	return cmp.Or(m.state, ring.Active)
}

// watching is how often watch looks.
const watchInterval = time.Second

// sleep passes time, and sees meanwhile how the states of the nodes change, and which
// have left.
func (w *World) sleep(d time.Duration) {
	for end := time.Now().Add(d); time.Until(end) > 0; w.watch() {
		time.Sleep(min(watchInterval, time.Until(end)))
	}
}

func (w *World) watch() {
	changed := false
	for _, m := range w.nodes("") {
		was := m.state
		changed = m.currentState() != was && m.boots.Load() > 0 || changed
		if p := m.running; p != nil {
			select {
			case <-p.NodeRole.Life.Gone():
				w.logEvent("%s has left", m.id)
				m.gone = true
				w.stop(m)
			default:
			}
		} else if m.gone && !m.forgotten {
			n := w.countForgotten(m)
			changed = n != m.forgottenBy || changed // placement has changed for some
			m.forgottenBy, m.forgotten = n, n == len(w.live())
		}
	}
	if changed {
		w.journal.beginEpoch(1)
	}
}

// forgetters returns how many of the others have forgotten a machine.
func (w *World) countForgotten(m *machine) (n int) {
	for _, p := range w.live() {
		if e, known := p.Membership.Member(m.id); !known || e.State.IsTombstone() {
			n++
		}
	}
	return n
}

// live returns the processes that run, frozen ones too.
func (w *World) live() []*process {
	var all []*process
	for _, id := range w.order {
		if p := w.machines[id].running; p != nil {
			all = append(all, p)
		}
	}
	return all
}

// disagreement tells what keeps the members from seeing and placing alike; "" for
// nothing.
func (w *World) disagreement() string {
	live := w.live()
	for _, p := range live {
		if p.m.currentState() == ring.Joining {
			return p.m.id + " is still joining"
		}
		var down []string
		for _, other := range live {
			if !p.Membership.Up(other.m.id) {
				down = append(down, other.m.id)
			}
		}
		if len(down) > 0 {
			return fmt.Sprintf("%s does not see %s", p.m.id, strings.Join(down, " "))
		}
		if id := p.outdatedNode(live); id != "" {
			return fmt.Sprintf("%s has not placed %s as it is", p.m.id, id)
		}
		a, b := p.Membership.View(), live[0].Membership.View()
		if a.Digest() != b.Digest() {
			return fmt.Sprintf("%s places by %016x (%d), %s by %016x (%d)", p.m.id, a.Digest(), a.Seq(), live[0].m.id, b.Digest(), b.Seq())
		}
	}
	return ""
}

// behind returns a node whose state is not what the view of p has: views are built a
// moment later.
func (p *process) outdatedNode(live []*process) string {
	view := p.Membership.View()
	for _, other := range live {
		if i, in := view.Find(other.m.id); other.m.isNode() && (!in || view.Member(i).State != other.m.currentState()) {
			return other.m.id
		}
	}
	return ""
}

// converge waits until all see all and place alike, and returns how long it took.
func (w *World) converge(limit time.Duration) (time.Duration, error) {
	begin := time.Now()
	for {
		w.watch()
		why := w.disagreement()
		if why == "" {
			return time.Since(begin), nil
		}
		if time.Since(begin) > limit {
			return 0, fmt.Errorf("no one view within %s: %s", limit, why)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// end kills everything and waits until nothing is left, which is for the bubble to
// see. It returns what was left open.
func (w *World) shutdown() []string {
	if w.operator != nil {
		_ = w.operator.Shutdown()
	}
	w.clients.shutdown()
	for _, id := range w.order {
		w.thaw(w.machines[id])
	}
	for _, p := range w.live() {
		w.kill(p.m)
	}
	time.Sleep(2 * time.Minute) // for timers, of memberlist above all
	var violations []string
	for _, id := range w.order {
		for _, p := range w.machines[id].ended {
			<-p.done
			violations = append(violations, p.leaks()...)
		}
		violations = append(violations, w.machines[id].disk.violations...)
	}
	return violations
}
