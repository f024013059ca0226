package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/node/member/membertest"
	"github.com/ringmod/ringmod/ring"
)

// regionPlan is a plan for unequal regions.
type regionPlan struct {
	*plan

	modes map[string]ring.FetchMode
	world *regionWorld // set when the plan runs
}

func (p *regionPlan) String() string { return fmt.Sprintf("%s  fetch modes %v", p.plan, p.modes) }

// regionShapes are the numbers of nodes in the initial regions. Each region also has a gateway.
var regionShapes = [][]int{{1, 1}, {2, 1}, {3, 1}, {3, 2}, {1, 1, 1}, {2, 1, 1}, {3, 2, 1}, {2, 1, 1, 1}} //nolint:gochecknoglobals // never written

type regionDrawer struct {
	*drawer

	p      *regionPlan
	anchor string // a region that fetches for others and is never retired or lost
}

// drawRegions returns the plan of a seed.
func drawRegions(seed uint64) *regionPlan {
	r := rand.New(rand.NewPCG(seed, 0x726567696f6e))
	p := &regionPlan{modes: map[string]ring.FetchMode{}, plan: &plan{
		seed: seed, replicas: 1 + (1+r.IntN(4))/2,
		near: time.Duration(1+r.IntN(10)) * 100 * time.Microsecond, far: time.Duration(10+r.IntN(70)) * time.Millisecond,
		memory: []int64{64 << 20, 96 << 10}[r.IntN(2)], held: float64(r.IntN(2)) / 3, pulls: []int64{0, 512 << 10}[r.IntN(2)],
		rate: 0.1 + 0.2*r.Float64(), length: time.Duration(120+r.IntN(60)) * time.Second,
		published: slices.Repeat([]int{1}, len(zipSizes)),
	}}
	d := &regionDrawer{drawer: &drawer{Rand: r, plan: p.plan}, p: p}
	shape := pick(d.drawer, regionShapes)
	for region, i := range r.Perm(len(shape)) {
		for n := range shape[i] + 1 {
			p.enlist(region, n == shape[i], false)
		}
	}
	d.anchor = pick(d.drawer, p.regions())
	if r.IntN(3) == 0 {
		for i := range len(shape) + 1 { // including a region that is added
			if region := fmt.Sprintf("r%d", i+1); region != d.anchor {
				p.modes[region] = pick(d.drawer, []ring.FetchMode{ring.FetchShared, ring.FetchLocal, ring.FetchRemote})
			}
		}
	}
	for at := time.Duration(0); at < p.length; at += d.span(2, 10) {
		d.release(at)
	}
	faults := pick(d.drawer, []int{0, 1, 1, 2, 3})
	for range faults {
		d.routeFault()
	}
	// R4 needs a plan without faults to judge a new region.
	if len(shape) < 4 && (r.IntN(4) == 0 || faults == 0) {
		d.newRegion()
	}
	d.departure()
	if r.IntN(4) == 0 {
		d.gatewayOutage()
	}
	if r.IntN(4) == 0 {
		d.fault()
	}
	d.listChanges()
	slices.SortStableFunc(p.acts, func(a, b act) int { return int(a.at - b.at) })
	return p
}

func (d *regionDrawer) do(at time.Duration, text string, do func(*regionWorld)) {
	p := d.p
	d.add(at, text, func(*World) { do(p.world) })
}

// release publishes a small version. One gateway requests it, and another one later.
func (d *regionDrawer) release(at time.Duration) {
	mod, gateway := pick(d.drawer, []int{0, 0, 0, 3, 3, 4}), d.IntN(60)
	version := -1
	d.do(at, "", func(w *regionWorld) {
		version = w.release(mod)
		w.build(gateway, mod, version)
	})
	d.do(at+d.span(0, 120), "", func(w *regionWorld) { w.build(gateway+1, mod, version) })
}

func (d *regionDrawer) routeFault() {
	f := &routeFault{
		scope: pick(d.drawer, d.p.regions()),
		state: pick(d.drawer, []routeState{routeSlow, routeSlow, routeLimited, routeRefused, routeRefused, routeDropped, routeDropped, routeDropped}),
		hosts: pick(d.drawer, []upstreamHosts{bothHosts, bothHosts, bothHosts, bothHosts, moduleHost, sumdbHost}),
	}
	if d.IntN(5) == 0 {
		f.scope = pick(d.drawer, d.p.of(ring.Node, ""))
	}
	switch f.state {
	case routeSlow:
		f.delay = pick(d.drawer, []time.Duration{500 * time.Millisecond, 1500 * time.Millisecond})
	case routeDropped:
		f.delay = pick(d.drawer, []time.Duration{connectTimeout, headerTimeout})
	case routeLimited:
		f.hosts = moduleHost
	}
	at, gateway := d.when()*2/3, d.IntN(60)
	if f.state == routeDropped && d.IntN(3) == 0 {
		f.scope, f.hosts = "the region that is fetching a zip", bothHosts
		d.do(at, "upstream: "+f.String(), func(w *regionWorld) { w.interruptZip(gateway, f) })
	} else {
		d.add(at, "upstream: "+f.String(), func(w *World) { w.breakRoute(f) })
	}
	d.add(at+d.span(20, 200), "upstream: end of "+f.String(), func(w *World) { w.restoreRoute(f) })
}

