package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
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

	"github.com/ringmod/ringmod/internal/daemon"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/node/member/membertest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// ageSettling is the time allowed for evidence to reach all members.
const ageSettling = 30 * time.Second

// ageWorld is a cluster whose gateways are asked for the age of every published version.
type ageWorld struct {
	*World

	settled map[module.Version]time.Time // the ages on which the gateways last agreed
	bad     []string
}

// newAgeWorld starts four nodes and two gateways in two regions. Without a checksum database, ages
// count from the first sight. If outside is not nil, the cluster shares its upstream versions.
func newAgeWorld(t *testing.T, seed uint64, database bool, outside *ageWorld) *ageWorld {
	t.Helper()
	w := &ageWorld{World: newWorld(t, seed, ring.DefaultSpec()), settled: map[module.Version]time.Time{}}
	w.delays(500*time.Microsecond, 40*time.Millisecond)
	w.limit = 2 << 20
	if outside != nil {
		w.sums, w.out.published = outside.sums, outside.out.published
	}
	if !database {
		w.configure = func(_ *process, o *daemon.Options, _ *daemon.Machine) { o.Sumdbs = nil }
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
	w.bad = append(w.bad, fmt.Sprintf(format, args...)+fmt.Sprintf(" (at %v)", w.since()))
}

func (w *ageWorld) await() {
	if _, err := w.converge(converging); err != nil {
		w.failf("I5 %v", err)
	}
}

// versions returns the published versions of a module.
func (w *ageWorld) versions(mod int) (versions []string) {
	for n := range w.out.count(mod) {
		versions = append(versions, versionOf(n))
	}
	return versions
}

// release publishes a version of each module and downloads it through a gateway.
func (w *ageWorld) release(gateway *machine) {
	for mod := range zipSizes {
		w.out.publish(mod)
		w.clients.get(gateway, file(mod, w.out.count(mod)-1, ".zip"), how{})
	}
}

// ages returns the ages that a gateway reports, and checks G1 and G2. It omits modules whose request fails.
func (w *ageWorld) ages(gateway *machine) map[module.Version]time.Time {
	all := map[module.Version]time.Time{}
	for mod := range zipSizes {
		ctx, cancel := context.WithTimeout(w.t.Context(), patience)
		ages, err := gateway.running.Ages().Ages(ctx, policy.AgeQuery{Path: modulePath(mod), Versions: w.versions(mod), Download: true})
		cancel()
		if err != nil {
			w.note("%s has no ages for %s: %v", gateway.id, modulePath(mod), err)
			continue
		}
		for n, age := range ages {
			m := module.Version{Path: modulePath(mod), Version: versionOf(n)}
			all[m] = age.Since
			if published, _ := w.out.publishedAt(mod, n); !age.Since.IsZero() && age.Since.Before(published) {
				w.failf("G1 %s dates %s to %v, but it was published at %v", gateway.id, m, age.Since, published)
			}
			if was, ok := w.settled[m]; ok && (age.Since.IsZero() || age.Since.After(was)) {
				w.failf("G2 %s dates %s to %v instead of %v", gateway.id, m, age.Since, was)
			}
		}
	}
	return all
}

func (w *ageWorld) askAll() {
	for _, gateway := range w.gateways() {
		w.ages(gateway)
	}
}

// agree checks G3 and records the ages for G2.
func (w *ageWorld) agree() {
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

// settle ends all faults and waits until the gateways must agree.
func (w *ageWorld) settle() {
	w.heal()
	w.await()
	w.sleep(30 * time.Second) // for circuit breakers
	w.askAll()
	w.sleep(ageSettling)
	w.agree()
}

// reboot restarts machines together, which empties their memory.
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
	w.sever(cut{from: in("r1", "g1"), to: in("r2", "g2"), both: true, kind: membertest.All})
}

// disturb applies each fault once, in random order, and publishes versions during each.
func (w *ageWorld) disturb(r *rand.Rand) {
	for _, fault := range r.Perm(5) {
		nodes, gateway := w.nodes(""), w.gateways()[r.IntN(2)]
		victim := nodes[r.IntN(len(nodes))]
		w.note("fault %d at %s, downloads through %s", fault, victim.id, gateway.id)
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
		w.askAll()
		w.settle()
	}
}

// evicted reports whether the zip of a dated version is on no node.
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
	ctx, cancel := context.WithTimeout(w.t.Context(), patience)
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

// inherit checks G4.
func (w *ageWorld) inherit(outside *ageWorld) {
	for m, want := range outside.settled {
		if got := w.settled[m]; !got.Equal(want) {
			w.failf("G4 %s is dated to %v, but to %v in the exporting cluster", m, got, want)
		}
	}
}

// finish ends the cluster. The violations must include the invariant want, or be absent if it is empty.
func (w *ageWorld) finish(want string) {
	w.t.Helper()
	bad := slices.Concat(w.bad, w.end())
	if want == "" && len(bad) > 0 || want != "" && !slices.ContainsFunc(bad, func(s string) bool { return strings.HasPrefix(s, want) }) {
		w.t.Errorf("want violations %q\n%s\n%s", want, strings.Join(w.diary, "\n"), strings.Join(bad[:min(len(bad), 20)], "\n"))
		printLogs(w.t, w.World)
	}
}

// TestSeedsWithAges checks the invariants G1 to G4 of the package documentation.
func TestSeedsWithAges(t *testing.T) {
	t.Parallel()
	n := *seeds
	switch {
	case n != 0:
	case testing.Short():
		n = 2
	default:
		n = 20
	}
	for i := range n {
		seed := *first + uint64(i)
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { playAges(t, seed) })
		})
	}
}

func playAges(t *testing.T, seed uint64) {
	t.Helper()
	r, database := rand.New(rand.NewPCG(seed, 3)), seed%2 == 1
	outside := newAgeWorld(t, seed, database, nil)
	outside.release(outside.machines["g1"])
	outside.settle()
	outside.disturb(r)
	if !outside.evicted() {
		t.Error("no zip was evicted from all nodes")
	}
	evidence := outside.exportAt(outside.nodes("")[r.IntN(4)])
	outside.finish("")

	inside := newAgeWorld(t, seed, database, outside)
	inside.askAll()
	receiver := inside.nodes("")[r.IntN(4)]
	inside.importAt(receiver, evidence)
	inside.settle()
	inside.inherit(outside)
	inside.loseDisks(receiver)
	inside.reboot(inside.gateways()...)
	inside.settle()
	inside.finish("")
}

func TestAgeChecksDetectViolations(t *testing.T) {
	t.Parallel()
	for invariant, violate := range map[string]func(w *ageWorld){
		"G1": func(w *ageWorld) {
			backdated := &ringmodv1.TreeObservation{Key: w.sums.key, Size: 1, Time: timestamppb.New(w.start.Add(-time.Hour))}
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
			w.agree()
		},
		"G4": func(w *ageWorld) {
			inside := newAgeWorld(w.t, 1, true, w)
			inside.settle()
			inside.inherit(w)
			w.bad, inside.bad = inside.bad, nil
			inside.finish("")
		},
	} {
		t.Run(invariant, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newAgeWorld(t, 1, true, nil)
				w.release(w.machines["g1"])
				if w.settle(); len(w.bad) > 0 {
					t.Errorf("before the violation: %q", w.bad)
				}
				violate(w)
				w.finish(invariant)
			})
		})
	}
}
