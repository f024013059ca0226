package cluster

import (
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
	"github.com/ringmod/ringmod/test/wan"
)

// regionDelay is the one-way latency between regions.
const regionDelay = 80 * time.Millisecond

// regionTest wraps a multi-region cluster with helper methods for the tests in this file.
type regionTest struct {
	*systest.Regions

	isShared bool // the nodes have --fetch shared
}

// fetchModes has the nodes' flags for the modes in which regions help each other, by subtest name.
var fetchModes = map[string][]string{"default": nil, "shared": {"--fetch", "shared"}}

// fetchesFor returns the number of upstream requests for a file that clients in n connected regions download.
func (w regionTest) fetchesFor(n int) int {
	if w.isShared {
		return 1
	}
	return n
}

// crossRegionBytes returns the number of bytes sent between regions on the nodes' gRPC ports.
func (w regionTest) crossRegionBytes() int64 {
	var sum int64
	for _, from := range w.Sites {
		for _, to := range w.Sites {
			if from == to {
				continue
			}
			s := w.Stats(from, to)
			for _, port := range w.Ports {
				sum += s.Ports[port]
			}
		}
	}
	return sum
}

// The test reads cached and uncached modules in three regions before, during and after a network
// partition. Each uncached module must be fetched once in each region that reads it, or only once
// with --fetch shared.
func TestRegionsKeepServingDuringANetworkPartition(t *testing.T) {
	t.Parallel()
	for mode, flags := range fetchModes {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			w := regionTest{Regions: systest.StartRegions(t, 3, wan.Path{Delay: regionDelay}, flags...), isShared: mode == "shared"}
			warm := systest.Place(t, w.Cluster, w.Fake, systest.AddModules(t, w.Fake, "warm", 20, 300<<10))
			w.checkWarmReads(t, warm)
			w.checkColdReads(t)
			w.checkPartition(t, warm)
		})
	}
}

// awaitStartupExchanges waits until the nodes begin to compare their version ages, which each pair does
// once, about ten seconds after starting. A node writes its file when it begins.
func (w regionTest) awaitStartupExchanges(t *testing.T) {
	t.Helper()
	w.Cluster.Eventually(time.Minute, "the nodes to collect ages", func(p *harness.Process) error {
		if p.GRPC == "" {
			return nil
		}
		_, err := os.Stat(filepath.Join(w.Cluster.DataDir(p.Name), "ages"))
		return err
	})
}

// awaitLowTraffic waits until background exchanges between the regions have ended.
func (w regionTest) awaitLowTraffic(t *testing.T) {
	t.Helper()
	var sent int64
	var since time.Time
	systest.EventuallyWithin(t, time.Minute, "two seconds with little traffic between regions", func() bool {
		if now := w.crossRegionBytes(); since.IsZero() || now-sent > 8<<10 {
			sent, since = now, time.Now()
		}
		return time.Since(since) > 2*time.Second
	})
}

// checkWarmReads checks that objects cached in every region are served without cross-region
// transfers or upstream requests.
func (w regionTest) checkWarmReads(t *testing.T, objects systest.Objects) {
	t.Helper()
	w.awaitStartupExchanges(t)
	for i, gateway := range w.Gateways {
		w.awaitLowTraffic(t)
		before := w.crossRegionBytes()
		// Download records cross regions in periodic batches, so the traffic grows with the duration of the reads.
		systest.ReadConcurrently(t, gateway, objects)
		// The limit leaves room for those records, pings and health probes, but is smaller than one zip.
		if got := w.crossRegionBytes() - before; got > 64<<10 {
			t.Errorf("%d bytes of gRPC traffic crossed regions during warm reads in %s, want no object transfers", got, systest.RegionName(i))
		}
	}
	if got := systest.WithoutLists(w.Fake.Requests()); len(got) > 0 {
		t.Errorf("warm reads made upstream requests: %q", got)
	}
}

func TestLatencyBetweenRegionsDoesNotSlowDownCacheHits(t *testing.T) { //nolint:paralleltest // compares latencies
	if suite.Short() {
		t.Skip("needs an idle machine; run by make test-long")
	}
	w := regionTest{Regions: systest.StartRegions(t, 3, wan.Path{Delay: regionDelay})}
	objects := systest.Place(t, w.Cluster, w.Fake, systest.AddModules(t, w.Fake, "warm", 20, 300<<10))
	w.checkWarmReads(t, objects)
	apart := w.medianLatency(t, "apart", objects)
	w.SetBoth(w.Sites, w.Sites, wan.Path{})
	near := w.medianLatency(t, "near", objects)
	systest.WantNoRefetch(t, systest.WithoutLists(w.Fake.Requests()))
	t.Logf("median of warm reads: %v with %v to other regions, %v without", apart, regionDelay, near)
	if apart > near+regionDelay {
		t.Errorf("warm reads take %v with %v to other regions and %v without, want no difference", apart, regionDelay, near)
	}
}

// medianLatency starts a gateway with an empty cache in the first region, reads the objects through
// it, and returns the median latency.
func (w regionTest) medianLatency(t *testing.T, name string, objects systest.Objects) time.Duration {
	t.Helper()
	gateway := w.Cluster.StartGateway(harness.Spec{Name: name, Region: systest.RegionName(0), Host: w.Sites[0]})
	defer gateway.Kill()
	w.Cluster.WaitConverged()
	sorted := systest.ReadAll(t, gateway, objects)
	return sorted[len(sorted)/2]
}