// newRegion adds a region, whose gateway then requests the versions that are already cached.
func (d *regionDrawer) newRegion() {
	region, nodes, at := fmt.Sprintf("r%d", len(d.p.regions())+1), 1+d.IntN(2), d.p.length/4+d.when()/4
	d.do(at, fmt.Sprintf("add region %s with %d nodes", region, nodes), func(w *regionWorld) { w.addRegion(region, nodes) })
	d.do(at+d.span(25, 55), region+" requests all versions of "+modulePath(0), func(w *regionWorld) {
		for version := range w.out.count(0) {
			w.build(len(w.gatewaysUp())-1, 0, version)
		}
	})
}

// departure draws at most one node or region that goes away.
func (d *regionDrawer) departure() {
	region := pick(d.drawer, slices.DeleteFunc(d.p.regions(), func(region string) bool { return region == d.anchor }))
	nodes, at := d.p.of(ring.Node, region), d.p.length/4+d.when()/2
	switch d.IntN(8) {
	case 0, 1:
		d.do(at, "retire "+region+", one node at a time", func(w *regionWorld) { w.drain(nodes...) })
	case 2:
		d.do(at, "retire "+region+", all nodes at once", func(w *regionWorld) {
			for _, id := range nodes {
				w.drain(id)
			}
		})
	case 3:
		d.do(at, "lose "+region, func(w *regionWorld) { w.loseRegion(region) })
		for _, id := range nodes {
			d.add(at+d.span(30, 60), "an operator forgets "+id, func(w *World) { w.forget(w.machines[id]) })
		}
	case 4, 5:
		largest := slices.MaxFunc(d.p.regions(), func(a, b string) int { return len(d.p.of(ring.Node, a)) - len(d.p.of(ring.Node, b)) })
		if nodes := d.p.of(ring.Node, largest); len(nodes) > 1 {
			id := pick(d.drawer, nodes)
			d.do(at, "drain "+id, func(w *regionWorld) { w.drain(id) })
		}
	}
}

// gatewayOutage restarts a gateway while it reaches no node, or only nodes that are not its seeds.
func (d *regionDrawer) gatewayOutage() {
	id, nodes := pick(d.drawer, d.p.of(ring.Gateway, "")), d.p.of(ring.Node, "")
	if d.IntN(2) == 0 {
		nodes = nodes[:2]
	}
	at, length := 10*time.Second+d.when()/2, d.span(40, 90)
	if d.IntN(2) == 0 {
		link := func(w *World) cut {
			return cut{from: w.named([]string{id}), to: w.named(nodes), both: true, kind: membertest.All}
		}
		d.add(at, fmt.Sprintf("cut %s | %v", id, nodes), func(w *World) { w.sever(link(w)) })
		d.add(at+length, fmt.Sprintf("restore %s | %v", id, nodes), func(w *World) { w.mend(link(w)) })
	} else {
		for _, node := range nodes {
			d.end(at, "kill", node, (*World).kill)
			d.start(at+length, node)
		}
	}
	if at += d.span(1, 15); d.IntN(2) == 0 {
		d.end(at, "kill", id, (*World).kill)
	} else {
		d.end(at, "stop", id, (*World).stop)
	}
	d.start(at+d.span(0.5, 5), id)
}

// listChanges draws the events that make a list differ from upstream's, each in one region.
func (d *regionDrawer) listChanges() {
	for _, m := range []module.Version{unknownImport, unlistedImport} {
		if node := pick(d.drawer, d.p.of(ring.Node, "")); d.IntN(2) == 0 {
			d.do(d.when()/2, fmt.Sprintf("import %s at %s", m, node), func(w *regionWorld) { w.importVersion(w.machines[node], m) })
		}
	}
	if gateway, at := pick(d.drawer, d.p.of(ring.Gateway, "")), d.when()/2; d.IntN(2) == 0 {
		d.do(at, fmt.Sprintf("%s downloads %s", gateway, deletedTag), func(w *regionWorld) { w.useTag(w.machines[gateway]) })
		d.do(at+d.span(5, 60), fmt.Sprintf("upstream deletes %s", deletedTag), (*regionWorld).deleteTag)
	}
}
