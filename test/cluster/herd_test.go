package cluster

import (
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// herd is 200 concurrent clients that request an uncached version from four gateways, while
// upstream stalls in the middle of each file.
type herd struct {
	fake     *upstreamtest.Server
	cluster  *harness.Cluster
	gateways []*harness.Process
	module   upstreamtest.Module
	names    []string // .info, .mod, .zip

	clients  sync.WaitGroup
	mu       sync.Mutex
	failures []string
}

const herdClients, herdNodes = 200, 3

func startHerd(t *testing.T) *herd {
	t.Helper()
	h := &herd{fake: upstreamtest.New(t), module: upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0", Pad: 4 << 20}}
	h.fake.Add(h.module)
	h.cluster, h.gateways = systest.StartCluster(t, h.fake, herdNodes, 4)
	objects := systest.ObjectsOf(h.fake, []upstreamtest.Module{h.module})
	for name := range objects {
		h.names = append(h.names, name)
	}
	slices.Sort(h.names)
	h.fake.Fault(".info", upstreamtest.Fault{StallAfter: 5})
	h.fake.Fault(".mod", upstreamtest.Fault{StallAfter: 5})
	h.fake.Fault(".zip", upstreamtest.Fault{StallAfter: 2 << 20})
	for i := range herdClients {
		gateway, name := h.gateways[i%len(h.gateways)], h.names[i%len(h.names)]
		h.clients.Go(func() {
			if err := systest.FetchAndVerify(gateway, name, objects[name]); err != nil {
				h.mu.Lock()
				defer h.mu.Unlock()
				h.failures = append(h.failures, fmt.Sprintf("%s: %v", name, err))
			}
		})
	}
	systest.Eventually(t, "all clients at the gateways and their files at upstream", func() bool {
		waiting := 0.0
		for _, g := range h.gateways {
			waiting += g.Metric("ringmod_http_requests_in_flight")
		}
		return waiting == herdClients && h.fake.Count(".info") > 0 && h.fake.Count(".mod") > 0 && h.fake.Count(".zip") > 0
	})
	return h
}

// finish lets upstream's stalled responses continue and checks the clients' results. It allows
// limit upstream requests per file or, if failovers occurred, up to one per node.
func (h *herd) finish(t *testing.T, limit int) {
	t.Helper()
	done := make(chan struct{})
	go func() { defer close(done); h.clients.Wait() }()
	systest.Eventually(t, "the end of all downloads", func() bool {
		h.fake.Heal()
		select {
		case <-done:
			return true
		default:
			return false
		}
	})
	for _, failure := range h.failures[:min(len(h.failures), systest.MaxFailures)] {
		t.Error(failure)
	}
	limit = max(limit, min(1+systest.Stalls(h.cluster), herdNodes))
	for _, name := range h.names {
		if got := h.fake.Count("/" + name); got < 1 || got > limit {
			t.Errorf("upstream received %d requests for %s, want at most %d", got, name, limit)
		}
	}
	if got := len(systest.WithoutLists(h.fake.Requests())); got > limit*len(h.names) {
		t.Errorf("upstream requests %q, want nothing but the files", h.fake.Requests())
	}
	for name, want := range systest.ObjectsOf(h.fake, []upstreamtest.Module{h.module}) {
		for _, gateway := range h.gateways {
			if err := systest.FetchAndVerify(gateway, name, want); err != nil {
				t.Errorf("afterwards: %v", err)
			}
		}
	}
}

func TestConcurrentRequestsToFourGatewaysShareOneFetch(t *testing.T) {
	t.Parallel()
	startHerd(t).finish(t, 1)
}

func TestDownloadsCompleteWhenTheCoordinatorDiesMidFetch(t *testing.T) {
	t.Parallel()
	h := startHerd(t)
	h.cluster.Member(h.cluster.Ranks("default", h.names[0])[0]).Kill()
	h.finish(t, 2)
}

// The join can make the new node the coordinator of the files that are being fetched.
func TestDownloadsCompleteWhenANodeJoinsMidFetch(t *testing.T) {
	t.Parallel()
	h := startHerd(t)
	h.cluster.StartNode(harness.Spec{Name: "n4"})
	h.cluster.WaitConverged()
	h.finish(t, 2)
}
