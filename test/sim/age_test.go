package sim

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/internal/policy"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// ageSettling is the time allowed for the records that determine a version's age to reach all
// members.
const ageSettling = 30 * time.Second

// ageWorld is a cluster whose gateways are queried for the age of every published version.
type ageWorld struct {
	*World

	settled    map[module.Version]time.Time // the time from which each version's age counts, as last agreed by the gateways
	violations []string
}

// newAgeWorld starts four nodes and two gateways in two regions. If the database argument is false,
// there is no checksum database, and a version's age counts from when the cluster first saw it. If
// exporter is not nil, the new cluster uses the exporter's published versions and checksum
// database.
func newAgeWorld(t *testing.T, seed uint64, database bool, exporter *ageWorld) *ageWorld {
	t.Helper()
	w := &ageWorld{World: newWorld(t, seed, ring.DefaultSpec()), settled: map[module.Version]time.Time{}}
	w.setDelays(500*time.Microsecond, 40*time.Millisecond)
	w.diskLimit = 2 << 20
	if exporter != nil {
		w.sumdb, w.origin.published = exporter.sumdb, exporter.origin.published
	}
	if !database {
		w.configure = func(_ *process, o *config.Options, _ *daemon.Machine) { o.Sumdbs = nil }
	}
	for i, region := range []string{"r1", "r1", "r1", "r2"} {
		w.run(w.add(fmt.Sprintf("n%d", i+1), region, "", ring.Node))
	}
	w.run(w.add("g1", "r1", "", ring.Gateway))
	w.run(w.add("g2", "r2", "", ring.Gateway))
	w.await()
	return w
}

func (w *ageWorld) failf(format string, args ...any) {
	w.violations = append(w.violations, fmt.Sprintf(format, args...)+fmt.Sprintf(" (at %v)", w.elapsed()))
}

func (w *ageWorld) await() {
	if _, err := w.converge(convergeTimeout); err != nil {
		w.failf("I5 %v", err)
	}
}

// versions returns the published versions of a module.
func (w *ageWorld) versions(mod int) (versions []string) {
	for n := range w.origin.count(mod) {
		versions = append(versions, versionOf(n))
	}
	return versions
}

// release publishes a version of each module and downloads its zip through a gateway.
func (w *ageWorld) release(gateway *machine) {
	for mod := range zipSizes {
		w.origin.publish(mod)
		w.clients.get(gateway, file(mod, w.origin.count(mod)-1, ".zip"), requestOptions{})
	}
}

// ages returns the time from which a gateway counts each version's age, omitting modules whose
// request fails. It checks that each time is neither before the version's publication (invariant
// G1) nor after the time in w.settled (invariant G2).
func (w *ageWorld) ages(gateway *machine) map[module.Version]time.Time {
	all := map[module.Version]time.Time{}
	for mod := range zipSizes {
		ctx, cancel := context.WithTimeout(w.t.Context(), requestTimeout)
		ages, err := gateway.running.Ages.Ages(ctx, policy.AgeQuery{Path: modulePath(mod), Versions: w.versions(mod), Download: true})
		cancel()
		if err != nil {
			w.logEvent("%s has no ages for %s: %v", gateway.id, modulePath(mod), err)
			continue
		}
		for n, age := range ages {
			m := module.Version{Path: modulePath(mod), Version: versionOf(n)}
			all[m] = age.Since
			if published, _ := w.origin.publishedAt(mod, n); !age.Since.IsZero() && age.Since.Before(published) {
				w.failf("G1 %s dates %s to %v, but it was published at %v", gateway.id, m, age.Since, published)
			}
			if was, ok := w.settled[m]; ok && (age.Since.IsZero() || age.Since.After(was)) {
				w.failf("G2 %s dates %s to %v instead of %v", gateway.id, m, age.Since, was)
			}
		}
	}
	return all
}

func (w *ageWorld) queryAll() {
	for _, gateway := range w.gateways() {
		w.ages(gateway)
	}
}

// checkAgreement checks that both gateways report the same age for every version (invariant G3),
// and records those ages in w.settled.
func (w *ageWorld) checkAgreement() {
	a, b := w.ages(w.machines["g1"]), w.ages(w.machines["g2"])
	for mod := range zipSizes {
		for _, version := range w.versions(mod) {
			m := module.Version{Path: modulePath(mod), Version: version}
			if a[m].IsZero() || !a[m].Equal(b[m]) {
				w.failf("G3 g1 dates %s to %v, and g2 to %v", m, a[m], b[m])
				continue
			}
			w.settled[m] = a[m]
		}
	}
}

// settle ends all faults, waits for the age records to propagate, and checks that the gateways
// agree.
func (w *ageWorld) settle() {
	w.heal()
	w.await()
	w.sleep(30 * time.Second) // let circuit breakers close
	w.queryAll()
	w.sleep(ageSettling)
	w.checkAgreement()
}

