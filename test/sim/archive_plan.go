package sim

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/ring"
)

// smallDisk is the disk limit, in bytes, of most plans with an archive.
const smallDisk = 1 << 20

// archivePlan is a plan for a cluster with an archive.
type archivePlan struct {
	*plan

	readahead bool
	archived  []module.Version // versions in the archive before the cluster starts
	world     *archiveWorld    // set when the plan runs
}

// archiveGenerator generates the random actions of an archivePlan.
type archiveGenerator struct {
	*generator

	p           *archivePlan
	variants    map[module.Version]variant // the last variant generated for each version
	purged      map[module.Version]bool
	remountedAt time.Duration // when the last faultUnmounted fault ends
}

// generateArchivePlan returns the archive plan for a seed.
func generateArchivePlan(seed uint64) *archivePlan {
	r := rand.New(rand.NewPCG(seed, 0x61726368697665))
	p := &archivePlan{readahead: r.IntN(2) == 0, plan: &plan{
		seed: seed, replicas: 1 + r.IntN(2), near: 500 * time.Microsecond, far: 30 * time.Millisecond,
		memory: []int64{64 << 20, 96 << 10}[r.IntN(2)], diskLimit: []int64{0, smallDisk, smallDisk}[r.IntN(3)], rate: 0.3 + r.Float64(), length: 90 * time.Second,
	}}
	g := &archiveGenerator{generator: &generator{Rand: r, plan: p.plan}, p: p, variants: map[module.Version]variant{}, purged: map[module.Version]bool{}}
	for region, size := range pick(g.generator, [][][2]int{{{1, 1}}, {{1, 1}}, {{2, 1}}, {{2, 2}}, {{3, 1}}, {{2, 1}, {1, 1}}}) {
		for n := range size[0] + size[1] {
			p.addMember(region, n >= size[0], false)
		}
	}
	for _, m := range slices.Concat(upstreamFamily.all(), retiredFamily.all()[:2*retiredFamily.versions], taggedFamily.all(), publishedFamily.all()[:publishedFamily.versions]) {
		if r.IntN(3) > 0 {
			p.archived = append(p.archived, m)
		}
	}
	for range 3 + r.IntN(4) {
		at := g.randomTime()
		activity := pick(g.generator, []func(time.Duration) module.Version{
			g.publishRace, g.publishRace, g.republish, g.republish, g.purgeAny, g.importBulk, g.importRetired, g.importOther, g.moveTag, g.moveTag, g.loseVersion, g.build,
		})
		// Usually add an archive fault for the same version at about the same time, when it can do
		// the most harm.
		if m := activity(at); r.IntN(3) > 0 {
			g.archiveFault(max(0, at+time.Duration(r.IntN(20)-15)*100*time.Millisecond), m)
		}
	}
	for range max(0, r.IntN(5)-2) { // most plans get none of these faults, because invariants A4 and A5 need a stable cluster
		pick(g.generator, []func(){g.fault, g.fault, g.diskLoss, g.upstreamOutage})()
	}
	slices.SortStableFunc(p.actions, func(a, b action) int { return cmp.Compare(a.at, b.at) })
	return p
}

// String implements fmt.Stringer.
func (p *archivePlan) String() string {
	return fmt.Sprintf("%s  readahead %v, archived before the start: %v", p.plan, p.readahead, p.archived)
}

// do schedules an action that runs synchronously and is recorded in the timeline.
func (g *archiveGenerator) do(at time.Duration, text string, run func(w *archiveWorld)) {
	g.add(at, text, func(*World) {
		g.p.world.event("%s", text)
		run(g.p.world)
	})
}

// user schedules a user's action, which runs in the background against a random node and gateway.
func (g *archiveGenerator) user(at time.Duration, text string, run func(w *archiveWorld, node, gw *machine)) {
	nodeID, gatewayID := pick(g.generator, g.plan.memberIDs(ring.Node, "")), pick(g.generator, g.plan.memberIDs(ring.Gateway, ""))
	g.do(at, text, func(w *archiveWorld) {
		node, gw := w.machines[nodeID], w.machines[gatewayID]
		w.users.Go(func() { run(w, node, gw) })
	})
}

func (g *archiveGenerator) version(f family) module.Version { return pick(g.generator, f.all()) }

// newVariant returns the next unused variant of m, or the last one if all are used.
func (g *archiveGenerator) newVariant(m module.Version) variant {
	g.variants[m] = min(g.variants[m]+1, maxVariants-1)
	return g.variants[m]
}

