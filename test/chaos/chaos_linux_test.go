package chaos

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/archive/archivetest"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
	"github.com/ringmod/ringmod/test/wan"
)

// chaos is a cluster at three sites, two of which form one region. It injects random events, one at
// a time, while clients send requests.
type chaos struct {
	*wan.WAN

	Sites       []*wan.Site // sites that run cluster members: all except c.internet
	internet    *wan.Site   // site of the public upstream
	upstream    string      // URL of the public upstream
	faultRegion int         // region of the last upstream fault

	t                *testing.T
	random           *rand.Rand
	cluster          *harness.Cluster
	fake             *upstreamtest.Server
	privateUpstreams []string // URL of the private upstream at each site
	gateways         []*harness.Process
	nodeCount        int                  // number of nodes ever added
	nodes            []string             // names of the current nodes, excluding draining and permanently killed ones
	nodeHosts        map[string]*nodeHost // by node name
	pending          []event              // events not yet injected in this round; a round is one shuffled pass over all events
	rounds           int                  // number of rounds started
	broken           map[string]activeFault
	linkFaults       int // number of sites with faulty links

	workload workload
	cached   systest.Objects
	purges   *purgeHistory
	archive  *chaosArchive
}

// healthyPath describes the network link between two sites when there is no fault.
var healthyPath = wan.Path{Delay: time.Millisecond}

const (
	maxNodes   = 8
	maxFetches = 6 // maximum upstream requests per object; more than one, because several coordinators may fail in a row
	// replicationTimeout is how long a healthy cluster may take to restore all replicas. Failed
	// pulls are retried by anti-entropy, which runs every 5 min.
	replicationTimeout = 12 * time.Minute
	// reportInterval is how often a wait for a healthy cluster logs what it is waiting for.
	reportInterval = time.Minute
	clockLayout    = "15:04:05.000"
)

// TestGuaranteesHoldUnderRandomFaults injects random faults into a cluster of real processes for
// CHAOSTIME, and checks every response. CHAOSSEED seeds the choice of faults. The test runs past
// CHAOSTIME if necessary to inject each kind of fault once.
func TestGuaranteesHoldUnderRandomFaults(t *testing.T) { //nolint:paralleltest // needs the whole machine
	if suite.Short() {
		t.Skip("takes minutes; run by make test-long")
	}
	systest.UseRealFailureDetector(t)
	length, seed := 30*time.Second, uint64(time.Now().UnixNano())
	if text := os.Getenv("CHAOSTIME"); text != "" {
		var err error
		if length, err = time.ParseDuration(text); err != nil {
			t.Fatalf("CHAOSTIME: %v", err)
		}
	}
	if text := os.Getenv("CHAOSSEED"); text != "" {
		var err error
		if seed, err = strconv.ParseUint(text, 10, 64); err != nil {
			t.Fatalf("CHAOSSEED: %v", err)
		}
	}
	t.Logf("CHAOSSEED=%d CHAOSTIME=%v", seed, length)
	c := newChaos(t, seed)
	c.run(length)
}

