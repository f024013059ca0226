package sim

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/ring"
)

// quietStart is the time at the start of a plan in which no member has a fault.
const quietStart = 25 * time.Second

// coveragePlan is a plan with downloads, vulnerability records and queries.
type coveragePlan struct {
	*plan

	archive    bool
	cacheDirs  bool        // gateways have a cache directory
	advisories []*advisory // in the sources from the start
	failing    []string    // feeds that fail from the start
	world      *coverageWorld
}

// String formats the plan for the report of a failing seed.
func (p *coveragePlan) String() string {
	return fmt.Sprintf("%s  archive %v, feeds that fail from the start %v", p.plan, p.archive, p.failing)
}

// coverageGenerator adds random actions to a coveragePlan.
type coverageGenerator struct {
	*generator

	p       *coveragePlan
	records int
	malware []module.Version
}

func newCoverageGenerator(seed uint64) *coverageGenerator {
	p := &coveragePlan{plan: &plan{seed: seed, near: 500 * time.Microsecond, far: 40 * time.Millisecond, length: 70 * time.Second}}
	return &coverageGenerator{generator: &generator{Rand: rand.New(rand.NewPCG(seed, 4)), plan: p.plan}, p: p}
}

func generateCoveragePlan(seed uint64) *coveragePlan {
	g := newCoverageGenerator(seed)
	p := g.p
	p.replicas, p.archive = 1+g.IntN(3), g.IntN(2) == 0
	for i, shape := range pick(g.generator, [][][2]int{{{1, 1}}, {{2, 1}}, {{2, 2}}, {{3, 1}}, {{3, 1}}, {{5, 1}}, {{1, 1}, {1, 0}}, {{2, 1}, {1, 1}}}) {
		for n := range shape[0] + shape[1] {
			p.addMember(i, n >= shape[0], false)
		}
	}
	for _, feed := range []string{mainFeed, firstFeed, laterFeed} {
		p.advisories = append(p.advisories, g.advisory(feed, true), g.advisory(feed, false))
	}
	for range 2 + g.IntN(3) {
		g.clusterEvent()
	}
	for range 2 + g.IntN(3) {
		g.contentEvent()
	}
	if g.IntN(3) == 0 {
		pause := pick(g.generator, []time.Duration{0, 5 * time.Second})
		g.at(g.randomTime(), "restart the nodes with the later feed", func(w *coverageWorld) { w.addFeed(laterFeed, pause) })
	}
	for i := range p.actions {
		p.actions[i].at += quietStart
	}
	p.length += quietStart
	g.failFromTheStart()
	return g.finish()
}

// finish adds the clients' requests and returns the plan.
func (g *coverageGenerator) finish() *coveragePlan {
	p := g.p
	g.traffic()
	slices.SortStableFunc(p.actions, func(a, b action) int { return cmp.Compare(a.at, b.at) })
	for i, a := range p.actions {
		p.actions[i].do = func(w *World) {
			a.do(w)
			p.world.observe()
		}
	}
	return p
}

func (g *coverageGenerator) at(at time.Duration, text string, do func(*coverageWorld)) {
	g.add(at, text, func(*World) { do(g.p.world) })
}

// command schedules an operator's command, which runs in the background at a running node.
func (g *coverageGenerator) command(at time.Duration, text string, do func(*coverageWorld, *machine)) {
	n := g.IntN(60)
	g.at(at, text, func(w *coverageWorld) {
		if nodes := w.nodesUp(""); len(nodes) > 0 {
			w.users.Go(func() { do(w, nodes[n%len(nodes)].m) })
		}
	})
}

// advisory returns a record that affects one version if it reports malware, and otherwise up to three.
func (g *coverageGenerator) advisory(feed string, malware bool) *advisory {
	g.records++
	first, count := g.IntN(libraryFamily.versions), 1+g.IntN(3)
	m := libraryFamily.version(g.IntN(libraryFamily.modules), first)
	a := &advisory{id: fmt.Sprintf("GO-1999-%04d", g.records), feed: feed, module: m.Path, introduced: m.Version, malware: malware, reviewed: g.IntN(4) == 0}
	if malware {
		a.id, count, g.malware = fmt.Sprint("MAL-1999-", g.records), 1, append(g.malware, m)
	}
	a.fixed = versionOf(first + count)
	return a
}

// clusterEvent schedules a fault or a change of the members.
func (g *coverageGenerator) clusterEvent() {
	at := g.randomTime()
	switch g.IntN(12) {
	case 0, 1, 2, 3:
		g.fault()
	case 4:
		id := pick(g.generator, g.plan.memberIDs(ring.Gateway, ""))
		g.terminate(at, "end", id, pick(g.generator, []func(*World, *machine){(*World).kill, (*World).stop}))
		g.start(at+g.randomDuration(0.5, 5), id)
	case 5, 6, 7:
		id := pick(g.generator, g.plan.memberIDs(ring.Node, ""))
		g.at(at, "kill "+id+", its disk is lost", func(w *coverageWorld) { w.destroyDisk(w.machines[id]) })
		g.start(at+g.randomDuration(0.5, 30), id)
	case 8:
		g.loseMachine(at)
	case 9:
		g.join()
	default:
		g.drain()
	}
}

