package sim

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// siteWorld has a region r1, a region r2 with --copy all, and an edge of r1.
type siteWorld struct {
	*statusWorld

	edge      *machine
	served    []target.Target // by the edge, and not purged
	purged    []target.Target
	diskFault atomic.Pointer[func() error]
}

func runSiteWorld(t *testing.T, seed uint64, test func(w *siteWorld)) {
	t.Helper()
	runStatusWorld(t, seed, func(s *statusWorld) {
		w, rules := &siteWorld{statusWorld: s}, filepath.Join(s.dir, "rules")
		w.must(os.WriteFile(rules, fmt.Appendf(nil, `rules: [{modules: %s, licenses: [MIT, GPL-3.0]}]`, modulePath(licensedModule+1)), 0o600))
		w.configure = func(p *process, o *config.Options, m *daemon.Machine) {
			w.configureMember(p, o, m)
			switch {
			case p.m == w.edge:
				o.DiskCache, m.DiskCacheFault = "64MiB", func(string) error {
					if fault := w.diskFault.Load(); fault != nil {
						return (*fault)()
					}
					return nil
				}
			case o.Node && o.Region == "r2":
				o.Copy = "all"
			}
			if o.Node {
				o.Private = modulePath(licensedModule + 1)
			} else {
				o.RulesFile = rules
			}
		}
		w.edge = w.addMember("r1", ring.Gateway)
		test(w)
	})
}

// The test checks the invariants E1 to E6 of the package documentation.
func TestSeedsSatisfyTheSiteInvariants(t *testing.T) {
	t.Parallel()
	eachSeed(t, 2, func(t *testing.T, seed uint64) {
		t.Helper()
		runSiteWorld(t, seed, func(w *siteWorld) {
			w.startCluster([][]int{{1, 1}, {2, 1}, {2, 2}, {2, 3}}[w.rand.IntN(4)]...)
			events := []func(){w.cutEdge, w.cutEdge, w.stopEdge, w.breakDiskCache, w.stopCopyingRegion, w.stopCopyingRegion, w.longOutage}
			for _, i := range w.rand.Perm(len(events))[:3] {
				w.download()
				events[i]()
				w.cuts = nil
				w.applyCuts()
				w.repair()
				w.wantServed()
				w.wantPurged()
			}
			w.loseFirstRegion()
		})
	})
}

func (w *siteWorld) want(gw *machine, t target.Target, status int) response {
	w.t.Helper()
	r := w.clients.get(gw, t, requestOptions{})
	if r.status != status || r.err != nil || r.mismatch != "" {
		w.t.Fatalf("%s returned %d for %s (%v %s %s), want %d", gw.id, r.status, t, r.err, r.mismatch, r.errorText, status)
	}
	return r
}

// download requests a new version of some modules through the edge.
func (w *siteWorld) download() {
	for _, mod := range w.rand.Perm(len(zipSizes))[:3] {
		w.origin.publish(mod)
		version := w.origin.count(mod) - 1
		all := []target.Target{file(mod, version, ".info"), file(mod, version, ".mod"), file(mod, version, ".zip"), target.MustParse(modulePath(mod) + "/@v/list")}
		if mod != licensedModule+1 {
			all = append(all, target.MustParse(fmt.Sprintf("sumdb/%s/lookup/%s@%s", sumdbName, modulePath(mod), versionOf(version))))
		}
		for _, t := range all {
			w.want(w.edge, t, http.StatusOK)
		}
		w.served = append(w.served, all...)
	}
	time.Sleep(10 * time.Second)
}

func (w *siteWorld) wantServed() {
	w.t.Helper()
	for _, t := range w.served {
		w.want(w.edge, t, http.StatusOK)
	}
	time.Sleep(time.Second)
}

func (w *siteWorld) edgeFile(t target.Target) string {
	return filepath.Join(w.edge.disk.dir, "disk-cache", "objects", t.String())
}

func (w *siteWorld) wantPurged() {
	w.t.Helper()
	for _, t := range w.purged {
		w.want(w.edge, t, http.StatusGone)
		if _, err := os.Stat(w.edgeFile(t)); err == nil {
			w.t.Fatalf("E2: the edge still stores %s", t)
		}
	}
}

