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

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/internal/testing/crash"
	"github.com/ringmod/ringmod/ring"
)

// Ports used on every simulated host.
const (
	httpPort   = 8080
	adminPort  = 8081
	grpcPort   = 8082
	gossipPort = 8083

	outboundPort = 49152 // source of a process's gRPC connections
)

// convergeTimeout is the time allowed for membership to converge after all faults have ended
// (invariant I5 in doc.go).
const convergeTimeout = time.Minute

// machine is the host of a member. It holds the state that outlives the member's processes.
type machine struct {
	id, region, zone string
	role             ring.Role
	host             netip.Addr
	disk             *disk
	logs             *logBuffer

	boots       atomic.Int64 // number of processes started; clients read it concurrently
	running     *process     // nil while stopped
	frozen      bool
	off         bool       // powered off
	gone        bool       // permanently lost or drained
	state       ring.State // the node's last observed state; 0 before the first observation
	forgotten   bool       // all running members have removed this node from the cluster
	forgottenBy int        // number of running members that have removed this node from the cluster
	ended       []*process
}

func (m *machine) isNode() bool { return m.role == ring.Node }

// World is a cluster in virtual time. It has no lock, so the methods that change it must not be
// called concurrently. The components that run concurrently have their own locks.
type World struct {
	t       *testing.T
	net     *membertest.Network
	origin  *fakeUpstream
	sumdb   *fakeSumdb
	spec    ring.Spec
	journal *journal
	start   time.Time
	clients *clients

	// configure, if set, modifies the settings of each process before it starts.
	configure func(*process, *config.Options, *daemon.Machine)

	// unchecked stops the journal from recording epochs, whose size is quadratic in the members.
	unchecked bool

	modes     map[string]ring.FetchMode // by region; set before the first process starts
	operator  *membertest.Transport     // endpoint for admin commands; see openOperatorPort
	machines  map[string]*machine
	order     []string // machine IDs in the order they were added
	cuts      []cut
	dir       string   // parent directory of all disks
	memory    int64    // gateway memory cache size in bytes; 0 means the default
	diskLimit int64    // in bytes; 0 means no limit
	pullRate  int64    // replication limit per node in bytes per second; 0 means the default
	timeline  []string // events to print if the test fails
	byHost    sync.Map // from netip.Addr to machine ID
}

// newWorld returns an empty world. To run processes, create the world in a synctest bubble and call
// its shutdown method at the end.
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
	w.modes = make(map[string]ring.FetchMode)
	for n := range maxRegions {
		w.modes[fmt.Sprint("r", n+1)] = sharingMode(seed, n)
	}
	t.Cleanup(func() { // members recover from most panics, and only log them
		for _, id := range w.order {
			crash.Check(t, id, w.machines[id].logs.String())
		}
	})
	w.journal = newJournal(w)
	w.origin.holders = w.journal.holders
	w.clients = newClients(w)
	return w
}

// maxRegions is the most regions that a world has.
const maxRegions = 5

// sharingMode returns the mode of the nth region, if that fetches for others. Half of the seeds have only nearest, a
// quarter only shared, and the rest both.
func sharingMode(seed uint64, n int) ring.FetchMode {
	if seed%4 == 2 || (seed%4 == 3 && n%2 == 0) {
		return ring.FetchShared
	}
	return ring.FetchNearest
}

// setDelays sets the one-way latency within a region (near) and between regions (far).
func (w *World) setDelays(near, far time.Duration) {
	w.net.SetDelays(func(from, to netip.Addr) time.Duration {
		a, b := from.As4(), to.As4()
		if a[1] == b[1] {
			return near
		}
		return far
	})
}

// elapsed returns the virtual time since the world was created.
func (w *World) elapsed() time.Duration { return time.Since(w.start) }