func (g *archiveGenerator) read(at time.Duration, m module.Version) {
	g.user(at, "download "+m.String(), func(w *archiveWorld, _, gw *machine) {
		w.downloadAll(gw, m)
		w.download(gw, listOf(m.Path))
	})
}

// publishRace schedules up to three competing attempts to publish one version, each with a new
// variant. It also schedules a download of that version.
func (g *archiveGenerator) publishRace(at time.Duration) module.Version {
	m := g.version(publishedFamily)
	for range 1 + g.IntN(3) {
		v := g.newVariant(m)
		g.user(at+pick(g.generator, []time.Duration{0, 0, 10 * time.Millisecond, 5 * time.Second}), fmt.Sprintf("publish %s variant %d", m, v),
			func(w *archiveWorld, _, gw *machine) {
				if w.publish(gw, m, v) >= http.StatusInternalServerError {
					w.publish(gw, m, v) // retry, as the error message advises
				}
			})
	}
	g.read(at+g.randomDuration(0.1, 20), m)
	return m
}

// republish schedules a publish, a purge, a lift and usually a second publish of one random
// version, often without pauses. It does nothing if the plan already purges that version.
func (g *archiveGenerator) republish(at time.Duration) module.Version {
	m := g.version(publishedFamily)
	if g.purged[m] {
		return m
	}
	g.purged[m] = true
	first, second, again, read := g.newVariant(m), g.newVariant(m), g.IntN(4) > 0, g.IntN(2) == 0
	pause := pick(g.generator, []time.Duration{0, 0, 50 * time.Millisecond, 2 * time.Second, 7 * time.Second})
	g.user(at, fmt.Sprintf("publish %s variant %d, purge, lift, publish variant %d (%v), with pauses of %s", m, first, second, again, pause),
		func(w *archiveWorld, node, gw *machine) {
			if w.publish(gw, m, first); read {
				w.downloadAll(gw, m)
			}
			time.Sleep(pause)
			r := w.purgeVersion(node, m)
			time.Sleep(pause)
			w.liftPurge(node, r)
			time.Sleep(pause)
			if again && w.publish(gw, m, second) == http.StatusGone { // the lift may not have reached the gateway yet
				time.Sleep(propagationDelay)
				w.publish(gw, m, second)
			}
			time.Sleep(propagationDelay)
			w.downloadAll(gw, m)
		})
	return m
}

// purgeAny schedules steps that download a random version, purge it and sometimes lift the purge.
// It does nothing if the plan already purges the chosen version.
func (g *archiveGenerator) purgeAny(at time.Duration) module.Version {
	m := g.version(pick(g.generator, families))
	if g.purged[m] {
		return m
	}
	g.purged[m] = true
	lift, pause := g.IntN(2) == 0, g.randomDuration(0, 20)
	g.read(max(0, at-g.randomDuration(0, 10)), m)
	g.user(at, fmt.Sprintf("purge %s, lift (%v) after %s", m, lift, pause), func(w *archiveWorld, node, gw *machine) {
		r := w.purgeVersion(node, m)
		if time.Sleep(pause); lift {
			w.liftPurge(node, r)
		}
		w.downloadAll(gw, m)
	})
	return m
}

func (g *archiveGenerator) importAll(at time.Duration, versions []module.Version, v variant) module.Version {
	g.user(at, fmt.Sprintf("import %d versions from %s on, variant %d", len(versions), versions[0], v), func(w *archiveWorld, node, _ *machine) {
		w.importVersions(node, versions, v)
	})
	return pick(g.generator, versions)
}

// importBulk schedules an import that is larger than smallDisk.
func (g *archiveGenerator) importBulk(at time.Duration) module.Version {
	return g.importAll(at, importedFamily.all(), 0)
}

// importRetired schedules an import of public versions that upstream does not have.
func (g *archiveGenerator) importRetired(at time.Duration) module.Version {
	return g.importAll(at, retiredFamily.all()[retiredFamily.versions:], 0)
}

// importOther schedules an import of new content for a version that may already be published.
func (g *archiveGenerator) importOther(at time.Duration) module.Version {
	m := g.version(publishedFamily)
	g.read(at+g.randomDuration(0.1, 20), m)
	return g.importAll(at, []module.Version{m}, g.newVariant(m))
}