func newChaos(t *testing.T, seed uint64) *chaos {
	t.Helper()
	fake := upstreamtest.NewUnstarted(t)
	// Enable the checksum database, so that the test also checks that verifiable public modules are
	// served while the archive is down.
	cluster := harness.NewCluster(t, "--sumdb", fake.SumdbKey(), "--private", chaosPrivate)
	c := &chaos{
		WAN: wan.New(t, 4, healthyPath, seed), t: t, random: rand.New(rand.NewPCG(seed, 0)),
		cluster: cluster, fake: fake, nodeHosts: make(map[string]*nodeHost), broken: make(map[string]activeFault),
		archive: &chaosArchive{Server: archivetest.NewServer(t)},
	}
	t.Cleanup(c.archive.uploads.Wait) // uploads log to t, so they must end before the test does
	c.Sites, c.internet = c.WAN.Sites[:3], c.WAN.Sites[3]
	c.upstream = systest.ServeAt(t, c.internet, slow(c.fake))
	for _, site := range c.Sites {
		c.privateUpstreams = append(c.privateUpstreams, systest.ServeAt(t, site, slow(c.fake)))
		c.archive.endpoints = append(c.archive.endpoints, systest.ServeAt(t, site, c.archive))
	}
	// Nodes are assigned to the sites round-robin. The third site is a separate region.
	for i, kind := range []diskKind{faultyDisk, plainDisk, faultyDisk, plainDisk, smallDisk, plainDisk} {
		c.addNode(i%len(c.Sites), kind)
	}
	// The first gateway has no spool, and memory for a third of the cached zips. The second has only
	// a spool, and the third has memory for all zips.
	for i, zipMemory := range []string{strconv.Itoa(smallZipMemory>>20) + "MiB", "off", "256MiB"} {
		s := c.spec(fmt.Sprintf("g%d", i+1), i)
		s.Flags = append(s.Flags, "--auth-file", systest.TokenFile(t), "--zip-memory", zipMemory)
		if i == 0 {
			s.Env = systest.NoSpool
		}
		c.gateways = append(c.gateways, c.cluster.StartGateway(s))
	}
	c.cluster.WaitConverged()
	c.cached = systest.ObjectsOf(c.fake, systest.AddModules(t, c.fake, "held", 40, 300<<10))
	c.workload = workload{fake: c.fake, cached: c.cached.Any(), fresh: systest.Objects{}}
	c.purges = newPurgeHistory(t, c.fake, 40)
	for _, gateway := range c.gateways {
		systest.ReadConcurrently(t, gateway, c.cached)
		systest.ReadConcurrently(t, gateway, c.purges.sums)
	}
	c.waitReplicated()
	c.fake.Reset()
	return c
}

// spec returns the configuration of a member at a site.
func (c *chaos) spec(name string, site int) harness.Spec {
	return harness.Spec{Name: name, Region: systest.RegionName(regionOf(site)), Host: c.Sites[site], Flags: []string{"--upstream", c.upstream}}
}

func (c *chaos) run(length time.Duration) {
	t := c.t
	l := systest.StartLoad(t, 12, c.workload.next, c.gateways...)
	lists := &history{fake: c.fake}
	lists.publish()
	stop := make(chan struct{})
	var watching sync.WaitGroup
	for i := range 4 {
		watching.Go(func() { lists.watch(stop, rand.New(rand.NewPCG(uint64(i), 1)), c.gateways) })
		watching.Go(func() { c.purges.watch(stop, rand.New(rand.NewPCG(uint64(i), 2)), c.gateways) })
	}
	watching.Go(func() { c.watchUploads(stop, rand.New(rand.NewPCG(0, 3))) })
	start := time.Now()
	for time.Since(start) < length || c.rounds < 2 && len(c.pending) > 0 || c.rounds == 0 {
		c.step()
		if c.random.IntN(4) == 0 {
			lists.publish()
		}
		// Pause so that the cluster notices the fault. Pauses are shorter in the first round, which
		// only has to cover every kind of event.
		time.Sleep(time.Duration(c.random.Int64N(int64(min(2*c.rounds, 5)) * int64(time.Second))))
	}
	c.settle()
	c.cluster.WaitConverged()
	c.archive.uploads.Wait()
	l.More(t, 500)
	purged := c.purges.settle(t, c.gateways)
	requests := len(c.fake.Requests())
	l.Finish(t)
	close(stop)
	watching.Wait()
	l.Report(t, "chaos", start, time.Now(), nil)
	c.check(lists)
	c.checkPurged(purged, requests)
	c.checkUploads(purged)
}

