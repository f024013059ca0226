package sim

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/golden"
	"github.com/ringmod/ringmod/ring"
)

// scenario is a scripted run. Its transcript may be compared with a golden file, so it must contain
// only deterministic output.
type scenario struct {
	*World

	lines   []string
	fetched int // number of fetches already reported by newFetches
}

// runScenario runs f in a new world, checks the invariants, and compares the transcript with
// testdata/<name>.txt.
func runScenario(t *testing.T, name string, f func(s *scenario)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, ring.DefaultSpec())
		w.setDelays(500*time.Microsecond, 40*time.Millisecond)
		for mod := range zipSizes {
			w.origin.publish(mod)
		}
		s := &scenario{World: w}
		f(s)
		for _, violation := range slices.Concat(w.shutdown(), w.journal.check()) {
			t.Error(violation)
		}
		golden.Check(t, filepath.Join("testdata", name+".txt"), strings.Join(s.lines, "\n")+"\n")
		if t.Failed() && *logs {
			for _, id := range w.order {
				t.Logf("log of %s:\n%s", id, w.machines[id].logs)
			}
		}
	})
}

func (s *scenario) printf(format string, args ...any) {
	s.lines = append(s.lines, fmt.Sprintf(format, args...))
}

// addMembers starts nodes and gateways in a region and waits for the cluster to converge.
func (s *scenario) addMembers(region string, nodes, gateways int) {
	s.t.Helper()
	for range nodes {
		s.run(s.add(fmt.Sprintf("n%d", len(s.nodes(""))+1), region, "", ring.Node))
	}
	for range gateways {
		s.run(s.add(fmt.Sprintf("g%d", len(s.gateways())+1), region, "", ring.Gateway))
	}
	if _, err := s.converge(convergeTimeout); err != nil {
		s.t.Fatal(err)
	}
	s.journal.resetEpochs()
	s.printf("region %s: %d nodes, %d gateways", region, nodes, gateways)
}

// seedReplicas stores the first version of a module on all its replicas in a region.
func (s *scenario) seedReplicas(region string, mod int) {
	var holders []string
	for _, id := range s.replicas(region, file(mod, 0, ".zip").String()) {
		s.storeVersion(s.machines[id], mod, 0)
		holders = append(holders, id)
	}
	s.printf("%s@%s is held by %s", modulePath(mod), versionOf(0), strings.Join(holders, " and "))
}

// replicas returns the IDs of a target's replicas in a region, in rank order.
func (s *scenario) replicas(region, name string) []string {
	e := s.snapshot()
	ranks := e.ranks(region, target.MustParse(name))
	return ranks[:min(len(ranks), s.spec.Replicas)]
}

// get requests a target from a gateway, and adds the outcome and any upstream fetches to the
// transcript.
func (s *scenario) get(gw, name string) response {
	r := s.clients.get(s.machines[gw], target.MustParse(name), requestOptions{})
	s.printf("%s %s: %s%s", gw, short(name), outcome(r), s.newFetches())
	return r
}

func outcome(r response) string {
	switch {
	case r.err != nil:
		return "broken off"
	case r.status == 200 && r.mismatch == "":
		return "200, whole"
	default:
		return fmt.Sprintf("%d %s%s", r.status, r.errorText, r.mismatch)
	}
}

func short(name string) string { return strings.TrimPrefix(name, "example.com/") }

// newFetches describes the upstream fetches since the previous call, except those of checksum
// database files and those that complete a version. The description of each fetch starts with "; ".
func (s *scenario) newFetches() string {
	all := s.origin.history()[s.fetched:]
	s.fetched += len(all)
	var text strings.Builder
	for _, f := range all {
		if f.target.Kind.Sumdb() || s.completesVersion(f.target) {
			continue
		}
		suffix := ""
		if f.err != nil {
			suffix = ", which failed"
		}
		fmt.Fprintf(&text, "; %s fetched %s%s", f.by, short(f.target.String()), suffix)
	}
	return text.String()
}

// completesVersion reports whether t is a list, or the .mod or .info of a fetched zip, and no client has requested it.
// Nodes fetch such files in the background, so their place in a transcript would vary.
func (s *scenario) completesVersion(t target.Target) bool {
	isZip := func(f fetch) bool { return f.target.Kind == target.Zip && f.target.Module() == t.Module() }
	isSibling := (t.Kind == target.Mod || t.Kind == target.Info) && slices.ContainsFunc(s.origin.history(), isZip)
	if !isSibling && t.Kind != target.List {
		return false
	}
	s.journal.mu.Lock()
	defer s.journal.mu.Unlock()
	return !slices.ContainsFunc(s.journal.responses, func(r response) bool { return r.target == t })
}

