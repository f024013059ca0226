package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/ring"
)

// plan is the part of a run that its seed determines.
type plan struct {
	seed        uint64
	members     []plannedMember
	replicas    int
	near, far   time.Duration // one-way latency within a region and between regions
	memory      int64         // gateway memory cache size in bytes
	diskLimit   int64         // in bytes; 0 means no limit
	pullRate    int64         // replication limit per node in bytes per second; 0 means the default
	autoForget  bool          // lost nodes are forgotten by the cluster's timeout instead of by an operator
	cachedShare float64       // fraction of the versions that each region has initially
	published   []int         // initial number of versions of each module
	rate        float64       // requests per second to each gateway
	length      time.Duration // time until all faults are healed
	loss        float64       // packet loss rate
	actions     []action
}

// plannedMember is a member that runs from the start of a plan.
type plannedMember struct {
	id, region, zone string
	role             ring.Role
}

// action is a scheduled event. Its time counts from the cluster's initial convergence.
type action struct {
	at   time.Duration
	text string // description; empty for routine client requests, which are not printed
	do   func(w *World)
}

// String formats the plan for the report of a failing seed.
func (p *plan) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "seed %d: replicas %d, %s near and %s far, gateway memory %d KiB, %.0f %% cached, %.1f requests/s per gateway, versions %v, %.0f %% loss\n",
		p.seed, p.replicas, p.near, p.far, p.memory>>10, p.cachedShare*100, p.rate, p.published, p.loss*100)
	fmt.Fprintf(&b, "  disks of %d KiB, pulls of %d KiB/s, auto-forget %v\n", p.diskLimit>>10, p.pullRate>>10, p.autoForget)
	for _, m := range p.members {
		fmt.Fprintf(&b, "  %s %s %s %s\n", m.role, m.id, m.region, m.zone)
	}
	for _, a := range p.actions {
		if a.text != "" {
			fmt.Fprintf(&b, "  %6.1fs %s\n", a.at.Seconds(), a.text)
		}
	}
	fmt.Fprintf(&b, "  %6.1fs heal\n", p.length.Seconds())
	return b.String()
}

// shapes are the possible cluster layouts, as the numbers of nodes and gateways in each region.
var shapes = [][][2]int{
	{{3, 1}},
	{{3, 2}},
	{{4, 2}},
	{{5, 1}},
	{{6, 2}},
	{{1, 1}, {2, 1}},
	{{2, 1}, {2, 1}},
	{{3, 1}, {2, 1}},
	{{3, 1}, {3, 1}},
	{{1, 1}, {1, 1}, {1, 1}},
	{{2, 1}, {2, 1}, {1, 1}},
}

// generatePlan returns the basic plan for a seed.
func generatePlan(seed uint64) *plan {
	r := rand.New(rand.NewPCG(seed, 0x72696e676d6f64))
	p := &plan{
		seed: seed, replicas: 1 + (1+r.IntN(4))/2,
		near: time.Duration(1+r.IntN(10)) * 100 * time.Microsecond, far: time.Duration(10+r.IntN(70)) * time.Millisecond,
		memory: []int64{64 << 20, 96 << 10}[r.IntN(2)], cachedShare: float64(r.IntN(4)) / 3,
		rate: 0.5 + 3*r.Float64(), length: time.Duration(60+r.IntN(60)) * time.Second,
	}
	for range zipSizes {
		p.published = append(p.published, 1+r.IntN(3))
	}
	zones := r.IntN(2) == 0
	shape := shapes[r.IntN(len(shapes))]
	for i, size := range shape {
		for n := range size[0] + size[1] {
			p.addMember(i, n >= size[0], zones)
		}
	}
	g := &generator{Rand: r, plan: p}
	for range r.IntN(6) {
		g.fault()
	}
	for range r.IntN(4) {
		g.externalEvent()
	}
	// Add new random choices only at the end of this function, so that the regression seeds in
	// sim_test.go keep their plans.
	for range r.IntN(3) {
		g.burst()
	}
	for range max(0, r.IntN(4)-2) {
		g.move()
	}
	if r.IntN(5) == 0 {
		p.loss = 0.2 * r.Float64()
	}
	for range max(0, r.IntN(8)-4) {
		g.fault()
	}
	g.storageEvents()
	slices.SortStableFunc(p.actions, func(a, b action) int { return int(a.at - b.at) })
	return p
}

