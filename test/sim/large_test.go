package sim

import (
	"flag"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/sys/sysmem"
	"github.com/ringmod/ringmod/internal/testing/rerun"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/ring"
	"github.com/ringmod/ringmod/test/internal/seeds"
)

var largeNodes = flag.Int("nodes", 75, "number of nodes in TestLargeClusterConvergesAndIdlesCheaply, from 10 to 250")

const (
	largeRegions = 5
	settleTime   = 15 * time.Second // after convergence, for the exchanges that a join causes
)

func TestSeedsConvergeCheaplyAfterAMassJoin(t *testing.T) {
	t.Parallel()
	if raced {
		t.Skip("too slow with the race detector")
	}
	eachSeedOf(t, 1, 1, func(t *testing.T, seed uint64) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) { runMassJoin(t, seed, 25) })
	})
}

// A node's idle traffic grows linearly with the cluster, because it compares state with every other node. The
// times that this test logs are virtual, so they include network latency but no CPU time.
//
// The test is not parallel, because it may need most of the machine's memory. With -nodes 250, it takes about
// 18 GB and 45 minutes of CPU time.
func TestLargeClusterConvergesAndIdlesCheaply(t *testing.T) { //nolint:paralleltest // see above
	if raced || suite.Short() {
		t.Skip("takes minutes; run by make test-long")
	}
	weekly(t, time.Friday)
	if total := sysmem.Total(os.DirFS("/")); total > 0 {
		defer debug.SetMemoryLimit(debug.SetMemoryLimit(total / 4 * 3))
	}
	seed := seeds.Select(t, 1, 1)[0]
	t.Logf("repeat with: %s -timeout 0 -first %d -nodes %d", rerun.Command(t), seed, *largeNodes)
	synctest.Test(t, func(t *testing.T) { runMassJoin(t, seed, *largeNodes) })
}

// largeWorld is a cluster with every feature in use, whose costs are metered.
type largeWorld struct {
	*coverageWorld

	meter meter
}

// runMassJoin grows a cluster from one node per region to the given size: all nodes but one join at
// the same instant, and then the last one. It logs and bounds the costs per node.
func runMassJoin(t *testing.T, seed uint64, nodes int) {
	t.Helper()
	w := newLargeWorld(t, seed)
	defer func() {
		for _, violation := range w.shutdown() {
			t.Error(violation)
		}
	}()
	w.useFeatures()
	n := float64(nodes)
	atMost := func(what string, got, limit float64) {
		if got > limit {
			t.Errorf("%s: %.1f, want at most %.0f", what, got, limit)
		}
	}

	took, mass := w.grow(nodes - 1)
	t.Logf("%d nodes join %d: converged in %v; per node:%v", nodes-1-largeRegions, largeRegions, took, mass)
	atMost("seconds for the mass join", took.Seconds(), 10+n/5)
	atMost("view builds in the mass join", mass[viewBuilds].count, 10+n/10)
	atMost("gRPC messages in the mass join", mass.messages().count, 70*n)
	atMost("bytes of the nodes' settings", mass["WatchView"].bytes, 300*n)

	took, single := w.grow(nodes)
	t.Logf("one more node joins: converged in %v; per node:%v", took, single)
	atMost("seconds for one join", took.Seconds(), 10)
	atMost("view builds in one join", single[viewBuilds].count, 4)
	atMost("messages with download records in one join", single["RecordUsage"].count, 6*n)
	atMost("messages about vulnerabilities in one join", single["GetVulnDB"].count, 25)
	atMost("gRPC messages in one join", single.messages().count, 12*n)

	time.Sleep(time.Minute)
	idle, connections := w.meter.take().per(n), 2*float64(w.meter.connections.Load())/n
	t.Logf("%d idle nodes: %.0f gRPC connections per node, in and out; per node and minute:%v", nodes, connections, idle)
	atMost("connections", connections, 30+2*n)
	atMost("idle gRPC messages", idle.messages().count, 50+3*n)
	atMost("idle gRPC writes", idle[grpcWrites].count, 100+15*n)
	atMost("idle gossip packets", idle[gossipPackets].count, 400)
	atMost("idle view builds", idle[viewBuilds].count, 0)

	w.wantFeaturesWork()
}