// add creates a machine without starting it. The second octet of its address is its region number,
// from which setDelays derives the latency between two hosts.
func (w *World) add(id, region, zone string, role ring.Role) *machine {
	w.t.Helper()
	if w.machines[id] != nil {
		w.t.Fatalf("machine %s already exists", id)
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

// regionNumber returns N for the region named "rN".
func regionNumber(region string) byte {
	var n byte
	if _, err := fmt.Sscanf(region, "r%d", &n); err != nil {
		panic(err)
	}
	return n
}

// withRole returns the machines that have the given role, in the order they were added.
func (w *World) withRole(role ring.Role) []*machine {
	var all []*machine
	for _, id := range w.order {
		if m := w.machines[id]; m.role == role {
			all = append(all, m)
		}
	}
	return all
}

// nodes returns the nodes of a region, or of all regions if region is "".
func (w *World) nodes(region string) []*machine {
	return slices.DeleteFunc(w.withRole(ring.Node), func(m *machine) bool { return region != "" && m.region != region })
}

func (w *World) gateways() []*machine { return w.withRole(ring.Gateway) }

// gatewaysUp returns the gateways that are running.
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

// seeds returns the gossip addresses through which a machine joins the cluster: normally those of
// the first two nodes.
//
// A restarted node with no member addresses on disk depends entirely on its seeds, because its
// peers cannot find it if its address has changed. For such a node, the result excludes the node
// itself and nodes that are permanently gone.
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
		w.t.Fatalf("%s is already running", m.id)
	}
	m.boots.Add(1)
	p, err := w.boot(m)
	if err != nil {
		w.t.Fatalf("starting %s: %v", m.id, err)
	}
	m.running, m.forgotten, m.gone = p, false, false
	w.journal.beginEpoch(1)
}

// currentState returns a member's lifecycle state, or its last observed state if it is not running.
func (m *machine) currentState() ring.State {
	if p := m.running; p != nil && p.Process != nil {
		m.state = p.Membership.Entry().State
	}
	return cmp.Or(m.state, ring.Active)
}

// watchInterval is how often World.sleep checks whether a node's state has changed.
const watchInterval = time.Second

// sleep advances time by d. Meanwhile, it records node state changes and stops nodes that have
// finished draining.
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
			changed = n != m.forgottenBy || changed // each member that removes m computes a new placement, which counts as a change
			m.forgottenBy, m.forgotten = n, n == len(w.live())
		}
	}
	if changed {
		w.journal.beginEpoch(1)
	}
}

// countForgotten returns the number of running members that no longer count m as a cluster member.
func (w *World) countForgotten(m *machine) (n int) {
	for _, p := range w.live() {
		if e, known := p.Membership.Member(m.id); !known || e.State.IsTombstone() {
			n++
		}
	}
	return n
}

// live returns all running processes, including frozen ones.
func (w *World) live() []*process {
	var all []*process
	for _, id := range w.order {
		if p := w.machines[id].running; p != nil {
			all = append(all, p)
		}
	}
	return all
}

// disagreement returns the reason why the members have not converged on membership and placement,
// or "" if they have.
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
			return fmt.Sprintf("the view of %s has an outdated state for %s", p.m.id, id)
		}
		a, b := p.Membership.View(), live[0].Membership.View()
		if a.Digest() != b.Digest() {
			return fmt.Sprintf("%s has view %016x (%d), but %s has %016x (%d)", p.m.id, a.Digest(), a.Seq(), live[0].m.id, b.Digest(), b.Seq())
		}
	}
	return ""
}

// outdatedNode returns the ID of one of the given nodes that is missing from p's view or has an
// outdated state there, or "". This can happen because a view lags briefly behind membership
// changes.
func (p *process) outdatedNode(live []*process) string {
	view := p.Membership.View()
	for _, other := range live {
		if i, in := view.Find(other.m.id); other.m.isNode() && (!in || view.Member(i).State != other.m.currentState()) {
			return other.m.id
		}
	}
	return ""
}

// converge waits up to limit for the members to agree on membership and placement, and returns the
// elapsed time.
func (w *World) converge(limit time.Duration) (time.Duration, error) {
	begin := time.Now()
	for {
		w.watch()
		why := w.disagreement()
		if why == "" {
			return time.Since(begin), nil
		}
		if time.Since(begin) > limit {
			return 0, fmt.Errorf("members did not converge within %s: %s", limit, why)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// shutdown kills all processes and waits for them to exit, so that the synctest bubble can detect
// leaked goroutines. It returns the resource leaks and disk limit violations (invariants I11 and
// I12).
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
	time.Sleep(2 * time.Minute) // let timers expire, especially memberlist's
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
