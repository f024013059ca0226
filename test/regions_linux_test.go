package test

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/node/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/wan"
)

// far is how far regions lie apart in one direction.
const far = 80 * time.Millisecond

// world is a cluster of regions, each at a site of its own with two nodes, a
// gateway, and a door of its own to the one upstream.
type world struct {
	*wan.WAN

	fake     *upstreamtest.Server
	cluster  *harness.Cluster
	gateways []*harness.Process // one for each site
	ports    []uint16           // of the nodes' services
}

func regionName(site int) string { return fmt.Sprintf("r%d", site+1) }

func newWorld(t *testing.T, regions int, path wan.Path) *world {
	t.Helper()
	w := &world{WAN: wan.New(t, regions, path, 1), fake: upstreamtest.NewUnstarted(t), cluster: harness.NewCluster(t)}
	for i, site := range w.Sites {
		flags := []string{"--upstream", serveAt(t, site, w.fake)}
		for n := range 2 {
			p := w.cluster.StartNode(harness.Spec{Name: fmt.Sprintf("%s-n%d", regionName(i), n+1), Region: regionName(i), Host: site, Flags: flags})
			w.ports = append(w.ports, netip.MustParseAddrPort(p.GRPC).Port())
		}
		w.gateways = append(w.gateways, w.cluster.StartGateway(harness.Spec{Name: regionName(i) + "-g", Region: regionName(i), Host: site, Flags: flags}))
	}
	w.cluster.WaitConverged()
	return w
}