// purge purges a zip that the edge has served, and returns the gateways that did not confirm.
func (w *siteWorld) purge() []string {
	t := w.served[slices.IndexFunc(w.served, func(t target.Target) bool { return t.Kind == target.Zip })]
	w.logEvent("purge %s", t)
	r, err := w.admin(w.nodes("r1")[0]).Purge(w.t.Context(), &ringmodv1.PurgeRequest{Subject: &ringmodv1.PurgeRequest_Target{Target: t.String()}})
	w.must(err)
	w.purged, w.served = append(w.purged, t), slices.DeleteFunc(w.served, func(other target.Target) bool { return other == t })
	return r.GetUnconfirmedGateways()
}

// restartEdge waits for the old process, whose lock on the directory a real kill would release.
func (w *siteWorld) restartEdge() {
	w.logEvent("the edge restarts")
	w.endEdge()
	w.restart(w.edge)
}

func (w *siteWorld) endEdge() {
	p := w.edge.running
	[]func(*machine){w.kill, w.stop}[w.rand.IntN(2)](w.edge)
	<-p.done
}

func (w *siteWorld) cutEdge() {
	w.logEvent("the edge is cut off")
	w.addCut(cut{from: []*machine{w.edge}, to: w.members(ring.Node), both: true, kind: membertest.All})
	if w.rand.IntN(2) == 0 {
		w.addCut(cut{from: []*machine{w.edge}, upstream: true, both: true, kind: membertest.All})
	}
	time.Sleep([]time.Duration{0, 2 * time.Minute}[w.rand.IntN(2)])
	w.wantServed()
	if unconfirmed := w.purge(); !slices.Contains(unconfirmed, w.edge.id) {
		w.t.Fatalf("E2: the purge names %q as unconfirmed", unconfirmed)
	}
	w.restartEdge()
	for _, t := range w.served {
		if r := w.want(w.edge, t, http.StatusOK); strings.Contains(r.cacheStatus, "upstream") {
			w.t.Fatalf("E1: the edge fetched %s", t)
		}
	}
}

func (w *siteWorld) stopEdge() {
	w.logEvent("the edge is off")
	w.endEdge()
	if unconfirmed := w.purge(); !slices.Contains(unconfirmed, w.edge.id) { // it might start without its link
		w.t.Fatalf("E2: the purge names %q as unconfirmed", unconfirmed)
	}
	w.restart(w.edge)
	w.want(w.edge, w.purged[len(w.purged)-1], http.StatusGone)
}

func (w *siteWorld) breakDiskCache() {
	kind, repaired := w.rand.IntN(4), make(chan struct{})
	w.logEvent("the disk cache breaks (%d)", kind)
	w.endEdge()
	switch kind {
	case 0:
		for _, t := range w.served {
			if data, err := os.ReadFile(w.edgeFile(t)); err == nil {
				data[w.rand.IntN(len(data))]++
				w.must(os.WriteFile(w.edgeFile(t), data, 0o600))
			}
		}
	case 1:
		w.must(os.Truncate(filepath.Join(w.edge.disk.dir, "disk-cache", "index.db"), 5000))
	case 2:
		w.diskFault.Store(new(func() error { return syscall.EIO }))
	default:
		w.diskFault.Store(new(func() error { <-repaired; return nil })) //nolint:unparam // a disk that only hangs
	}
	w.restart(w.edge)
	defer w.restartEdge() // so that the files in its memory are stored again
	defer close(repaired)
	defer w.diskFault.Store(nil)
	w.wantServed()
	w.download()
}

// longOutage stops all members, and starts the edge just before its state expires.
func (w *siteWorld) longOutage() {
	w.logEvent("all members stop for three days")
	for _, m := range w.everyone() {
		w.stop(m)
	}
	time.Sleep(presence.EdgeForgetAfter - 2*time.Minute)
	w.restart(w.edge)
	w.wantServed()
	time.Sleep(2 * time.Minute)
	for range 2 {
		w.want(w.edge, w.served[0], http.StatusServiceUnavailable)
		w.restartEdge()
	}
}

