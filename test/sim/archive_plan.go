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

// smallDisk is the disk limit of most plans with an archive.
const smallDisk = 1 << 20

// archivePlan is a plan for a cluster with an archive.
type archivePlan struct {
	*plan

	readahead bool
	archived  []module.Version // before the cluster starts
	world     *archiveWorld    // that runs the plan
}

// archiveDrawer draws the acts of an archivePlan.
type archiveDrawer struct {
	*drawer

	p        *archivePlan
	variants map[module.Version]variant // the last one drawn
	purged   map[module.Version]bool
	mounted  time.Duration // from when on the archive stays mounted
}

// drawArchive returns the plan of a seed.
func drawArchive(seed uint64) *archivePlan {
	r := rand.New(rand.NewPCG(seed, 0x61726368697665))
	p := &archivePlan{readahead: r.IntN(2) == 0, plan: &plan{
		seed: seed, replicas: 1 + r.IntN(2), near: 500 * time.Microsecond, far: 30 * time.Millisecond,
		memory: []int64{64 << 20, 96 << 10}[r.IntN(2)], limit: []int64{0, smallDisk, smallDisk}[r.IntN(3)], rate: 0.3 + r.Float64(), length: 90 * time.Second,
	}}
	d := &archiveDrawer{drawer: &drawer{Rand: r, plan: p.plan}, p: p, variants: map[module.Version]variant{}, purged: map[module.Version]bool{}}
	for region, size := range pick(d.drawer, [][][2]int{{{1, 1}}, {{1, 1}}, {{2, 1}}, {{2, 2}}, {{3, 1}}, {{2, 1}, {1, 1}}}) {
		for n := range size[0] + size[1] {
			p.enlist(region, n >= size[0], false)
		}
	}
	for _, m := range slices.Concat(upstreamFamily.all(), retiredFamily.all()[:2*retiredFamily.versions], taggedFamily.all(), publishedFamily.all()[:publishedFamily.versions]) {
		if r.IntN(3) > 0 {
			p.archived = append(p.archived, m)
		}
	}
	for range 3 + r.IntN(4) {
		at := d.when()
		users := pick(d.drawer, []func(time.Duration) module.Version{
			d.publishRace, d.publishRace, d.republish, d.republish, d.purgeAny, d.importBulk, d.importRetired, d.importOther, d.moveTag, d.moveTag, d.loseVersion, d.build,
		})
		// Faults matter most when they coincide with the use of a version.
		if m := users(at); r.IntN(3) > 0 {
			d.archiveFault(max(0, at+time.Duration(r.IntN(20)-15)*100*time.Millisecond), m)
		}
	}
	for range max(0, r.IntN(5)-2) { // none in most plans: A4 and A5 need a stable cluster
		pick(d.drawer, []func(){d.fault, d.fault, d.diskLoss, d.upstreamOutage})()
	}
	slices.SortStableFunc(p.acts, func(a, b act) int { return cmp.Compare(a.at, b.at) })
	return p
}

// String implements fmt.Stringer.
func (p *archivePlan) String() string {
	return fmt.Sprintf("%s  readahead %v, archived before the start: %v", p.plan, p.readahead, p.archived)
}

// do adds an act that takes no time.
func (d *archiveDrawer) do(at time.Duration, text string, act func(w *archiveWorld)) {
	d.add(at, text, func(*World) {
		d.p.world.event("%s", text)
		act(d.p.world)
	})
}

// user adds an act that runs in the background, with a node and a gateway to talk to.
func (d *archiveDrawer) user(at time.Duration, text string, act func(w *archiveWorld, node, gw *machine)) {
	nodeID, gatewayID := pick(d.drawer, d.plan.of(ring.Node, "")), pick(d.drawer, d.plan.of(ring.Gateway, ""))
	d.do(at, text, func(w *archiveWorld) {
		node, gw := w.machines[nodeID], w.machines[gatewayID]
		w.users.Go(func() { act(w, node, gw) })
	})
}

func (d *archiveDrawer) version(f family) module.Version { return pick(d.drawer, f.all()) }