// reboot restarts machines simultaneously, which clears their in-memory state.
func (w *ageWorld) reboot(machines ...*machine) {
	for _, m := range machines {
		w.kill(m)
	}
	for _, m := range machines {
		w.restart(m)
	}
	w.await()
}

// loseDisks restarts nodes with empty data directories.
func (w *ageWorld) loseDisks(nodes ...*machine) {
	for _, m := range nodes {
		w.kill(m)
		w.wipe(m)
	}
	w.heal()
	w.await()
}

func (w *ageWorld) splitRegions() {
	in := func(region, gateway string) []*machine { return append(w.nodes(region), w.machines[gateway]) }
	w.addCut(cut{from: in("r1", "g1"), to: in("r2", "g2"), both: true, kind: membertest.All})
}

// disturb applies each of five faults once, in random order. After starting a fault, it publishes
// new versions, and then heals the cluster and checks their ages.
func (w *ageWorld) disturb(r *rand.Rand) {
	for _, fault := range r.Perm(5) {
		nodes, gateway := w.nodes(""), w.gateways()[r.IntN(2)]
		victim := nodes[r.IntN(len(nodes))]
		w.logEvent("fault %d at %s, downloads through %s", fault, victim.id, gateway.id)
		w.reboot(gateway)
		switch fault {
		case 0:
			w.reboot(slices.Concat(nodes, w.gateways())...)
		case 1:
			w.crash(victim)
		case 2:
			w.loseDisks(victim)
		case 3:
			w.splitRegions()
		case 4:
			w.freeze(victim)
		}
		w.release(gateway)
		w.ages(gateway)
		w.sleep(30 * time.Second)
		w.queryAll()
		w.settle()
	}
}

// checkUnrequested downloads versions, and then drains or wipes one node after another, before any
// gateway has requested an age. The versions must still count from their download (invariant G5).
func (w *ageWorld) checkUnrequested(r *rand.Rand) {
	w.release(w.machines["g1"])
	downloaded := time.Now()
	for i, old := range w.nodes("") {
		w.sleep(5 * time.Second)
		if i < 2 || r.IntN(2) == 0 { // new members join through the first two nodes
			w.loseDisks(old)
			continue
		}
		w.run(w.add(fmt.Sprintf("n%d", i+5), old.region, "", ring.Node))
		w.await()
		if err := old.running.NodeRole.Life.Drain(w.t.Context(), 0); err != nil {
			w.failf("drain of %s: %v", old.id, err)
		}
		for start := time.Now(); old.running != nil && time.Since(start) < convergeTimeout; {
			w.sleep(time.Second)
		}
		w.await()
	}
	w.checkAgreement()
	for m, since := range w.settled {
		if since.After(downloaded) {
			w.failf("G5 %s is dated to %v, but was downloaded by %v", m, since, downloaded)
		}
	}
}

// checkListed publishes versions that nobody downloads. A list that hides them must start their
// ages on every gateway (invariant G6).
func (w *ageWorld) checkListed() {
	list := func(gateway *machine, mod int) []string {
		url := fmt.Sprintf("http://%s/-/age/10s/%s/@v/list", netip.AddrPortFrom(gateway.host, httpPort), modulePath(mod))
		req, err := http.NewRequestWithContext(w.t.Context(), http.MethodGet, url, http.NoBody)
		if err != nil {
			w.t.Fatal(err)
		}
		resp, err := w.clients.client(gateway).Do(req)
		if err != nil {
			w.failf("G6 %v", err)
			return nil
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body)
		return strings.Fields(string(body))
	}
	for mod := range zipSizes {
		w.origin.publish(mod)
		list(w.machines["g1"], mod)
	}
	w.sleep(15 * time.Second)
	for mod := range zipSizes {
		if got := list(w.machines["g2"], mod); !slices.Equal(got, w.versions(mod)) {
			w.failf("G6 g2 lists %q for %s", got, modulePath(mod))
		}
	}
}

// evicted reports whether, for some version in w.settled, no node has the zip.
func (w *ageWorld) evicted() bool {
	for m := range w.settled {
		if !slices.ContainsFunc(w.nodes(""), func(n *machine) bool { return n.disk.has(m.Path + "/@v/" + m.Version + ".zip") }) {
			return true
		}
	}
	return false
}