// moveTag schedules a change of a private version's content upstream, shortly before a client
// downloads the version.
func (g *archiveGenerator) moveTag(at time.Duration) module.Version {
	m := g.version(taggedFamily)
	v, moved := g.newVariant(m), max(0, at-g.randomDuration(0, 5))
	if g.IntN(2) == 0 {
		g.read(max(0, moved-g.randomDuration(1, 40)), m)
	}
	g.do(moved, fmt.Sprintf("upstream: the tag of %s moves to variant %d", m, v), func(w *archiveWorld) { w.ledger.tag(m, v) })
	g.read(at, m)
	return m
}

// loseVersion schedules the deletion of a version upstream, followed by a request for its files.
func (g *archiveGenerator) loseVersion(at time.Duration) module.Version {
	m := g.version(pick(g.generator, []family{upstreamFamily, taggedFamily}))
	g.do(at, "upstream: "+m.String()+" is deleted", func(w *archiveWorld) { w.ledger.untag(m) })
	g.read(at, m)
	return m
}

func (g *archiveGenerator) build(at time.Duration) module.Version {
	n := g.IntN(upstreamFamily.versions)
	g.user(at, "go mod download of the public modules at "+versionOf(n), func(w *archiveWorld, _, gw *machine) {
		w.download(gw, listOf(probedPath))
		w.build(gw, n)
	})
	return upstreamFamily.version(0, n)
}

// archiveFault schedules a random archive fault and its end. If the fault is limited to certain
// objects, these are files of version m.
func (g *archiveGenerator) archiveFault(at time.Duration, m module.Version) {
	until, object := at+g.randomDuration(2, 45), pick(g.generator, filesOf(m)).String()
	if g.IntN(9) == 0 {
		// Do not truncate private go.mod files: without a checksum record, a node cannot detect the
		// truncation.
		match := func(name string) bool {
			return strings.HasPrefix(name, m.Path+"/@v/"+m.Version+".") && !(isPrivate(name) && strings.HasSuffix(name, ".mod"))
		}
		g.do(at, "archive: "+m.String()+" is truncated", func(w *archiveWorld) { w.archive.truncate(match, true) })
		g.do(until, "archive: "+m.String()+" is restored", func(w *archiveWorld) { w.archive.truncate(match, false) })
		return
	}
	f := pick(g.generator, []archiveFault{
		{kind: faultError, calls: 1},
		{kind: faultError, calls: 1, prefix: object},
		{kind: faultError, prefix: object},
		{kind: faultError},
		{kind: faultError, node: pick(g.generator, g.plan.memberIDs(ring.Node, ""))},
		{kind: faultSlow, delay: g.randomDuration(0.5, 40)},
		{kind: faultSlow, delay: g.randomDuration(1, 20), prefix: object},
		{kind: faultWriteError},
		{kind: faultLostResponse, calls: g.IntN(4)},
		{kind: faultRefuseDelete},
		{kind: faultShortBody, calls: g.IntN(3)},
		{kind: faultUnmounted},
	})
	if f.kind == faultUnmounted {
		g.remountedAt = max(g.remountedAt, until)
	}
	text := fmt.Sprintf("%s (node %q, prefix %q, calls %d, delay %s)", f.kind, f.node, f.prefix, f.calls, f.delay)
	g.do(at, "archive: start of "+text, func(w *archiveWorld) { w.archive.inject(&f) })
	g.do(until, "archive: end of "+text, func(w *archiveWorld) { w.archive.clear(&f) })
}

// diskLoss schedules a node restart with an empty disk. It does nothing if the archive might be
// unmounted at that time.
func (g *archiveGenerator) diskLoss() {
	id, at := pick(g.generator, g.plan.memberIDs(ring.Node, "")), g.randomTime()
	if at < g.remountedAt {
		return // a node with an empty disk cannot distinguish an unmounted archive from a new one
	}
	g.do(at, "kill "+id+", its disk is lost", func(w *archiveWorld) { w.loseDisk(w.machines[id]) })
	g.start(at+g.randomDuration(0.5, 20), id)
}

func (g *archiveGenerator) upstreamOutage() {
	at := g.randomTime()
	for i, text := range []string{"upstream: 500 for all modules", "upstream: ok"} {
		g.do(at, text, func(w *archiveWorld) { w.ledger.record(func() { w.ledger.upstreamFaults.set(i == 0) }) })
		at += g.randomDuration(2, 45)
	}
}