// serveAt serves h at a site and returns its URL there.
func serveAt(t *testing.T, site *wan.Site, h http.Handler) string {
	t.Helper()
	l, err := site.Listen(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	server := &httptest.Server{Listener: l, Config: &http.Server{Handler: h}}
	server.Start()
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	return server.URL
}

// crossed counts the bytes of the nodes' services that have crossed a border.
func (w *world) crossed() int64 {
	var sum int64
	for _, from := range w.Sites {
		for _, to := range w.Sites {
			if from == to {
				continue
			}
			s := w.Stats(from, to)
			for _, port := range w.ports {
				sum += s.Ports[port]
			}
		}
	}
	return sum
}

// TestRegionsDoNotWaitForEachOther reads warm, cold, during a cut and after it in a world of
// three regions.
func TestRegionsDoNotWaitForEachOther(t *testing.T) { //nolint:paralleltest // a long one compares latencies
	if testing.Short() {
		t.Parallel()
	}
	w := newWorld(t, 3, wan.Path{Delay: far})
	warm := place(t, w.cluster, w.fake, modules(t, w.fake, "warm", 20, 300<<10))
	w.warm(t, warm)
	w.cold(t)
	w.cut(t, warm)
}

// warm reads what every region holds: no request waits for another region.
func (w *world) warm(t *testing.T, objects library) {
	t.Helper()
	for i, gateway := range w.gateways {
		before := w.crossed()
		readAll(t, gateway, objects)
		// Pings and probes of health may pass, a zip may not.
		if got := w.crossed() - before; got > 64<<10 {
			t.Errorf("%d bytes between nodes and gateways crossed borders during warm reads in %s, want none of the objects", got, regionName(i))
		}
	}
	if !testing.Short() {
		w.compareLatencies(t, objects)
	}
	if got := w.fake.Requests(); len(got) > 0 {
		t.Errorf("warm reads made upstream requests: %q", got)
	}
}

// compareLatencies checks that the distance to other regions does not slow down warm reads.
func (w *world) compareLatencies(t *testing.T, objects library) {
	t.Helper()
	apart := w.measure(t, "apart", objects)
	w.SetBoth(w.Sites, w.Sites, wan.Path{})
	near := w.measure(t, "near", objects)
	w.SetBoth(w.Sites, w.Sites, wan.Path{Delay: far})
	t.Logf("median of warm reads: %v with %v to other regions, %v without", apart, far, near)
	if apart > near+far {
		t.Errorf("warm reads take %v with %v to other regions and %v without, want no difference", apart, far, near)
	}
}

// measure reads through a new gateway of the first region, which has nothing in
// memory, and returns the median of the times.
func (w *world) measure(t *testing.T, name string, objects library) time.Duration {
	t.Helper()
	gateway := w.cluster.StartGateway(harness.Spec{Name: name, Region: regionName(0), Host: w.Sites[0]})
	defer gateway.Kill()
	w.cluster.WaitConverged()
	return median(readAll(t, gateway, objects))
}

// cold reads in all regions at once what no node holds.
func (w *world) cold(t *testing.T) {
	t.Helper()
	objects := libraryOf(w.fake, modules(t, w.fake, "cold", 10, 300<<10))
	before := w.crossed()
	var readers sync.WaitGroup
	for _, gateway := range w.gateways {
		readers.Go(func() { readTogether(t, gateway, objects) })
	}
	readers.Wait()
	wantFetchedOnce(t, w.cluster, w.fake, objects)
	if got := w.crossed() - before; got < 10*300<<10 {
		t.Errorf("%d bytes crossed borders for cold reads; the counts of this test show nothing", got)
	}
}

// cut takes the first region away from the others for a while, in which both
// sides serve what they have, and fetch what they have not.
func (w *world) cut(t *testing.T, warm library) {
	t.Helper()
	here, there := libraryOf(w.fake, modules(t, w.fake, "here", 5, 300<<10)), libraryOf(w.fake, modules(t, w.fake, "there", 5, 300<<10))
	fresh := []library{here, there, there} // by gateway: what is new there
	both := maps.Clone(here)
	maps.Copy(both, there)
	w.fake.Reset()
	w.SetBoth(w.Sites[:1], w.Sites[1:], wan.Path{Cut: wan.Everything})
	start := time.Now()
	w.everywhere(t, warm, fresh)
	w.cluster.Eventually(2*time.Minute, "each side to detect the partition", func(p *harness.Process) error {
		if strings.HasPrefix(p.Name, regionName(0)) {
			return p.Knows(2, 6)
		}
		return p.Knows(4, 6)
	})
	most := 2 // under load, both nodes of a region may fetch a file
	if !testing.Short() {
		most = 1
		time.Sleep(time.Until(start.Add(40 * time.Second))) // the partition outlasts the connections that cross it
	}
	w.everywhere(t, warm, fresh)
	w.fetched(t, "during the partition", both, warm, most)

	w.SetBoth(w.Sites[:1], w.Sites[1:], wan.Path{Delay: far})
	healed := time.Now()
	w.cluster.Eventually(2*time.Minute, "one view after healing", func(p *harness.Process) error { return p.Knows(6, 6) })
	w.cluster.WaitConverged()
	t.Logf("one view %v after the cut had healed", time.Since(healed))
	if testing.Short() {
		// A call whose connection survived reaches its coordinator when the link is restored, and that
		// one fetches too: one more request for each of the two coordinators of a region.
		most += 2
	} else {
		fresh = []library{both, both, both}
	}
	w.everywhere(t, warm, fresh)
	w.fetched(t, "after the partition", both, warm, most)
}

// fetched checks that upstream received 1 to most requests for each fresh object, and none for the warm ones.
func (w *world) fetched(t *testing.T, when string, fresh, warm library, most int) {
	t.Helper()
	for name := range fresh {
		if got := w.fake.Count("/" + name); got < 1 || got > most {
			t.Errorf("%s: upstream received %d requests for %s, want 1 to %d", when, got, name, most)
		}
	}
	for name := range warm {
		if got := w.fake.Count("/" + name); got > 0 {
			t.Errorf("%s: upstream received a request for %s, which every region has cached", when, name)
		}
	}
}

// everywhere reads in all regions what they had and what is new there.
func (w *world) everywhere(t *testing.T, warm library, fresh []library) {
	t.Helper()
	var readers sync.WaitGroup
	for i, gateway := range w.gateways {
		readers.Go(func() {
			readTogether(t, gateway, warm)
			readTogether(t, gateway, fresh[i])
		})
	}
	readers.Wait()
}
