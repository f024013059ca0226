package sim

import (
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	"github.com/ringmod/ringmod/ring"
)

const (
	// refreshInterval replaces the hour between two readings of the vulnerability sources.
	refreshInterval = time.Minute
	// recoveryTime is the time allowed for answers to be complete and right after healing. It covers
	// a refresh interval, and two polls among the nodes of up to 72 s each.
	recoveryTime = 4 * time.Minute
	// deliveryTime is how long a connected gateway may keep a download record queued.
	deliveryTime = 20 * time.Second
	// deliveryTimeAfterPartition applies instead if a network partition may have stalled the gateway's connection. The
	// simulated network does not retransmit, so a connection that lost data is useless until its keepalive fails, after up to 30 s.
	deliveryTimeAfterPartition = 35 * time.Second
)

// coverageWorld is a cluster whose users download modules and ask who is affected by what.
type coverageWorld struct {
	*archiveWorld

	modelMu sync.Mutex // guards coverageModel and holders
	coverageModel
	holders map[*advisory][]*machine // nodes that reported a record and still have that disk

	source      vulndbtest.Server
	failing     map[string]bool // by feed
	directories []string        // feeds of the nodes that start from now on
	booted      map[*process]time.Time
	queued      map[*zipRequest]*process // downloads whose record may not have reached a node
	diskSince   map[*machine]time.Time   // when a node with an empty disk first ran
	partitions  periods
}