// check verifies the recorded responses and the final contents of the nodes' disks.
func (c *chaos) check(lists *history) {
	t := c.t
	for _, violation := range slices.Concat(lists.check(), c.purges.check()) {
		t.Error(violation)
	}
	t.Logf("%d responses for %d versions of %s, %d responses for %d purged versions", len(lists.responses), len(lists.published), growingModule, len(c.purges.observations), len(c.purges.commands))
	for _, gateway := range c.gateways {
		systest.ReadConcurrently(t, gateway, c.cached)
		systest.ReadConcurrently(t, gateway, c.workload.fresh)
	}
	c.checkFetchCounts(c.cached)
	c.checkFetchCounts(c.workload.fresh)
	c.waitReplicated()
	c.checkDiskContents()
}

// checkFetchCounts checks that upstream received at most maxFetches requests for each object.
func (c *chaos) checkFetchCounts(objects systest.Objects) {
	c.t.Helper()
	all := map[string]int{}
	for _, request := range c.fake.Requests() {
		all[strings.TrimPrefix(request, "GET /")]++
	}
	times := map[int]int{}
	for name := range objects {
		n := all[name]
		if times[n]++; n > maxFetches {
			c.t.Errorf("upstream received %d requests for %s", n, name)
		}
	}
	c.t.Logf("objects by number of upstream requests: %v", times)
}

// step either heals an active fault or injects the next event. Each round contains all events in
// random order.
func (c *chaos) step() {
	if n := len(c.broken); n > 0 && c.random.IntN(6) < n {
		c.heal(systest.Pick(c.random, slices.Sorted(maps.Keys(c.broken))))
		return
	}
	if len(c.pending) == 0 {
		c.pending = c.events()
		c.random.Shuffle(len(c.pending), func(i, j int) { c.pending[i], c.pending[j] = c.pending[j], c.pending[i] })
		c.rounds++
	}
	next := c.pending[0]
	c.pending = c.pending[1:]
	next.inject()
}

// activeFault is a fault or operation that is in progress, with the function that ends it.
type activeFault struct {
	heal func()
	// benign is set if the fault does not impair any member, so healDisruptive leaves it active.
	benign bool
}

func (c *chaos) heal(what string) {
	c.logf("heal %s", what)
	heal := c.broken[what].heal
	delete(c.broken, what)
	heal()
}

// healDisruptive heals all active faults that are not benign.
func (c *chaos) healDisruptive() {
	for _, what := range slices.Sorted(maps.Keys(c.broken)) {
		if t, ok := c.broken[what]; ok && !t.benign {
			c.heal(what)
		}
	}
}

// settle heals all disruptive faults and waits until the cluster is healthy and fully replicated,
// so that one copy can then be lost safely. After an import, that can take over 90 s: the private upstream has
// never supplied a file, so its 404s for the imported versions are reported as upstream-empty for that long.
func (c *chaos) settle() {
	c.t.Helper()
	c.healDisruptive()
	start := time.Now()
	for _, name := range c.nodes {
		c.cluster.Member(name).WaitReady(replicationTimeout)
	}
	nextReport := start.Add(reportInterval)
	systest.Within(c.t, replicationTimeout, "the cluster to be healthy", func() error {
		status, text := c.cluster.Member(c.nodes[0]).Command(c.t.Context(), "status")
		for _, symptom := range []string{"MISSING", "joining", "leaving", "read-only"} {
			if strings.Contains(text, symptom) {
				status = 1
			}
		}
		if status != 0 || !strings.Contains(text, "members are up, and") {
			if time.Now().After(nextReport) {
				c.logf("still waiting; ringmod status printed:\n%s", text)
				nextReport = time.Now().Add(reportInterval)
			}
			time.Sleep(300 * time.Millisecond)
			return fmt.Errorf("ringmod status printed:\n%s", text)
		}
		return nil
	})
	c.logf("healthy after %v", time.Since(start).Round(time.Millisecond))
}

func (c *chaos) logf(format string, args ...any) {
	c.t.Helper()
	c.t.Logf("%s %s", time.Now().Format(clockLayout), fmt.Sprintf(format, args...))
}