// newVariant returns a content that the version has not had yet, while there is one.
func (d *archiveDrawer) newVariant(m module.Version) variant {
	d.variants[m] = min(d.variants[m]+1, maxVariants-1)
	return d.variants[m]
}

func (d *archiveDrawer) read(at time.Duration, m module.Version) {
	d.user(at, "download "+m.String(), func(w *archiveWorld, _, gw *machine) {
		w.downloadAll(gw, m)
		w.download(gw, listOf(m.Path))
	})
}

// publishRace draws up to three publishers of one version, each with its own content.
func (d *archiveDrawer) publishRace(at time.Duration) module.Version {
	m := d.version(publishedFamily)
	for range 1 + d.IntN(3) {
		v := d.newVariant(m)
		d.user(at+pick(d.drawer, []time.Duration{0, 0, 10 * time.Millisecond, 5 * time.Second}), fmt.Sprintf("publish %s variant %d", m, v),
			func(w *archiveWorld, _, gw *machine) {
				if w.publish(gw, m, v) >= http.StatusInternalServerError {
					w.publish(gw, m, v) // as the error message advises
				}
			})
	}
	d.read(at+d.span(0.1, 20), m)
	return m
}

// republish draws a publish, purge, lift and second publish, often without a pause.
func (d *archiveDrawer) republish(at time.Duration) module.Version {
	m := d.version(publishedFamily)
	if d.purged[m] {
		return m
	}
	d.purged[m] = true
	first, second, again, read := d.newVariant(m), d.newVariant(m), d.IntN(4) > 0, d.IntN(2) == 0
	pause := pick(d.drawer, []time.Duration{0, 0, 50 * time.Millisecond, 2 * time.Second, 7 * time.Second})
	d.user(at, fmt.Sprintf("publish %s variant %d, purge, lift, publish variant %d (%v), with pauses of %s", m, first, second, again, pause),
		func(w *archiveWorld, node, gw *machine) {
			if w.publish(gw, m, first); read {
				w.downloadAll(gw, m)
			}
			time.Sleep(pause)
			r := w.purgeVersion(node, m)
			time.Sleep(pause)
			w.liftPurge(node, r)
			time.Sleep(pause)
			if again && w.publish(gw, m, second) == http.StatusGone { // the gateway may not know of the lift yet
				time.Sleep(propagation)
				w.publish(gw, m, second)
			}
			time.Sleep(propagation)
			w.downloadAll(gw, m)
		})
	return m
}

// purgeAny draws the purge of a version that was just downloaded, and sometimes a lift.
func (d *archiveDrawer) purgeAny(at time.Duration) module.Version {
	m := d.version(pick(d.drawer, families))
	if d.purged[m] {
		return m
	}
	d.purged[m] = true
	lift, pause := d.IntN(2) == 0, d.span(0, 20)
	d.read(max(0, at-d.span(0, 10)), m)
	d.user(at, fmt.Sprintf("purge %s, lift (%v) after %s", m, lift, pause), func(w *archiveWorld, node, gw *machine) {
		r := w.purgeVersion(node, m)
		if time.Sleep(pause); lift {
			w.liftPurge(node, r)
		}
		w.downloadAll(gw, m)
	})
	return m
}

func (d *archiveDrawer) importAll(at time.Duration, versions []module.Version, v variant) module.Version {
	d.user(at, fmt.Sprintf("import %d versions from %s on, variant %d", len(versions), versions[0], v), func(w *archiveWorld, node, _ *machine) {
		w.importVersions(node, versions, v)
	})
	return pick(d.drawer, versions)
}

// importBulk draws an import that exceeds a small disk.
func (d *archiveDrawer) importBulk(at time.Duration) module.Version {
	return d.importAll(at, importedFamily.all(), 0)
}

// importRetired draws an import of public versions that upstream no longer has.
func (d *archiveDrawer) importRetired(at time.Duration) module.Version {
	return d.importAll(at, retiredFamily.all()[retiredFamily.versions:], 0)
}

// importOther draws an import of new content for a version that may be published.
func (d *archiveDrawer) importOther(at time.Duration) module.Version {
	m := d.version(publishedFamily)
	d.read(at+d.span(0.1, 20), m)
	return d.importAll(at, []module.Version{m}, d.newVariant(m))
}