// startLoad keeps requesting the first version of modules 0 to mods-1 from all gateways. The
// returned function stops the load, reports failed requests as test errors, and adds their number
// to the transcript.
func (s *scenario) startLoad(mods int) (stop func()) {
	begin := len(s.journal.responses)
	stopped := make(chan struct{})
	var loops []chan struct{}
	for i, gw := range s.gateways() {
		r := rand.New(rand.NewPCG(1, uint64(i)))
		ended := make(chan struct{})
		loops = append(loops, ended)
		go func() {
			defer close(ended)
			for {
				select {
				case <-stopped:
					return
				case <-time.After(100 * time.Millisecond):
					s.clients.get(gw, file(r.IntN(mods), 0, []string{".info", ".mod", ".zip"}[r.IntN(3)]), requestOptions{})
				}
			}
		}()
	}
	return func() {
		close(stopped)
		for _, ended := range loops {
			<-ended
		}
		failures := 0
		for _, r := range s.journal.responses[begin:] {
			if r.status != 200 || !r.complete || r.mismatch != "" {
				failures++
				s.t.Error(s.journal.describe(r), r.err)
			}
		}
		s.printf("clients: %d failed%s", failures, s.newFetches())
	}
}

// awaitConvergence waits up to 30 s for the members to converge, and adds the result to the
// transcript.
func (s *scenario) awaitConvergence() {
	const limit = 30 * time.Second
	took, err := s.converge(limit)
	if err != nil {
		s.printf("no one view within %s", limit)
		s.t.Error(err)
		return
	}
	s.t.Logf("converged after %s", took)
	s.printf("one view within %s", limit)
}

func TestCachedFilesAreServedAfterTheirFirstReplicaIsKilled(t *testing.T) {
	t.Parallel()
	runScenario(t, "kill_owner", func(s *scenario) {
		s.addMembers("r1", 4, 2)
		s.seedReplicas("r1", 2)
		const zip = "example.com/m2/@v/v1.0.0.zip"
		s.get("g1", zip)
		owner := s.replicas("r1", zip)[0]
		s.kill(s.machines[owner])
		s.printf("kill %s, the owner", owner)
		s.get("g1", zip)
		s.get("g2", zip)
		s.get("g2", "example.com/m2/@v/v1.0.0.info")
		s.get("g1", "example.com/m3/@v/v1.0.0.zip")
		time.Sleep(time.Minute)
		s.printf("a minute later")
		s.get("g1", zip)
		s.restart(s.machines[owner])
		s.printf("%s is back", owner)
		s.awaitConvergence()
		s.get("g2", zip)
	})
}

func TestDownloadCompletesWhenCoordinatorFreezesMidFill(t *testing.T) {
	t.Parallel()
	runScenario(t, "freeze_coordinator", func(s *scenario) {
		s.addMembers("r1", 4, 1)
		const zip = "example.com/m2/@v/v1.0.0.zip"
		s.setUpstreamState(2, upstreamSlow)
		owner := s.replicas("r1", zip)[0]
		time.AfterFunc(7*time.Second, func() { s.freeze(s.machines[owner]) })
		s.printf("upstream is slow; %s, the owner, freezes when it has sent half of the zip", owner)
		r := s.get("g1", zip)
		if took := r.end.Sub(r.start); took > 30*time.Second {
			t.Errorf("took %s", took)
		}
		s.thaw(s.machines[owner])
		s.printf("%s thaws", owner)
		s.awaitConvergence()
		s.get("g1", zip)
	})
}

// While the coordinator is frozen, a request must take at most 0.5 s for a cached file and 1.5 s
// for an uncached one. After resuming, the coordinator must not fetch files that other nodes have
// fetched in the meantime.
func TestFrozenCoordinatorDelaysRequestsOnlyBriefly(t *testing.T) {
	t.Parallel()
	runScenario(t, "freeze_is_noticed", func(s *scenario) {
		s.addMembers("r1", 3, 1)
		s.seedReplicas("r1", 2)
		const cached = "example.com/m2/@v/v1.0.0"
		owner := s.replicas("r1", cached+".zip")[0]
		uncached := -1
		for mod := range zipSizes {
			if mod != 2 && s.replicas("r1", file(mod, 0, ".zip").String())[0] == owner {
				uncached = mod
			}
		}
		s.get("g1", cached+".info")
		s.freeze(s.machines[owner])
		s.printf("%s, the owner, freezes", owner)
		for _, tt := range []struct {
			name  string
			limit time.Duration
		}{
			{file(uncached, 0, ".mod").String(), 1500 * time.Millisecond},
			{cached + ".zip", 500 * time.Millisecond},
			{cached + ".mod", 500 * time.Millisecond},
			{file(uncached, 0, ".zip").String(), 1500 * time.Millisecond},
		} {
			r := s.get("g1", tt.name)
			if took := r.end.Sub(r.start); took > tt.limit {
				t.Errorf("%s took %v, want %v at most", tt.name, took, tt.limit)
			}
		}
		s.thaw(s.machines[owner])
		s.printf("%s thaws", owner)
		s.awaitConvergence()
		s.get("g1", file(uncached, 0, ".zip").String())
	})
}