func (w *siteWorld) stopCopyingRegion() {
	w.logEvent("r2 stops")
	for _, m := range w.nodes("r2") {
		w.crash(m)
	}
	if time.Sleep(detectionTime); w.rand.IntN(2) == 0 {
		w.wipe(w.anyOf(w.nodes("r2")))
	}
	w.download()
	w.purge()
	if w.rand.IntN(2) == 0 {
		w.logEvent("the files go unused")
		for _, m := range w.everyone() {
			if m.running != nil {
				w.stop(m)
			}
		}
		time.Sleep(8 * 24 * time.Hour)
	}
	before := len(w.origin.history())
	w.repair()
	w.awaitCopies()
	for _, f := range w.origin.history()[before:] {
		if f.target.Kind.Immutable() && slices.Contains(w.served, f.target) {
			w.t.Fatalf("E6: %s", &f)
		}
	}
}

func (w *siteWorld) copyReport(m *machine) *ringmodv1.CopyReport {
	r, err := w.admin(m).Status(w.t.Context(), &ringmodv1.StatusRequest{Local: true})
	w.must(err)
	return r.GetMembers()[0].GetReport().GetCopyAll()
}

// awaitCopies waits for two rounds of each node: one for the first replicas, and one for the others.
func (w *siteWorld) awaitCopies() {
	w.t.Helper()
	for range 2 {
		start := time.Now()
		for _, m := range w.nodes("r2") {
			for r := w.copyReport(m); !r.GetCaughtUp() || r.GetLag().AsDuration() > time.Since(start); r = w.copyReport(m) {
				if time.Sleep(5 * time.Second); time.Since(start) > repairTime {
					w.t.Fatalf("E5: %s still reports %v", m.id, r)
				}
			}
		}
	}
	stored := make(map[string]map[string]bool)
	for _, p := range w.nodesUp("r2") {
		stored[p.m.id] = make(map[string]bool)
		for _, name := range p.handle.names() {
			if stored[p.m.id][name] = true; slices.Contains(w.purged, target.MustParse(name)) {
				w.t.Fatalf("E5: %s stores the purged %s", p.m.id, name)
			}
		}
	}
	for _, t := range w.served {
		if id := w.replicaWithout(w.nodesUp("r2")[0].Membership.View(), "r2", t.String(), stored); id != "" && t.Kind.Immutable() {
			w.t.Fatalf("E5: %s lacks %s", id, t)
		}
	}
}

func (w *siteWorld) loseFirstRegion() {
	w.awaitCopies()
	w.logEvent("r1 is lost, and upstream deletes everything")
	for _, m := range w.nodes("r1") {
		w.crash(m)
	}
	w.setUpstreamState(-1, upstreamNotFound)
	time.Sleep(detectionTime)
	gw := w.machines["g3"]
	for _, t := range w.served {
		if t.Kind.Immutable() {
			w.want(gw, t, http.StatusOK)
		}
		if t.Kind == target.Zip {
			if r := w.want(gw, target.MustParse(t.Path+"/@v/list"), http.StatusOK); !slices.Contains(r.versions, t.Version) {
				w.t.Fatalf("E5: the list of %s is %q", t, r.versions)
			}
		}
	}
}

func TestCopyingRegionThatIsTooSmallStopsWithoutEvicting(t *testing.T) {
	t.Parallel()
	runSiteWorld(t, 1, func(w *siteWorld) {
		w.startCluster(1)
		for range 8 {
			w.download()
		}
		small := w.addMember("r2", ring.Node)
		small.disk.limit = 3 << 20
		w.run(small)
		time.Sleep(20 * time.Minute)
		r, _ := w.checkedStatus(small)
		isFull := func(r *ringmodv1.HealthReason) bool { return r.GetCode() == "copy-full" }
		if u := small.running.handle.Usage(); !slices.ContainsFunc(r.GetHealth().GetReasons(), isFull) || u.Objects == 0 || !u.LastEvicted.IsZero() {
			w.t.Errorf("health %v, usage %+v", r.GetHealth(), u)
		}
		for slices.ContainsFunc(w.served, func(t target.Target) bool { return t.Kind == target.Zip }) {
			w.purge()
		}
		if time.Sleep(time.Minute); w.copyReport(small).GetFull() {
			w.t.Error("the node still reports no room after all zips were purged")
		}
	})
}
