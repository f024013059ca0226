package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/ring"
)

// regionPlan is a plan for regions that differ in size, fetch mode and route to upstream.
type regionPlan struct {
	*plan

	modes map[string]ring.FetchMode
	world *regionWorld // set when the plan runs
}

func (p *regionPlan) String() string { return fmt.Sprintf("%s  fetch modes %v", p.plan, p.modes) }

// regionShapes are the numbers of nodes in the initial regions. Each region also has a gateway.
var regionShapes = [][]int{{1, 1}, {2, 1}, {3, 1}, {3, 2}, {1, 1, 1}, {2, 1, 1}, {3, 2, 1}, {2, 1, 1, 1}}

type regionGenerator struct {
	*generator

	p      *regionPlan
	anchor string // a region that fetches for others and is never retired or lost
}

// generateRegionPlan returns the region plan for a seed.
func generateRegionPlan(seed uint64) *regionPlan {
	r := rand.New(rand.NewPCG(seed, 0x726567696f6e))
	p := &regionPlan{modes: map[string]ring.FetchMode{}, plan: &plan{
		seed: seed, replicas: 1 + (1+r.IntN(4))/2,
		near: time.Duration(1+r.IntN(10)) * 100 * time.Microsecond, far: time.Duration(10+r.IntN(70)) * time.Millisecond,
		memory: []int64{64 << 20, 96 << 10}[r.IntN(2)], cachedShare: float64(r.IntN(2)) / 3, pullRate: []int64{0, 512 << 10}[r.IntN(2)],
		rate: 0.1 + 0.2*r.Float64(), length: time.Duration(120+r.IntN(60)) * time.Second,
		published: slices.Repeat([]int{1}, len(zipSizes)),
	}}
	g := &regionGenerator{generator: &generator{Rand: r, plan: p.plan}, p: p}
	shape := pick(g.generator, regionShapes)
	for region, i := range r.Perm(len(shape)) {
		for n := range shape[i] + 1 {
			p.addMember(region, n == shape[i], false)
		}
	}
	g.anchor = pick(g.generator, p.regions())
	hasSpecialRegions := r.IntN(3) == 0
	for i := range len(shape) + 1 { // one extra, for a region that may be added
		region := fmt.Sprintf("r%d", i+1)
		mode := sharingMode(seed, i)
		p.modes[region] = mode
		if hasSpecialRegions && region != g.anchor {
			p.modes[region] = pick(g.generator, []ring.FetchMode{mode, ring.FetchLocal, ring.FetchRemote})
		}
	}
	for at := time.Duration(0); at < p.length; at += g.randomDuration(2, 10) {
		g.release(at)
	}
	faults := pick(g.generator, []int{0, 1, 1, 2, 3})
	for range faults {
		g.routeFault()
	}
	// Invariant R4 (a file is fetched once, even if a region is added) is not checked during route
	// faults. To exercise it, a plan without such faults always adds a region, unless it already
	// has four.
	if len(shape) < 4 && (r.IntN(4) == 0 || faults == 0) {
		g.newRegion()
	}
	g.departure()
	if r.IntN(4) == 0 {
		g.gatewayOutage()
	}
	if r.IntN(4) == 0 {
		g.fault()
	}
	g.listChanges()
	slices.SortStableFunc(p.actions, func(a, b action) int { return int(a.at - b.at) })
	return p
}

func (g *regionGenerator) do(at time.Duration, text string, do func(*regionWorld)) {
	p := g.p
	g.add(at, text, func(*World) { do(p.world) })
}

// release schedules actions that publish a version of a module with a small zip, download it
// through one gateway, and later download it through the next.
func (g *regionGenerator) release(at time.Duration) {
	mod, gateway := pick(g.generator, []int{0, 0, 0, 3, 3, 4}), g.IntN(60)
	version := -1
	g.do(at, "", func(w *regionWorld) {
		version = w.release(mod)
		w.build(gateway, mod, version)
	})
	g.do(at+g.randomDuration(0, 120), "", func(w *regionWorld) { w.build(gateway+1, mod, version) })
}

func (g *regionGenerator) routeFault() {
	f := &routeFault{
		scope: pick(g.generator, g.p.regions()),
		state: pick(g.generator, []routeState{routeSlow, routeSlow, routeLimited, routeRefused, routeRefused, routeDropped, routeDropped, routeDropped}),
		hosts: pick(g.generator, []upstreamHosts{bothHosts, bothHosts, bothHosts, bothHosts, moduleHost, sumdbHost}),
	}
	if g.IntN(5) == 0 {
		f.scope = pick(g.generator, g.p.memberIDs(ring.Node, ""))
	}
	switch f.state {
	case routeSlow:
		f.delay = pick(g.generator, []time.Duration{500 * time.Millisecond, 1500 * time.Millisecond})
	case routeDropped:
		f.delay = pick(g.generator, []time.Duration{connectTimeout, headerTimeout})
	case routeLimited:
		f.hosts = moduleHost
	}
	at, gateway := g.randomTime()*2/3, g.IntN(60)
	if f.state == routeDropped && g.IntN(3) == 0 {
		f.scope, f.hosts = "the region that is fetching a zip", bothHosts
		g.do(at, "upstream: "+f.String(), func(w *regionWorld) { w.interruptZip(gateway, f) })
	} else {
		g.add(at, "upstream: "+f.String(), func(w *World) { w.breakRoute(f) })
	}
	g.add(at+g.randomDuration(20, 200), "upstream: end of "+f.String(), func(w *World) { w.restoreRoute(f) })
}

