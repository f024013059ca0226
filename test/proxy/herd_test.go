package proxy

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// waitInFlight waits until p is handling exactly want HTTP requests.
func waitInFlight(t *testing.T, p *harness.Process, want int) {
	t.Helper()
	systest.Eventually(t, fmt.Sprintf("%d requests in flight", want), func() bool {
		return p.Metric("ringmod_http_requests_in_flight") == float64(want)
	})
}

func TestConcurrentRequestsForAZipShareOneFetch(t *testing.T) {
	t.Parallel()
	const clients = 200
	m := upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0", Pad: 1 << 20}
	fake := upstreamtest.New(t, m)
	fake.Fault(".zip", upstreamtest.Fault{Block: make(chan struct{})})
	p := systest.ServeUnverified(t, fake)
	want := sha256.Sum256(fake.Zip(m.Path, m.Version))
	var group sync.WaitGroup
	for range clients {
		group.Go(func() {
			if got, err := systest.Digest(t.Context(), p.URL()+"/example.com/m/@v/v1.0.0.zip"); err != nil || got != want {
				t.Errorf("a client got wrong content or an error: %v", err)
			}
		})
	}
	waitInFlight(t, p, clients)
	fake.Heal()
	group.Wait()
	systest.Eventually(t, "the version to be completed", func() bool { return fake.Count("/@v/list") > 0 })
	const get = "GET /example.com/m/@v/"
	if got, want := fake.Requests(), []string{get + "v1.0.0.zip", get + "v1.0.0.info", get + "v1.0.0.mod", get + "list"}; !slices.Equal(got, want) {
		t.Errorf("upstream requests %q, want %q", got, want)
	}
}

func TestEachGoModIsFetchedOnceDespiteConcurrentRequests(t *testing.T) {
	t.Parallel()
	const modules, clients = 10, 300
	fake := upstreamtest.New(t)
	for i := range modules {
		fake.Add(upstreamtest.Module{Path: fmt.Sprintf("example.com/m%d", i), Version: "v1.0.0"})
	}
	fake.Fault(".mod", upstreamtest.Fault{Block: make(chan struct{})})
	p := systest.ServeUnverified(t, fake)
	var group sync.WaitGroup
	for i := range clients {
		group.Go(func() {
			path := fmt.Sprintf("example.com/m%d", i%modules)
			got, err := systest.Fetch(t, p.URL()+"/"+path+"/@v/v1.0.0.mod")
			if err != nil || got.Status != http.StatusOK || got.Body != string(fake.Mod(path, "v1.0.0")) {
				t.Errorf("%s: got %d %q, %v", path, got.Status, got.Body, err)
			}
		})
	}
	waitInFlight(t, p, clients)
	fake.Heal()
	group.Wait()
	if got := fake.Count(".mod"); got != modules || len(fake.Requests()) != modules {
		t.Errorf("upstream requests %q, want one for each of %d go.mod files", fake.Requests(), modules)
	}
}

// The client that started the fill disconnects while half of the zip is still outstanding.
func TestFillContinuesAfterItsFirstClientDisconnects(t *testing.T) {
	t.Parallel()
	const clients = 20
	m := upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0", Pad: 4 << 20}
	fake := upstreamtest.New(t, m)
	fake.Fault(".zip", upstreamtest.Fault{StallAfter: 2 << 20})
	p := systest.ServeUnverified(t, fake)
	url := p.URL() + "/example.com/m/@v/v1.0.0.zip"
	want := sha256.Sum256(fake.Zip(m.Path, m.Version))

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	first, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(first)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if _, err := io.CopyN(io.Discard, resp.Body, 1<<20); err != nil {
		t.Fatalf("the first client could not read the start of the zip during the fetch: %v", err)
	}
	var group sync.WaitGroup
	for range clients {
		group.Go(func() {
			if got, err := systest.Digest(t.Context(), url); err != nil || got != want {
				t.Errorf("a remaining client got wrong content or an error: %v", err)
			}
		})
	}
	waitInFlight(t, p, 1+clients)
	cancel()
	waitInFlight(t, p, clients)
	fake.Release()
	group.Wait()
	if got := fake.Count(".zip"); got != 1 {
		t.Errorf("upstream requests for the zip: %d, want 1", got)
	}
}