// call runs f with a client of a node's AgeService.
func (w *ageWorld) call(m *machine, f func(context.Context, ringmodv1.AgeServiceClient) error) {
	conn, err := grpc.NewClient("passthrough:///"+netip.AddrPortFrom(m.host, grpcPort).String(),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(m.running.admin.Dial))
	if err != nil {
		w.t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	ctx, cancel := context.WithTimeout(w.t.Context(), requestTimeout)
	defer cancel()
	if err := f(ctx, ringmodv1.NewAgeServiceClient(conn)); err != nil {
		w.failf("call to %s: %v", m.id, err)
	}
}

func (w *ageWorld) exportAt(m *machine) (evidence *ringmodv1.AgeEvidence) {
	req := &ringmodv1.ExportAgesRequest{Trees: true}
	for version := range w.settled {
		req.Versions = append(req.Versions, version.String())
	}
	w.call(m, func(ctx context.Context, c ringmodv1.AgeServiceClient) error {
		resp, err := c.ExportAges(ctx, req)
		evidence = resp.GetEvidence()
		return err
	})
	return evidence
}

func (w *ageWorld) importAt(m *machine, evidence *ringmodv1.AgeEvidence) {
	w.call(m, func(ctx context.Context, c ringmodv1.AgeServiceClient) error {
		_, err := c.ImportAges(ctx, &ringmodv1.ImportAgesRequest{Evidence: evidence})
		return err
	})
}

// checkInherited checks that w reports the same ages as exporter (invariant G4).
func (w *ageWorld) checkInherited(exporter *ageWorld) {
	for m, want := range exporter.settled {
		if got := w.settled[m]; !got.Equal(want) {
			w.failf("G4 %s is dated to %v, but to %v in the exporting cluster", m, got, want)
		}
	}
}

// finish shuts the cluster down and checks the violations that were found. If want is empty, there
// must be none. Otherwise, want names an invariant that must have been violated.
func (w *ageWorld) finish(want string) {
	w.t.Helper()
	violations := slices.Concat(w.violations, w.shutdown())
	if want == "" && len(violations) > 0 || want != "" && !slices.ContainsFunc(violations, func(s string) bool { return strings.HasPrefix(s, want) }) {
		w.t.Errorf("want violations %q\n%s\n%s", want, strings.Join(w.timeline, "\n"), strings.Join(violations[:min(len(violations), 20)], "\n"))
		printLogs(w.t, w.World)
	}
}

// The test checks the invariants G1 to G4 of the package documentation.
func TestSeedsSatisfyTheAgeInvariants(t *testing.T) {
	t.Parallel()
	weeklyIfRaced(t, time.Thursday)
	runAgeSeeds(t, runAgeSeed)
}

// The test checks the invariants G5 and G6 of the package documentation.
func TestSeedsKeepAndStartAgesThatNobodyRequested(t *testing.T) {
	t.Parallel()
	runAgeSeeds(t, func(t *testing.T, seed uint64) {
		t.Helper()
		w := newAgeWorld(t, seed, seed%2 == 1, nil)
		w.checkUnrequested(rand.New(rand.NewPCG(seed, 4)))
		w.checkListed()
		w.finish("")
	})
}

func runAgeSeeds(t *testing.T, run func(t *testing.T, seed uint64)) {
	t.Helper()
	eachSeedOf(t, 2, 3, func(t *testing.T, seed uint64) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) { run(t, seed) })
	})
}

func runAgeSeed(t *testing.T, seed uint64) {
	t.Helper()
	r, database := rand.New(rand.NewPCG(seed, 3)), seed%2 == 1
	exporter := newAgeWorld(t, seed, database, nil)
	exporter.release(exporter.machines["g1"])
	exporter.settle()
	exporter.disturb(r)
	if !exporter.evicted() {
		t.Error("no zip was evicted from all nodes")
	}
	evidence := exporter.exportAt(exporter.nodes("")[r.IntN(4)])
	exporter.finish("")

	importer := newAgeWorld(t, seed, database, exporter)
	importer.queryAll()
	receiver := importer.nodes("")[r.IntN(4)]
	importer.importAt(receiver, evidence)
	importer.settle()
	importer.checkInherited(exporter)
	importer.loseDisks(receiver)
	importer.reboot(importer.gateways()...)
	importer.settle()
	importer.finish("")
}

func TestAgeChecksDetectViolations(t *testing.T) {
	t.Parallel()
	for invariant, violate := range map[string]func(w *ageWorld){
		"G1": func(w *ageWorld) {
			backdated := &ringmodv1.TreeObservation{Key: w.sumdb.key, Size: 1, Time: timestamppb.New(w.start.Add(-time.Hour))}
			w.importAt(w.machines["n1"], &ringmodv1.AgeEvidence{Trees: []*ringmodv1.TreeObservation{backdated}})
			w.settle()
		},
		"G2": func(w *ageWorld) {
			w.loseDisks(w.nodes("")...)
			w.reboot(w.gateways()...)
			w.settle()
		},
		"G3": func(w *ageWorld) {
			w.splitRegions()
			w.release(w.machines["g1"])
			w.ages(w.machines["g1"])
			w.sleep(ageSettling)
			w.checkAgreement()
		},
		"G4": func(w *ageWorld) {
			importer := newAgeWorld(w.t, 1, true, w)
			importer.settle()
			importer.checkInherited(w)
			w.violations, importer.violations = importer.violations, nil
			importer.finish("")
		},
	} {
		t.Run(invariant, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newAgeWorld(t, 1, true, nil)
				w.release(w.machines["g1"])
				if w.settle(); len(w.violations) > 0 {
					t.Errorf("before the violation: %q", w.violations)
				}
				violate(w)
				w.finish(invariant)
			})
		})
	}
}