// loseMachine schedules the permanent loss of a node, if one is expendable, and its removal.
func (g *coverageGenerator) loseMachine(at time.Duration) {
	if len(g.plan.memberIDs(ring.Node, "")) < 2 {
		return
	}
	if id := g.expendableNode(); id != "" {
		g.at(at, "lose "+id, func(w *coverageWorld) {
			w.destroyDisk(w.machines[id])
			w.machines[id].gone = true
		})
		g.add(at+g.randomDuration(1, 40), "an operator forgets "+id, func(w *World) { w.forget(w.machines[id]) })
	}
}

// contentEvent schedules a change of the modules or vulnerability records, or a fault of a source.
func (g *coverageGenerator) contentEvent() {
	at, feed := g.randomTime(), pick(g.generator, []string{mainFeed, firstFeed})
	switch g.IntN(9) {
	case 0, 1:
		g.publishRecord(at, g.advisory(feed, g.IntN(2) == 0))
	case 2:
		a := g.advisory(firstFeed, false)
		a.malformed, a.reviewed = true, g.IntN(2) == 0
		g.publishRecord(at/2, a)
	case 3, 4:
		g.at(at, "the "+feed+" feed fails", func(w *coverageWorld) { w.setFailing(feed, true) })
		g.restoreFeed(at+g.randomDuration(20, 120), feed)
	case 5:
		var upload func(*machine)
		g.publishRecord(at, g.advisory(mainFeed, true))
		g.at(at, "another cluster exports the database", func(w *coverageWorld) { upload = w.exportSnapshot() })
		g.command(at+g.randomDuration(0.1, 30), "import that database", func(_ *coverageWorld, node *machine) { upload(node) })
	case 6:
		mod, version := g.IntN(appFamily.modules), g.IntN(appFamily.versions)
		g.command(at/2, fmt.Sprint("import ", appFamily.version(mod, version)), func(w *coverageWorld, node *machine) { w.importApp(node, mod, version) })
	default:
		a, liftAfter := pick(g.generator, g.p.advisories), time.Duration(g.IntN(2))*g.randomDuration(1, 30)
		m := module.Version{Path: a.module, Version: a.introduced}
		g.command(at, fmt.Sprintf("purge %s, lift after %v", m, liftAfter), func(w *coverageWorld, node *machine) { w.purgeLibrary(node, m, liftAfter) })
	}
}

func (g *coverageGenerator) publishRecord(at time.Duration, a *advisory) {
	text := fmt.Sprintf("the %s feed gets %s for %s@%s (malformed: %v)", a.feed, a.id, a.module, a.introduced, a.malformed)
	g.at(at, text, func(w *coverageWorld) { w.publishRecord(a) })
}

func (g *coverageGenerator) restoreFeed(at time.Duration, feed string) {
	g.at(at, "the "+feed+" feed works again", func(w *coverageWorld) { w.setFailing(feed, false) })
}

// failFromTheStart makes some sources fail before any node has read them.
func (g *coverageGenerator) failFromTheStart() {
	for _, feed := range []string{mainFeed, firstFeed, laterFeed} {
		if g.IntN(8) == 0 {
			g.p.failing = append(g.p.failing, feed)
			g.restoreFeed(g.randomTime(), feed)
		}
	}
	if len(g.p.failing) > 0 { // zips get 503 meanwhile, so the answers need other entries
		g.at(time.Second, fmt.Sprint("import ", appFamily.version(0, 0)), func(w *coverageWorld) { w.importApp(w.nodes("")[0], 0, 0) })
		for at := quietStart / 5; at < quietStart; at += quietStart / 5 {
			g.at(at, "", func(w *coverageWorld) { w.ask(w.nodes("")[0], libraryFamily.version(0, 0).Path, usesQuery) })
		}
	}
}

// traffic schedules a download every second, a query every other second, and regular surveys.
func (g *coverageGenerator) traffic() {
	gateways := g.plan.memberIDs(ring.Gateway, "")
	for second := range int(g.plan.length / time.Second) {
		at := time.Duration(second)*time.Second + 50*time.Millisecond
		gw, reader, m := pick(g.generator, gateways), pick(g.generator, readers()), pick(g.generator, allVersions())
		if g.IntN(3) == 0 {
			m = pick(g.generator, g.malware)
		}
		g.at(at, "", func(w *coverageWorld) { w.fetchZip(w.machines[gw], m, reader) })
		if second%30 == 2 {
			g.at(at, "", (*coverageWorld).survey)
		}
		if second%2 == 0 {
			continue
		}
		viaGateway, member, kind := g.IntN(2) == 0, g.IntN(60), g.IntN(20)
		g.at(at+500*time.Millisecond, "", func(w *coverageWorld) {
			target := w.machines[gw]
			if nodes := w.nodes(""); !viaGateway {
				target = nodes[member%len(nodes)]
			}
			kinds := queryKinds(target)
			w.ask(target, m.Path, kinds[kind%len(kinds)])
		})
	}
}