// addMember adds a node or gateway to the region with the given zero-based index.
func (p *plan) addMember(region int, gateway, zones bool) {
	m := plannedMember{id: "n", role: ring.Node, region: fmt.Sprintf("r%d", region+1)}
	if gateway {
		m.id, m.role = "g", ring.Gateway
	}
	m.id += fmt.Sprint(len(p.memberIDs(m.role, "")) + 1)
	if zones {
		m.zone = []string{"a", "b"}[len(p.members)%2]
	}
	p.members = append(p.members, m)
}

// memberIDs returns the IDs of a region's members that have the given role. If region is "", it
// includes all regions.
func (p *plan) memberIDs(role ring.Role, region string) []string {
	var all []string
	for _, m := range p.members {
		if m.role == role && (region == "" || m.region == region) {
			all = append(all, m.id)
		}
	}
	return all
}

func (p *plan) regions() []string {
	var all []string
	for _, m := range p.members {
		all = append(all, m.region)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func (p *plan) allIDs() []string {
	return append(p.memberIDs(ring.Node, ""), p.memberIDs(ring.Gateway, "")...)
}

// generator adds random actions to a plan.
type generator struct {
	*rand.Rand

	plan    *plan
	removed []plannedMember // nodes that the plan loses or drains
	purged  []*purgeRecord
}

func (g *generator) add(at time.Duration, text string, do func(w *World)) {
	g.plan.actions = append(g.plan.actions, action{at, text, do})
}

func (g *generator) randomTime() time.Duration {
	return time.Duration(g.Int64N(int64(g.plan.length))).Truncate(100 * time.Millisecond)
}

// randomDuration returns a duration between lo and hi seconds, biased toward lo.
func (g *generator) randomDuration(lo, hi float64) time.Duration {
	f := g.Float64()
	return time.Duration((lo + (hi-lo)*f*f) * float64(time.Second)).Truncate(100 * time.Millisecond)
}

func pick[T any](g *generator, all []T) T { return all[g.IntN(len(all))] }

// fault schedules a process fault or a network partition.
func (g *generator) fault() {
	switch g.IntN(10) {
	case 0, 1:
		g.outage("kill", (*World).kill)
	case 2:
		g.outage("cut the power of", (*World).crash)
	case 3:
		g.outage("stop", (*World).stop)
	case 4, 5:
		g.freeze()
	default:
		g.partition()
	}
}

// externalEvent schedules a joining node, an upstream fault or a new version.
func (g *generator) externalEvent() {
	switch g.IntN(4) {
	case 0:
		g.join()
	case 1, 2:
		g.upstreamFault()
	default:
		g.publish()
	}
}

// outage schedules a random member to be terminated by the given function and later restarted.
func (g *generator) outage(text string, end func(*World, *machine)) {
	id, at := pick(g, g.plan.allIDs()), g.randomTime()
	g.terminate(at, text, id, end)
	g.start(at+g.randomDuration(0.5, 60), id)
}

// terminate schedules a member to be terminated by the given function. The action is skipped if the
// member is not running by then.
func (g *generator) terminate(at time.Duration, text, id string, end func(*World, *machine)) {
	g.add(at, text+" "+id, func(w *World) {
		if m := w.machines[id]; m.running != nil {
			end(w, m)
		}
	})
}

func (g *generator) freeze() {
	id, at := pick(g, g.plan.allIDs()), g.randomTime()
	g.add(at, "freeze "+id, func(w *World) { w.freeze(w.machines[id]) })
	g.add(at+g.randomDuration(1, 60), "thaw "+id, func(w *World) { w.thaw(w.machines[id]) })
}

// partition schedules a random network partition and its end.
func (g *generator) partition() {
	c := struct {
		from, to       []string
		both, upstream bool
		kind           membertest.Kind
	}{both: g.IntN(3) > 0, kind: pick(g, []membertest.Kind{membertest.All, membertest.All, membertest.Packets, membertest.Streams})}
	members := g.plan.allIDs()
	switch g.IntN(5) {
	case 0:
		c.from = []string{pick(g, members)}
	case 1:
		region := pick(g, g.plan.regions())
		c.from = append(g.plan.memberIDs(ring.Node, region), g.plan.memberIDs(ring.Gateway, region)...)
		if len(c.from) == len(members) {
			c.from = c.from[:1]
		}
	case 2:
		g.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
		c.from = members[:len(members)/2]
	case 3:
		pair := g.Perm(len(members))
		c.from, c.to = []string{members[pair[0]]}, []string{members[pair[1]]}
	case 4:
		c.from, c.upstream, c.kind, c.both = []string{pick(g, g.plan.memberIDs(ring.Node, ""))}, true, membertest.All, true
		if g.IntN(2) == 0 {
			c.from = members
		}
	}
	if c.to == nil {
		c.to = slices.DeleteFunc(g.plan.allIDs(), func(id string) bool { return slices.Contains(c.from, id) })
	}
	cutOf := func(w *World) cut {
		return cut{from: w.machinesByID(c.from), to: w.machinesByID(c.to), both: c.both, upstream: c.upstream, kind: c.kind}
	}
	text := cut{from: placeholders(c.from), to: placeholders(c.to), both: c.both, upstream: c.upstream, kind: c.kind}.String()
	at := g.randomTime()
	g.add(at, "cut "+text, func(w *World) { w.addCut(cutOf(w)) })
	g.add(at+g.randomDuration(0.5, 90), "restore "+text, func(w *World) { w.removeCut(cutOf(w)) })
}

// placeholders returns machines that have only an ID, for formatting a cut before the world exists.
func placeholders(ids []string) []*machine {
	var all []*machine
	for _, id := range ids {
		all = append(all, &machine{id: id})
	}
	return all
}

func (w *World) machinesByID(ids []string) []*machine {
	var all []*machine
	for _, id := range ids {
		all = append(all, w.machines[id])
	}
	return all
}

// join schedules the start of a new node in a random region.
func (g *generator) join() {
	var number int
	region := pick(g, g.plan.regions())
	if _, err := fmt.Sscanf(region, "r%d", &number); err != nil {
		panic(err)
	}
	id := fmt.Sprintf("x%d", len(g.plan.actions))
	g.add(g.randomTime(), "join "+id+" to "+region, func(w *World) { w.run(w.add(id, region, "", ring.Node)) })
}

// upstreamFault schedules a temporary upstream fault for one module or all modules.
func (g *generator) upstreamFault() {
	mod, at := g.IntN(len(zipSizes)+2)-2, g.randomTime()
	state := upstreamState(1 + g.IntN(len(upstreamStateNames)-1))
	what := "all modules"
	if mod >= 0 {
		what = modulePath(mod)
	}
	g.add(at, fmt.Sprintf("upstream: %s for %s", state, what), func(w *World) { w.setUpstreamState(max(mod, -1), state) })
	g.add(at+g.randomDuration(2, 60), "upstream: ok for "+what, func(w *World) { w.setUpstreamState(max(mod, -1), upstreamOK) })
}

// burst schedules many concurrent requests for a file of a newly published version.
func (g *generator) burst() {
	mod, n := g.IntN(len(zipSizes)), 2+g.IntN(20)
	ext := pick(g, []string{".info", ".mod", ".zip", ".zip"})
	g.add(g.randomTime(), fmt.Sprintf("%d clients of each gateway request the %s of a new version of %s", n, ext, modulePath(mod)), func(w *World) {
		if w.origin.count(mod) < maxVersions {
			w.origin.publish(mod)
		}
		t := file(mod, w.origin.count(mod)-1, ext)
		for range n {
			for _, gw := range w.gateways() {
				w.clients.running.Go(func() { w.clients.get(gw, t, requestOptions{}) })
			}
		}
	})
}

// move schedules actions that kill a node and restart it on another address.
func (g *generator) move() {
	id, at := pick(g, g.plan.memberIDs(ring.Node, "")), g.randomTime()
	g.add(at, "kill "+id, func(w *World) {
		if m := w.machines[id]; m.running != nil {
			w.kill(m)
		}
	})
	g.add(at+g.randomDuration(0.5, 30), "start "+id+" on another address", func(w *World) {
		if m := w.machines[id]; m.running == nil && !m.gone {
			w.move(m)
			w.restart(m)
		}
	})
}

func (g *generator) publish() {
	mod := g.IntN(len(zipSizes))
	g.add(g.randomTime(), "publish a version of "+modulePath(mod), func(w *World) {
		if w.origin.count(mod) < maxVersions {
			w.origin.publish(mod)
		}
	})
}