// moveTag draws a private tag that moves shortly before it is downloaded.
func (d *archiveDrawer) moveTag(at time.Duration) module.Version {
	m := d.version(taggedFamily)
	v, moved := d.newVariant(m), max(0, at-d.span(0, 5))
	if d.IntN(2) == 0 {
		d.read(max(0, moved-d.span(1, 40)), m)
	}
	d.do(moved, fmt.Sprintf("upstream: the tag of %s moves to variant %d", m, v), func(w *archiveWorld) { w.ledger.tag(m, v) })
	d.read(at, m)
	return m
}

// loseVersion draws a version that upstream deletes shortly before it is downloaded.
func (d *archiveDrawer) loseVersion(at time.Duration) module.Version {
	m := d.version(pick(d.drawer, []family{upstreamFamily, taggedFamily}))
	d.do(at, "upstream: "+m.String()+" is deleted", func(w *archiveWorld) { w.ledger.untag(m) })
	d.read(at, m)
	return m
}

func (d *archiveDrawer) build(at time.Duration) module.Version {
	n := d.IntN(upstreamFamily.versions)
	d.user(at, "go mod download of the public modules at "+versionOf(n), func(w *archiveWorld, _, gw *machine) {
		w.download(gw, listOf(probedPath))
		w.build(gw, n)
	})
	return upstreamFamily.version(0, n)
}

// archiveFault draws a fault of the archive. Faults of a single object affect m.
func (d *archiveDrawer) archiveFault(at time.Duration, m module.Version) {
	until, object := at+d.span(2, 45), pick(d.drawer, filesOf(m)).String()
	if d.IntN(9) == 0 {
		// A truncated go.mod without a checksum record is indistinguishable from a short one.
		match := func(name string) bool {
			return strings.HasPrefix(name, m.Path+"/@v/"+m.Version+".") && !(isPrivate(name) && strings.HasSuffix(name, ".mod"))
		}
		d.do(at, "archive: "+m.String()+" is truncated", func(w *archiveWorld) { w.archive.truncate(match, true) })
		d.do(until, "archive: "+m.String()+" is restored", func(w *archiveWorld) { w.archive.truncate(match, false) })
		return
	}
	f := pick(d.drawer, []archiveFault{
		{kind: faultError, calls: 1},
		{kind: faultError, calls: 1, prefix: object},
		{kind: faultError, prefix: object},
		{kind: faultError},
		{kind: faultError, node: pick(d.drawer, d.plan.of(ring.Node, ""))},
		{kind: faultSlow, delay: d.span(0.5, 40)},
		{kind: faultSlow, delay: d.span(1, 20), prefix: object},
		{kind: faultWriteError},
		{kind: faultLostResponse, calls: d.IntN(4)},
		{kind: faultRefuseDelete},
		{kind: faultShortBody, calls: d.IntN(3)},
		{kind: faultUnmounted},
	})
	if f.kind == faultUnmounted {
		d.mounted = max(d.mounted, until)
	}
	text := fmt.Sprintf("%s (node %q, prefix %q, calls %d, delay %s)", f.kind, f.node, f.prefix, f.calls, f.delay)
	d.do(at, "archive: start of "+text, func(w *archiveWorld) { w.archive.inject(&f) })
	d.do(until, "archive: end of "+text, func(w *archiveWorld) { w.archive.clear(&f) })
}

// diskLoss draws a node that restarts with an empty disk.
func (d *archiveDrawer) diskLoss() {
	id, at := pick(d.drawer, d.plan.of(ring.Node, "")), d.when()
	if at < d.mounted {
		return // a node without a data directory cannot distinguish an unmounted archive from a new one
	}
	d.do(at, "kill "+id+", its disk is lost", func(w *archiveWorld) { w.loseDisk(w.machines[id]) })
	d.start(at+d.span(0.5, 20), id)
}

func (d *archiveDrawer) upstreamOutage() {
	at := d.when()
	for i, text := range []string{"upstream: 500 for all modules", "upstream: ok"} {
		d.do(at, text, func(w *archiveWorld) { w.ledger.record(func() { w.ledger.upstreamFaults.set(i == 0) }) })
		at += d.span(2, 45)
	}
}