func TestNetworkPartitionHealsWithoutChangingPlacement(t *testing.T) {
	t.Parallel()
	runScenario(t, "split", func(s *scenario) {
		s.addMembers("r1", 6, 2)
		s.seedReplicas("r1", 1)
		s.seedReplicas("r1", 2)
		half := s.machinesByID([]string{"n1", "n2", "n3", "g1"})
		other := s.machinesByID([]string{"n4", "n5", "n6", "g2"})
		before := s.live()[0].Membership.View().Digest()
		c := cut{from: half, to: other, both: true, kind: membertest.All}
		s.addCut(c)
		s.printf("cut %s", c)
		time.Sleep(time.Minute)
		s.printf("a minute later no node has moved data: %v", s.disagreement() != "" && s.sameDigest(before))
		s.removeCut(c)
		s.printf("mend")
		s.awaitConvergence()
		s.printf("no node has moved data: %v", s.sameDigest(before))
		s.get("g1", "example.com/m2/@v/v1.0.0.zip")
		s.get("g2", "example.com/m2/@v/v1.0.0.zip")
	})
}

func (s *scenario) sameDigest(digest uint64) bool {
	return !slices.ContainsFunc(s.live(), func(p *process) bool { return p.Membership.View().Digest() != digest })
}

func TestIsolatedRegionKeepsServingAndFetching(t *testing.T) {
	t.Parallel()
	runScenario(t, "region_cut", func(s *scenario) {
		s.modes = map[string]ring.FetchMode{"r1": ring.FetchShared, "r2": ring.FetchShared, "r3": ring.FetchShared}
		s.addMembers("r1", 2, 1)
		s.addMembers("r2", 2, 1)
		s.addMembers("r3", 2, 1)
		s.seedReplicas("r3", 2)
		time.Sleep(time.Minute)
		c := cut{from: s.machinesByID([]string{"n5", "n6", "g3"}), to: s.machinesByID([]string{"n1", "n2", "g1", "n3", "n4", "g2"}), both: true, kind: membertest.All}
		s.addCut(c)
		s.printf("cut %s", c)
		s.get("g3", "example.com/m2/@v/v1.0.0.zip")
		s.get("g3", "example.com/m1/@v/v1.0.0.mod")
		s.get("g1", "example.com/m1/@v/v1.0.0.mod")
		s.get("g2", "example.com/m1/@v/v1.0.0.mod")
		time.Sleep(time.Minute)
		s.removeCut(c)
		s.printf("a minute later: mend")
		s.awaitConvergence()
		for _, gw := range []string{"g1", "g2", "g3"} {
			s.get(gw, "example.com/m1/@v/v1.0.0.mod")
			s.get(gw, "example.com/m2/@v/v1.0.0.zip")
		}
	})
}

func TestRollingRestartCausesNoFailedRequestsOrPlacementChanges(t *testing.T) {
	t.Parallel()
	runScenario(t, "rolling_restart", func(s *scenario) {
		s.addMembers("r1", 4, 2)
		for mod := range 3 {
			s.seedReplicas("r1", mod)
		}
		digest := s.live()[0].Membership.View().Digest()
		stop := s.startLoad(3)
		for _, m := range s.nodes("") {
			s.World.stop(m)
			time.Sleep(3 * time.Second)
			s.restart(m)
			time.Sleep(5 * time.Second)
			s.printf("%s has stopped and begun again", m.id)
		}
		stop()
		s.awaitConvergence()
		s.printf("no node has moved data: %v", s.sameDigest(digest))
	})
}

func TestGatewayThatCannotReachUpstreamReturns503UntilANodeStarts(t *testing.T) {
	t.Parallel()
	runScenario(t, "gateway_first", func(s *scenario) {
		n := s.add("n1", "r1", "", ring.Node)
		g := s.add("g1", "r1", "", ring.Gateway)
		s.addCut(cut{from: s.gateways(), upstream: true, kind: membertest.All})
		s.run(g)
		s.printf("g1 runs, no node does, and upstream is out of its reach")
		s.get("g1", "example.com/m1/@v/v1.0.0.mod")
		s.run(n)
		s.printf("n1 runs")
		s.awaitConvergence()
		s.get("g1", "example.com/m1/@v/v1.0.0.mod")
	})
}
