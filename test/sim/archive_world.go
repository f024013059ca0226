package sim

import (
	"fmt"
	"math/rand/v2"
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
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/ring"
)

// probedPath is the path of a package, not a module. The go command requests such paths while it
// searches for the enclosing module, and needs a 404 for them.
const probedPath = publicHost + "/dep0/pkg"

// archiveWorld is a World whose nodes share an archive.
type archiveWorld struct {
	*World

	ledger  *ledger
	archive *memoryArchive
	users   sync.WaitGroup // downloads and commands in progress

	mu     sync.Mutex // guards events
	events []string   // timeline of actions and their results
}

func newArchiveWorld(t *testing.T, p *archivePlan) *archiveWorld {
	t.Helper()
	spec := ring.DefaultSpec()
	spec.Replicas = p.replicas
	w := &archiveWorld{World: newWorld(t, p.seed, spec), ledger: newLedger()}
	w.archive = newMemoryArchive(w.ledger)
	w.memory, w.diskLimit = p.memory, p.diskLimit
	w.setDelays(p.near, p.far)
	authFile := filepath.Join(w.dir, "tokens")
	if err := os.WriteFile(authFile, []byte(tokens), 0o600); err != nil {
		t.Fatal(err)
	}
	bundles, err := upstream.New(upstream.Config{})
	if err != nil {
		t.Fatal(err)
	}
	w.openOperatorPort()
	w.configure = func(proc *process, o *config.Options, m *daemon.Machine) {
		o.Private, o.Readahead = privateHost, p.readahead
		m.Upstream = ledgerSource{proc.source, w.ledger, bundles}
		if o.Node {
			o.Archive, m.Archive = "file:///archive", archiveClient{w.archive, proc.m.id, proc.source.pause}
		} else {
			o.AuthFile = authFile
		}
	}
	return w
}

// event adds a line to the timeline, which is printed if the run fails.
func (w *archiveWorld) event(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.events = append(w.events, fmt.Sprintf("%8.3fs ", w.elapsed().Seconds())+fmt.Sprintf(format, args...))
}

// runArchivePlan runs a plan in the current synctest bubble and returns its violations.
func runArchivePlan(t *testing.T, p *archivePlan) (*archiveWorld, []violation) {
	t.Helper()
	w := newArchiveWorld(t, p)
	p.world = w
	w.populate(p)
	for _, m := range p.members {
		w.run(w.add(m.id, m.region, m.zone, m.role))
		time.Sleep(100 * time.Millisecond)
	}
	var found []violation
	converge := func() {
		if _, err := w.converge(convergeTimeout); err != nil {
			found = append(found, violation{"I5", err.Error()})
		}
	}
	converge()
	w.journal.resetEpochs()
	w.event("the plan starts")
	for i, gw := range w.gateways() {
		w.users.Go(func() { w.load(gw, p, rand.New(rand.NewPCG(p.seed, uint64(i)))) })
	}
	w.perform(p.plan)

	w.event("heal")
	w.archive.heal()
	w.ledger.record(func() { w.ledger.upstreamFaults.set(false) })
	w.heal()
	converge()
	w.users.Wait()
	w.sleep(negativeTTL + time.Second)
	w.readBack()
	end := time.Now()

	for _, text := range w.shutdown() {
		invariant, text, _ := strings.Cut(text, " ")
		found = append(found, violation{invariant, text})
	}
	return w, append(checkLedger(w.ledger, w.journal, end), found...)
}

// populate adds the initial versions to upstream, and p.archived to the archive.
func (w *archiveWorld) populate(p *archivePlan) {
	for _, m := range slices.Concat(upstreamFamily.all(), taggedFamily.all()) {
		w.ledger.tag(m, 0)
	}
	lists := map[string]string{}
	for _, m := range p.archived {
		for _, t := range filesOf(m) {
			w.archive.seed(t.String(), variant(0).content(t))
		}
		lists[m.Path] += m.Version + "\n"
		w.archive.seed(listOf(m.Path).String(), []byte(lists[m.Path]))
		w.archive.seed(m.Path+"/@latest", variant(0).content(filesOf(m)[0]))
	}
}

// load sends random requests to a gateway until the plan ends.
func (w *archiveWorld) load(gw *machine, p *archivePlan, r *rand.Rand) {
	for end := time.Now().Add(p.length); time.Now().Before(end); time.Sleep(time.Duration(r.ExpFloat64() / p.rate * float64(time.Second))) {
		f := families[r.IntN(len(families))]
		m := f.version(r.IntN(f.modules), r.IntN(f.versions))
		t := filesOf(m)[r.IntN(3)]
		switch r.IntN(12) {
		case 0, 1:
			t = listOf(m.Path)
		case 2:
			t = target.MustParse(m.Path + "/@latest")
		case 3:
			t = listOf(probedPath)
		}
		w.users.Go(func() { w.download(gw, t) })
	}
}

// build requests upstreamFamily's files as 'go mod download' would, which triggers readahead.
func (w *archiveWorld) build(gw *machine, version int) {
	for _, file := range []int{1, 0, 2} { // .mod, .info, .zip
		for mod := range upstreamFamily.modules {
			w.download(gw, filesOf(upstreamFamily.version(mod, version))[file])
		}
	}
}

// readBack downloads the uploaded and purged versions through each gateway, and also the lists of
// the uploaded modules.
func (w *archiveWorld) readBack() {
	versions, paths := map[module.Version]bool{}, map[string]bool{}
	w.ledger.record(func() {
		for _, u := range w.ledger.uploads {
			versions[u.target.Module()], paths[u.target.Path] = true, true
		}
		for _, r := range w.ledger.removals {
			versions[r.version] = true
		}
	})
	for _, gw := range w.gateways() {
		w.users.Go(func() {
			for m := range versions {
				w.downloadAll(gw, m)
			}
			for path := range paths {
				w.download(gw, listOf(path))
			}
		})
	}
	w.users.Wait()
}

// loseDisk kills a node and empties its data directory.
func (w *archiveWorld) loseDisk(m *machine) {
	if m.running != nil {
		w.kill(m)
	}
	w.wipe(m)
	w.ledger.record(func() {
		for _, r := range w.ledger.removals {
			name := filesOf(r.version)[0].String()
			r.forgotten = r.forgotten || !slices.ContainsFunc(w.nodesUp(""), func(p *process) bool { return p.Purges.Purged(name) })
		}
	})
}