func newCoverageWorld(t *testing.T, p *coveragePlan) *coverageWorld {
	t.Helper()
	w := &coverageWorld{
		archiveWorld: newArchiveWorld(t, &archivePlan{plan: p.plan}), coverageModel: coverageModel{purges: map[module.Version]*period{}, feeds: map[string]time.Time{}},
		holders: map[*advisory][]*machine{}, failing: map[string]bool{}, directories: []string{firstFeed},
		booted: map[*process]time.Time{}, queued: map[*zipRequest]*process{}, diskSince: map[*machine]time.Time{},
	}
	files := map[string]string{
		"rules":  `rules: [{modules: "*", vulnerable: deny}]`,
		"tokens": "anyone - *\noperator " + tokenOf("operator") + " * admin\n",
	}
	for _, reader := range readers()[1:] {
		files["tokens"] += fmt.Sprintf("%s %s *\n", reader, tokenOf(reader))
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(w.dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	withArchive := w.configure
	w.configure = func(proc *process, o *config.Options, m *daemon.Machine) {
		withArchive(proc, o, m)
		if w.booted[proc] = time.Now(); !o.Node {
			o.RulesFile = filepath.Join(w.dir, "rules")
			if p.cacheDirs {
				o.CacheDir = proc.m.disk.dir
			}
			return
		}
		if !p.archive {
			o.Archive, m.Archive = "", nil
		}
		o.VulnDB, m.VulnDBInterval = w.sourceList(), refreshInterval
		m.VulnDBTransport = vulnTransport{&w.source, func(*http.Request) bool { return !proc.isDead() && !proc.source.unreachable() }}
	}
	return w
}

// readers returns the names of the clients. The first is anonymous.
func readers() []string { return []string{"", "ada", "bob", "ci"} }

// runCoveragePlan runs a plan in the current synctest bubble and returns its violations.
func runCoveragePlan(t *testing.T, p *coveragePlan) (*coverageWorld, []violation) {
	t.Helper()
	w := newCoverageWorld(t, p)
	p.world = w
	for _, m := range libraryFamily.all() {
		w.ledger.tag(m, 0)
	}
	for _, a := range p.advisories {
		w.publishRecord(a)
	}
	time.Sleep(time.Second)
	w.feeds[mainFeed], w.feeds[firstFeed] = time.Now(), time.Now()
	for _, feed := range p.failing {
		w.setFailing(feed, true)
	}
	for _, m := range p.members {
		w.run(w.add(m.id, m.region, m.zone, m.role))
		time.Sleep(100 * time.Millisecond)
	}
	found := w.awaitMembers()
	w.event("the plan starts")
	w.perform(p.plan)

	w.event("heal")
	w.repairFeeds()
	w.heal()
	found = append(found, w.awaitMembers()...) // a node can forget only a member that it knows
	for _, m := range w.nodes("") {
		if m.gone && !m.forgotten && !m.currentState().IsTombstone() {
			w.forget(m)
		}
	}
	found = append(found, w.awaitMembers()...)
	w.users.Wait()
	w.awaitRecovery()

	for _, text := range w.shutdown() {
		invariant, text, _ := strings.Cut(text, " ")
		found = append(found, violation{invariant, text})
	}
	return w, append(w.check(w.start), found...)
}

func (w *coverageWorld) awaitMembers() []violation {
	defer w.observe()
	if _, err := w.converge(convergeTimeout); err != nil {
		return []violation{{"I5", err.Error()}}
	}
	return nil
}

// awaitRecovery sends every query to every member, until the answers satisfy the invariants of a
// settled cluster or recoveryTime has passed. Only the last answers count as settled.
func (w *coverageWorld) awaitRecovery() {
	for deadline := time.Now().Add(recoveryTime); ; w.sleep(followTime) {
		w.observe()
		before := len(w.answers)
		for i, p := range w.live() {
			w.ask(p.m, libraryFamily.version(i%libraryFamily.modules, 0).Path, queryKinds(p.m)...)
		}
		w.users.Wait()
		round := w.answers[before:]
		for _, a := range round {
			a.settled = true
		}
		recovered := len(w.queued) == 0 && !slices.ContainsFunc(round, func(a *answer) bool { return len(w.checkAnswer(a, w.start)) > 0 })
		if recovered || time.Now().After(deadline) {
			return
		}
		for _, a := range round {
			a.settled = false
		}
	}
}

// update runs f with exclusive access to the model.
func (w *coverageWorld) update(f func()) {
	w.modelMu.Lock()
	defer w.modelMu.Unlock()
	f()
}

// observe records in the model whether the cluster is disturbed, and which disks have left it.
func (w *coverageWorld) observe() {
	w.partitions.set(len(w.cuts) > 0)
	disturbed := len(w.cuts) > 0 || w.disagreement() != ""
	for _, m := range w.machines {
		if m.running == nil {
			disturbed = disturbed || !m.forgotten
			continue
		}
		disturbed = disturbed || m.frozen || m.currentState() != ring.Active
		if m.isNode() && w.diskSince[m].IsZero() {
			w.diskSince[m] = time.Now()
		}
	}
	w.update(func() {
		w.disturbances.set(disturbed)
		w.dropHolders(func(m *machine) bool { return m.gone })
	})
}

// observeQueues notes the downloads whose record has left its gateway, or has had the time to.
// Reading the metrics is expensive, so only ask calls this method.
func (w *coverageWorld) observeQueues() {
	empty := map[*process]bool{}
	maps.DeleteFunc(w.queued, func(z *zipRequest, p *process) bool {
		if z.to.IsZero() || z.status != http.StatusOK {
			return !z.to.IsZero()
		}
		if _, ok := empty[p]; !ok {
			empty[p] = p.metric("ringmod_gateway_usage_pending") == 0
		}
		allowed := deliveryTime
		if w.partitions.during(z.to.Add(deliveryTime-deliveryTimeAfterPartition), time.Now()) {
			allowed = deliveryTimeAfterPartition
		}
		if empty[p] || !p.isDead() && w.calmFor(allowed, z.to, time.Now()) {
			z.delivered = time.Now()
		}
		return !z.delivered.IsZero() || p.isDead()
	})
}

func (w *coverageWorld) dropHolders(lost func(*machine) bool) {
	for a, nodes := range w.holders {
		w.holders[a] = slices.DeleteFunc(nodes, lost)
		a.stored.set(len(w.holders[a]) > 0)
	}
}

// destroyDisk kills a node and empties its data directory.
func (w *coverageWorld) destroyDisk(lost *machine) {
	if lost.gone {
		return
	}
	copies := 0
	for _, region := range w.regions() {
		copies += min(w.spec.Replicas, len(slices.DeleteFunc(w.nodes(region), func(m *machine) bool { return m.gone })))
	}
	w.update(func() {
		now := time.Now()
		// A node is a witness if it has seen the lost one in a connected cluster.
		witness := func(m *machine) bool {
			since := w.diskSince[m]
			return m != lost && !m.gone && !since.IsZero() && w.calmFor(time.Second, since, now)
		}
		calm := w.calmFor(deliveryTime, now.Add(-deliveryTime), now)
		w.losses = append(w.losses, diskLoss{at: now, redundant: copies > 1 && calm, total: !slices.ContainsFunc(w.nodes(""), witness)})
		w.dropHolders(func(m *machine) bool { return m == lost })
	})
	delete(w.diskSince, lost)
	w.loseDisk(lost)
}

// fetchZip downloads a zip in the background, if the gateway is running.
func (w *coverageWorld) fetchZip(gw *machine, m module.Version, reader string) {
	if gw.running == nil {
		return
	}
	z := &zipRequest{period: period{from: time.Now()}, gateway: gw.id, booted: w.booted[gw.running], version: m, reader: reader}
	w.update(func() { w.zips = append(w.zips, z) })
	w.queued[z] = gw.running
	w.users.Go(func() {
		status, _, _ := w.requestAs(tokenOf(reader), gw.host, w.clients.client(gw), http.MethodGet, filesOf(m)[2].String(), nil)
		w.update(func() { z.status, z.to = status, time.Now() })
	})
}

// ask sends queries to a member in the background, one after another, if the member is running.
func (w *coverageWorld) ask(m *machine, path string, kinds ...queryKind) {
	if m.running == nil {
		return
	}
	w.update(w.observeQueues)
	booted := w.booted[m.running]
	w.users.Go(func() {
		for _, kind := range kinds {
			w.record(m, &answer{kind: kind, booted: booted}, path)
		}
	})
}

func (w *coverageWorld) record(m *machine, a *answer, path string) {
	w.query(m, a, path)
	w.update(func() { w.answers = append(w.answers, a) })
}

// survey asks all nodes for their findings in the background, to learn which malware the cluster
// has stored.
func (w *coverageWorld) survey() {
	nodes := slices.DeleteFunc(w.nodes(""), func(m *machine) bool { return m.gone })
	if slices.ContainsFunc(nodes, func(m *machine) bool { return m.running == nil || m.frozen }) {
		return
	}
	losses, unconfirmed := len(w.losses), slices.Clone(w.advisories)
	w.users.Go(func() {
		for _, m := range nodes {
			a := &answer{kind: vulnsGiven}
			w.record(m, a, "")
			unconfirmed = slices.DeleteFunc(unconfirmed, func(r *advisory) bool {
				return !slices.Contains(a.facts, fact{module.Version{Path: r.module, Version: r.introduced}, factFinding, r.id})
			})
		}
		w.update(func() {
			for _, r := range unconfirmed {
				if len(w.losses) == losses {
					w.holders[r] = slices.Clone(nodes)
					r.stored.set(true)
				}
			}
		})
	})
}

// importApp imports a private module, and the library that it requires, at a node.
func (w *coverageWorld) importApp(node *machine, mod, version int) {
	d := &dependent{period: period{from: time.Now()}, version: appFamily.version(mod, version), requires: libraryFamily.version(mod, version)}
	w.update(func() { w.dependents = append(w.dependents, d) })
	w.importVersions(node, []module.Version{d.version, d.requires}, 0)
	var acked bool
	w.ledger.record(func() {
		acked = slices.ContainsFunc(w.ledger.uploads, func(u *upload) bool { return u.acked && u.target.Kind == target.Mod && u.target.Module() == d.version })
	})
	if acked {
		w.update(func() { d.to = time.Now() })
	}
}

// purgeLibrary purges a version at a node and, unless liftAfter is 0, lifts the purge there later.
func (w *coverageWorld) purgeLibrary(node *machine, m module.Version, liftAfter time.Duration) {
	p, repeated := &period{from: time.Now()}, false
	w.update(func() {
		if repeated = w.purges[m] != nil; !repeated {
			w.purges[m] = p
		}
	})
	if repeated {
		return
	}
	if _, err := w.sendPurge(node, m, false); err != nil || liftAfter == 0 {
		return
	}
	time.Sleep(liftAfter)
	if resp, err := w.sendPurge(node, m, true); err == nil && len(resp.GetUnconfirmed()) == 0 {
		w.update(func() { p.to = time.Now() })
	}
}