// Cache hits must succeed while 200 requests wait for an unresponsive upstream.
// TestHangingFetchesDoNotSlowDownHits checks the latency of such hits.
func TestCacheHitsAreServedWhileFetchesHang(t *testing.T) {
	t.Parallel()
	p, fake := serveWithHangingUpstream(t)
	measureHits(t, p) // fills the cache
	measureWhileHanging(t, p, fake, "once")
}

// serveWithHangingUpstream starts ringmod in front of an upstream that has one module and blocks
// requests for example.com/hanging until they are released.
func serveWithHangingUpstream(t *testing.T) (*harness.Process, *upstreamtest.Server) {
	t.Helper()
	m := upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0", Pad: 512 << 10}
	fake := upstreamtest.New(t, m)
	fake.Fault("example.com/hanging", upstreamtest.Fault{Block: make(chan struct{})})
	return systest.ServeUnverified(t, fake, "--zip-memory", "off"), fake
}

func TestHangingFetchesDoNotSlowDownHits(t *testing.T) { //nolint:paralleltest // compares latencies
	if suite.Short() {
		t.Skip("needs an idle machine; run by make test-long")
	}
	const limit, attempts, rounds = 2.0, 3, 9
	p, fake := serveWithHangingUpstream(t)
	var ratio float64
	for attempt := range attempts {
		var idle, hanging []time.Duration
		for round := range rounds {
			measureHits(t, p) // warm-up, which absorbs leftover work from the previous round
			idle = append(idle, measureHits(t, p))
			hanging = append(hanging, measureWhileHanging(t, p, fake, fmt.Sprintf("r%d-%d", attempt, round)))
		}
		ratio = float64(median(hanging)) / float64(median(idle))
		t.Logf("p99 of 1,000 hits: idle %v, while 200 fetches hang %v, ratio %.2f", median(idle), median(hanging), ratio)
		if ratio <= limit {
			return
		}
	}
	t.Errorf("p99 while fetches hang is %.2f times that of idle, want at most %v", ratio, limit)
}

// measureWhileHanging returns the result of measureHits while 200 requests for uncached modules
// hang. It releases those requests before it returns.
func measureWhileHanging(t *testing.T, p *harness.Process, fake *upstreamtest.Server, name string) time.Duration {
	t.Helper()
	const clients = 200
	var group sync.WaitGroup
	for i := range clients {
		group.Go(func() {
			url := fmt.Sprintf("%s/example.com/hanging/%s/m%d/@v/v1.0.0.zip", p.URL(), name, i)
			if got, err := systest.Fetch(t, url); err != nil || got.Status != http.StatusNotFound {
				t.Errorf("after the release: %d %q, %v, want upstream's 404", got.Status, got.Body, err)
			}
		})
	}
	waitInFlight(t, p, clients)
	measureHits(t, p)
	took := measureHits(t, p)
	waitInFlight(t, p, clients) // the requests must still be hanging
	released := make(chan struct{})
	go func() { // queued fetches reach upstream as others finish, so the loop below calls Release until all clients are done
		defer close(released)
		group.Wait()
	}()
	systest.Eventually(t, "the end of the fetches that hung", func() bool {
		fake.Release()
		select {
		case <-released:
			return true
		default:
			return false
		}
	})
	return took
}

// measureHits makes 1,000 sequential requests and returns their 99th percentile latency.
func measureHits(t *testing.T, p *harness.Process) time.Duration {
	t.Helper()
	const hits = 1000
	client := http.Client{Transport: &http.Transport{}}
	defer client.CloseIdleConnections()
	times := make([]time.Duration, hits)
	for i := range hits {
		url := p.URL() + "/example.com/m/@v/v1.0.0" + []string{".mod", ".info", ".zip"}[i%3]
		start := time.Now()
		resp, err := client.Get(url)
		if err != nil {
			t.Fatal(err)
		}
		_, err = io.Copy(io.Discard, resp.Body)
		resp.Body.Close()
		times[i] = time.Since(start)
		if err != nil || resp.StatusCode != http.StatusOK {
			t.Fatalf("hit %d: %s, %v", i, resp.Status, err)
		}
	}
	slices.Sort(times)
	return times[hits*99/100]
}

func median(times []time.Duration) time.Duration {
	return slices.Sorted(slices.Values(times))[len(times)/2]
}