// checkColdReads reads uncached objects in all regions concurrently, and counts the upstream
// requests and the bytes between regions.
func (w regionTest) checkColdReads(t *testing.T) {
	t.Helper()
	const size = 768 << 10 // more than the messages with which the regions take turns for all the zips
	objects := systest.ObjectsOf(w.Fake, systest.AddModules(t, w.Fake, "cold", 10, size))
	before := w.crossRegionBytes()
	// Like the go command, read the zips last. No checksum database covers these modules, so a later .mod
	// file would be compared with its zip, wherever that is.
	for _, readsZips := range []bool{false, true} {
		files := maps.Clone(objects)
		maps.DeleteFunc(files, func(name string, _ [32]byte) bool { return strings.HasSuffix(name, ".zip") != readsZips })
		var readers sync.WaitGroup
		for _, gateway := range w.Gateways {
			readers.Go(func() { systest.ReadConcurrently(t, gateway, files) })
		}
		readers.Wait()
	}
	systest.WantFetchedOncePerRegion(t, w.Cluster, w.Fake, objects, w.fetchesFor(len(w.Gateways)))
	switch got, stalls := w.crossRegionBytes()-before, int64(systest.Stalls(w.Cluster)); {
	case w.isShared && got < 10*size:
		t.Errorf("only %d bytes crossed regions for cold reads, so the byte counts are ineffective", got)
	case !w.isShared && got > (1+stalls)*size:
		t.Errorf("%d bytes crossed regions for cold reads, want no more zips than the %d stalls", got, stalls)
	}
}

// checkPartition temporarily cuts off the first region. Both sides must keep serving cached objects
// and fetching new ones.
func (w regionTest) checkPartition(t *testing.T, warm systest.Objects) {
	t.Helper()
	here, there := systest.ObjectsOf(w.Fake, systest.AddModules(t, w.Fake, "here", 5, 300<<10)), systest.ObjectsOf(w.Fake, systest.AddModules(t, w.Fake, "there", 5, 300<<10))
	fresh := []systest.Objects{here, there, there} // the uncached objects that each gateway requests
	both := maps.Clone(here)
	maps.Copy(both, there)
	w.Fake.Reset()
	w.SetBoth(w.Sites[:1], w.Sites[1:], wan.Path{Cut: wan.Everything})
	start := time.Now()
	w.readInAllRegions(t, warm, fresh)
	w.Cluster.Eventually(2*time.Minute, "each side to detect the partition", func(p *harness.Process) error {
		if strings.HasPrefix(p.Name, systest.RegionName(0)) {
			return p.Knows(2, 6)
		}
		return p.Knows(4, 6)
	})
	// The partition must last until the connections that cross it have timed out. Otherwise, a
	// pending call reaches its coordinator when the link is restored and causes a second fetch.
	time.Sleep(time.Until(start.Add(40 * time.Second)))
	w.readInAllRegions(t, warm, fresh)
	w.wantFetches(t, "during the partition", here, 1)
	w.wantFetches(t, "during the partition", there, w.fetchesFor(2))
	w.wantFetches(t, "during the partition", warm, 0)

	w.SetBoth(w.Sites[:1], w.Sites[1:], wan.Path{Delay: regionDelay})
	healed := time.Now()
	w.Cluster.Eventually(2*time.Minute, "one view after healing", func(p *harness.Process) error { return p.Knows(6, 6) })
	w.Cluster.WaitConverged()
	w.awaitReconnection()
	t.Logf("members reconnected %v after the partition healed", time.Since(healed))
	w.readInAllRegions(t, warm, []systest.Objects{both, both, both})
	w.wantFetches(t, "after the partition", both, w.fetchesFor(3))
	w.wantFetches(t, "after the partition", warm, 0)
}

var openBreaker = regexp.MustCompile(`(?m)^ringmod_peer_breaker\{.*\} 2$`)

// awaitReconnection waits until no member has an open circuit breaker. Gossip can report a node as up seconds
// before a connection to it succeeds. Until then, its peers still fetch for themselves.
func (w regionTest) awaitReconnection() {
	w.Cluster.Eventually(time.Minute, "all members to reconnect", func(p *harness.Process) error {
		resp, err := p.Client().Get("http://" + p.Admin + "/metrics")
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		metrics, err := io.ReadAll(resp.Body)
		if line := openBreaker.Find(metrics); line != nil {
			return fmt.Errorf("%s reports %s", p.Name, line)
		}
		return err
	})
}

// wantFetches checks that upstream received want requests for each object; see [systest.FewestFetches].
func (w regionTest) wantFetches(t *testing.T, when string, objects systest.Objects, want int) {
	t.Helper()
	for name := range objects {
		if got := w.Fake.Count("/" + name); got > want || got < systest.FewestFetches(name, want) {
			t.Errorf("%s: upstream received %d requests for %s, want %d", when, got, name, want)
		}
	}
}

// readInAllRegions reads through the gateways of all regions concurrently. Region i reads the warm
// objects and then fresh[i].
func (w regionTest) readInAllRegions(t *testing.T, warm systest.Objects, fresh []systest.Objects) {
	t.Helper()
	var readers sync.WaitGroup
	for i, gateway := range w.Gateways {
		readers.Go(func() {
			systest.ReadConcurrently(t, gateway, warm)
			systest.ReadConcurrently(t, gateway, fresh[i])
		})
	}
	readers.Wait()
}