func newLargeWorld(t *testing.T, seed uint64) *largeWorld {
	t.Helper()
	g := newCoverageGenerator(seed)
	g.p.replicas, g.p.archive = 2, true
	w := &largeWorld{coverageWorld: newCoverageWorld(t, g.p), meter: meter{total: costs{}}}
	w.unchecked = true
	for name, text := range map[string]string{
		"rules":  `rules: [{modules: "*", vulnerable: deny, min-age: 1s}]`,
		"tokens": tokens + "operator " + tokenOf("operator") + " * admin\n",
	} {
		if err := os.WriteFile(filepath.Join(w.dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	configure := w.configure
	w.configure = func(p *process, o *config.Options, m *daemon.Machine) {
		configure(p, o, m)
		m.VulnDBInterval = 0
		w.meter.attach(m)
	}
	for _, m := range libraryFamily.all() {
		w.ledger.tag(m, 0)
	}
	w.publishRecord(g.advisory(mainFeed, false))
	w.publishRecord(g.advisory(firstFeed, false))
	return w
}

// useFeatures starts a node and a gateway in each region, and downloads, publishes and purges.
func (w *largeWorld) useFeatures() {
	t := w.t
	t.Helper()
	w.startNodes(largeRegions)
	for _, node := range w.nodes("") {
		w.run(w.add("g"+node.region, node.region, "", ring.Gateway))
	}
	w.grow(largeRegions)
	w.journal.resetEpochs()

	for i, m := range libraryFamily.all() {
		w.downloadAll(w.gateways()[i%largeRegions], m)
	}
	if status := w.publish(w.gateways()[0], appFamily.version(0, 0), 0); status != http.StatusCreated {
		t.Fatalf("publish: status %d", status)
	}
	if _, err := w.sendPurge(w.nodes("")[0], libraryFamily.version(0, 0), false); err != nil {
		t.Fatal(err)
	}
	time.Sleep(settleTime)
	for i, m := range libraryFamily.all() {
		w.downloadAll(w.gateways()[i%largeRegions], m)
	}
	time.Sleep(settleTime)
}

// startNodes starts nodes until there are total, spread over the regions and three zones in each.
func (w *largeWorld) startNodes(total int) {
	for i := len(w.nodes("")); i < total; i++ {
		w.run(w.add(fmt.Sprintf("n%d", i+1), fmt.Sprintf("r%d", 1+i%largeRegions), fmt.Sprintf("z%d", i%3), ring.Node))
	}
}

// grow starts nodes until there are total. It returns the time until all are active in the same view
// on every member, and the costs per node up to settleTime later.
func (w *largeWorld) grow(total int) (time.Duration, costs) {
	w.t.Helper()
	w.meter.take()
	w.startNodes(total)
	took, err := w.converge(5 * convergeTimeout)
	if err != nil {
		w.t.Fatal(err)
	}
	time.Sleep(settleTime)
	return took, w.meter.take().per(float64(total))
}

// wantFeaturesWork checks that the nodes are ready and that the cluster has kept its state.
func (w *largeWorld) wantFeaturesWork() {
	w.t.Helper()
	for _, m := range w.nodes("") {
		if err := m.running.NodeRole.Life.Ready(); err != nil {
			w.t.Errorf("%s is not ready: %v", m.id, err)
		}
	}
	gw := w.gateways()[largeRegions-1]
	for zip, want := range map[string]int{
		filesOf(appFamily.version(0, 0))[2].String():     http.StatusOK,
		filesOf(libraryFamily.version(0, 0))[2].String(): http.StatusGone,
	} {
		if status, _, detail := w.request(gw.host, w.clients.client(gw), zip, nil); status != want {
			w.t.Errorf("%s: status %d (%s), want %d", zip, status, detail, want)
		}
	}
	a := &answer{kind: listInUse}
	w.query(gw, a, "")
	if !a.complete() || len(a.facts) == 0 {
		w.t.Errorf("the list of versions in use has %d entries, gaps %v, error %v", len(a.facts), a.gaps, a.err)
	}
}
