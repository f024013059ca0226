package cluster

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// fetchFunc requests an object from a random gateway and checks its hash.
type fetchFunc func(random *rand.Rand, name string, want [32]byte) error

// One module gets a fifth of all requests, yet no node may serve more than twice the mean load per
// node. The hot zip is six times as large as the others, so without hot copies each of its two
// replicas would send about 2.2 times the mean number of bytes.
//
// Gateway caches would hide the load from the nodes. Small files are therefore requested through
// many gateways without a memory cache, as if each CI machine started its own. Zips are requested
// through gateways without a spool.
func TestLoadOfAPopularModuleIsSpreadBeyondItsReplicas(t *testing.T) { //nolint:paralleltest // needs a steady share of the CPU
	if suite.Short() {
		t.Skip("keeps the machine busy for most of a minute; tests in node/hotcopy and gateway/cluster cover this in virtual time; run by make test-long")
	}
	fake := upstreamtest.New(t)
	c, gateways := systest.StartCluster(t, fake, 6, 0)
	for _, name := range []string{"g1", "g2", "g3"} {
		gateways = append(gateways, c.StartGateway(harness.Spec{Name: name, Env: systest.NoSpool}))
	}
	c.WaitConverged()
	cold := systest.Place(t, c, fake, systest.AddModules(t, fake, "cold", 60, 512<<10))
	hot := systest.Place(t, c, fake, systest.AddModules(t, fake, "hot", 1, 3<<20))
	fake.Reset()

	fronts := c.Fronts(20)
	spread := func(suffix string, clients int, fetch fetchFunc) {
		t.Helper()
		filter := func(o systest.Objects) systest.Objects {
			matching := systest.Objects{}
			for name, sum := range o {
				if strings.HasSuffix(name, suffix) {
					matching[name] = sum
				}
			}
			return matching
		}
		load := startHotLoad(t, clients, filter(hot).Any(), filter(cold).Any(), fetch)
		defer load.Finish(t)
		time.Sleep(10 * time.Second)
		before := nodeLoads(c)
		time.Sleep(10 * time.Second)
		checkSpread(t, suffix, before, nodeLoads(c))
	}
	spread(".mod", 16, func(random *rand.Rand, name string, want [32]byte) error {
		return fetchFromFront(t.Context(), systest.Pick(random, fronts), name, want)
	})
	spread(".zip", 12, func(random *rand.Rand, name string, want [32]byte) error {
		return systest.FetchAndVerify(systest.Pick(random, gateways), name, want)
	})
	if got := systest.WithoutLists(fake.Requests()); len(got) > 0 {
		t.Errorf("upstream requests %q, want none", got)
	}
	spareReads := 0.
	for _, p := range gateways {
		spareReads += p.Metric(`ringmod_cluster_spread_total{result="ok"}`)
	}
	if spareReads == 0 {
		t.Error("no hot copy was served to a gateway")
	}
	status, text, _ := harness.Run(t, nil, "status", "--addr", c.Member("n1").GRPC)
	t.Logf("status %d:\n%s", status, text)
}

// startHotLoad starts clients that request a hot object with a probability of one in five, and
// otherwise a cold one.
func startHotLoad(t *testing.T, clients int, hot, cold systest.Chooser, fetch fetchFunc) *systest.Load {
	t.Helper()
	l := systest.NewLoad(t)
	for i := range clients {
		random := rand.New(rand.NewPCG(uint64(i), 8))
		l.Clients.Go(func() {
			for !l.Stopping.Load() {
				next := cold
				if random.IntN(5) == 0 {
					next = hot
				}
				name, want := next(random)
				start := time.Now()
				l.Record(name, start, fetch(random, name, want))
			}
		})
	}
	t.Cleanup(func() { l.Stopping.Store(true) })
	return l
}

func fetchFromFront(ctx context.Context, front *cluster.Cluster, name string, want [32]byte) error {
	parsed, err := target.Parse(name)
	if err != nil {
		return err
	}
	obj, err := front.Get(ctx, cacheapi.Request{Target: parsed})
	if err != nil {
		return err
	}
	defer obj.Body.Close()
	data, err := io.ReadAll(obj.Body)
	if err == nil && sha256.Sum256(data) != want {
		err = errors.New("wrong bytes")
	}
	return err
}

// nodeLoad counts the requests and bytes that a node has served.
type nodeLoad struct{ requests, bytes float64 }

func nodeLoads(c *harness.Cluster) map[string]nodeLoad {
	all := map[string]nodeLoad{}
	for _, p := range c.Running() {
		if p.GRPC != "" {
			all[p.Name] = nodeLoad{p.Metric("ringmod_node_answers_total"), p.Metric("ringmod_node_sent_bytes_total")}
		}
	}
	return all
}

// checkSpread checks that, between the two snapshots, no node served more than twice the mean
// number of requests or bytes.
func checkSpread(t *testing.T, what string, before, after map[string]nodeLoad) {
	t.Helper()
	var sum, peak nodeLoad
	for name := range after {
		requests, bytes := after[name].requests-before[name].requests, after[name].bytes-before[name].bytes
		t.Logf("%s: %s served %.0f requests and %.1f MiB", what, name, requests, bytes/(1<<20))
		sum, peak = nodeLoad{sum.requests + requests, sum.bytes + bytes}, nodeLoad{max(peak.requests, requests), max(peak.bytes, bytes)}
	}
	nodes := float64(len(after))
	requests, bytes := peak.requests/sum.requests*nodes, peak.bytes/sum.bytes*nodes
	t.Logf("%s: %.0f requests; the busiest node served %.2f times the mean requests and %.2f times the mean bytes", what, sum.requests, requests, bytes)
	if requests > 2 || bytes > 2 {
		t.Errorf("%s: the busiest node served %.2f times the mean requests and %.2f times the mean bytes; want at most 2", what, requests, bytes)
	}
}