// newRegion schedules the start of a new region, whose gateway later requests all versions of
// module 0.
func (g *regionGenerator) newRegion() {
	region, nodes, at := fmt.Sprintf("r%d", len(g.p.regions())+1), 1+g.IntN(2), g.p.length/4+g.randomTime()/4
	g.do(at, fmt.Sprintf("add region %s with %d nodes", region, nodes), func(w *regionWorld) { w.addRegion(region, nodes) })
	g.do(at+g.randomDuration(25, 55), region+" requests all versions of "+modulePath(0), func(w *regionWorld) {
		for version := range w.origin.count(0) {
			w.build(len(w.gatewaysUp())-1, 0, version)
		}
	})
}

// departure schedules at most one of these events: a region is retired, a region is lost, or a node
// is drained.
func (g *regionGenerator) departure() {
	region := pick(g.generator, slices.DeleteFunc(g.p.regions(), func(region string) bool { return region == g.anchor }))
	nodes, at := g.p.memberIDs(ring.Node, region), g.p.length/4+g.randomTime()/2
	switch g.IntN(8) {
	case 0, 1:
		g.do(at, "retire "+region+", one node at a time", func(w *regionWorld) { w.drain(nodes...) })
	case 2:
		g.do(at, "retire "+region+", all nodes at once", func(w *regionWorld) {
			for _, id := range nodes {
				w.drain(id)
			}
		})
	case 3:
		g.do(at, "lose "+region, func(w *regionWorld) { w.loseRegion(region) })
		for _, id := range nodes {
			g.add(at+g.randomDuration(30, 60), "an operator forgets "+id, func(w *World) { w.forget(w.machines[id]) })
		}
	case 4, 5:
		largest := slices.MaxFunc(g.p.regions(), func(a, b string) int { return len(g.p.memberIDs(ring.Node, a)) - len(g.p.memberIDs(ring.Node, b)) })
		if nodes := g.p.memberIDs(ring.Node, largest); len(nodes) > 1 {
			id := pick(g.generator, nodes)
			g.do(at, "drain "+id, func(w *regionWorld) { w.drain(id) })
		}
	}
}

// gatewayOutage schedules a gateway restart during which either all nodes or just the gateway's
// seeds are unreachable.
func (g *regionGenerator) gatewayOutage() {
	id, nodes := pick(g.generator, g.p.memberIDs(ring.Gateway, "")), g.p.memberIDs(ring.Node, "")
	if g.IntN(2) == 0 {
		nodes = nodes[:2]
	}
	at, length := 10*time.Second+g.randomTime()/2, g.randomDuration(40, 90)
	if g.IntN(2) == 0 {
		link := func(w *World) cut {
			return cut{from: w.machinesByID([]string{id}), to: w.machinesByID(nodes), both: true, kind: membertest.All}
		}
		g.add(at, fmt.Sprintf("cut %s | %v", id, nodes), func(w *World) { w.addCut(link(w)) })
		g.add(at+length, fmt.Sprintf("restore %s | %v", id, nodes), func(w *World) { w.removeCut(link(w)) })
	} else {
		for _, node := range nodes {
			g.terminate(at, "kill", node, (*World).kill)
			g.start(at+length, node)
		}
	}
	if at += g.randomDuration(1, 15); g.IntN(2) == 0 {
		g.terminate(at, "kill", id, (*World).kill)
	} else {
		g.terminate(at, "stop", id, (*World).stop)
	}
	g.start(at+g.randomDuration(0.5, 5), id)
}

// listChanges may schedule imports and a tag deletion, which make the cluster's lists differ from
// upstream's. Each import or download goes to a single node or gateway.
func (g *regionGenerator) listChanges() {
	for _, m := range []module.Version{unknownImport, unlistedImport} {
		if node := pick(g.generator, g.p.memberIDs(ring.Node, "")); g.IntN(2) == 0 {
			g.do(g.randomTime()/2, fmt.Sprintf("import %s at %s", m, node), func(w *regionWorld) { w.importVersion(w.machines[node], m) })
		}
	}
	if gateway, at := pick(g.generator, g.p.memberIDs(ring.Gateway, "")), g.randomTime()/2; g.IntN(2) == 0 {
		g.do(at, fmt.Sprintf("%s downloads %s", gateway, deletedTag), func(w *regionWorld) { w.useTag(w.machines[gateway]) })
		g.do(at+g.randomDuration(5, 60), fmt.Sprintf("upstream deletes %s", deletedTag), (*regionWorld).deleteTag)
	}
}
