package proxy

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// throttlingUpstream blocks requests, and then rejects those of one node with 429 until Retry-After has passed. It
// serves later requests normally, and records when each arrives.
type throttlingUpstream struct {
	*upstreamtest.Server

	retryAfter time.Duration
	reject     chan struct{} // close to reject the requests of one node
	release    chan struct{} // close to serve the other blocked requests

	mu         sync.Mutex
	requests   int
	rejected   string // the User-Agent of that node
	rejections int
	rejectedAt time.Time // when the first 429 was sent
	arrivals   []time.Time
}

func (u *throttlingUpstream) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	u.mu.Lock()
	u.requests++
	u.rejected = cmp.Or(u.rejected, r.UserAgent())
	isRejected := r.UserAgent() == u.rejected && (u.rejectedAt.IsZero() || time.Since(u.rejectedAt) < u.retryAfter)
	if !isRejected {
		u.arrivals = append(u.arrivals, time.Now())
	}
	u.mu.Unlock()
	<-u.reject
	if isRejected {
		u.mu.Lock()
		u.rejections++
		u.rejectedAt = cmp.Or(u.rejectedAt, time.Now())
		u.mu.Unlock()
		w.Header().Set("Retry-After", strconv.Itoa(int(u.retryAfter.Seconds())))
		http.Error(w, "slow down, please", http.StatusTooManyRequests)
		return
	}
	<-u.release
	u.Server.ServeHTTP(w, r)
}

// backoffSpread reports whether all nodes have logged that they are backing off. A slow node can
// miss the backoff entirely, so once Retry-After has passed, it is enough that two nodes have
// logged it.
func (u *throttlingUpstream) backoffSpread(c *harness.Cluster, nodes int) bool {
	informed := 0
	for _, p := range c.Running() {
		if p.GRPC != "" && strings.Contains(p.Log(), "backing off from upstream host") {
			informed++
		}
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	return informed == nodes || informed > 1 && time.Since(u.rejectedAt) >= u.retryAfter
}

// arrivalsSinceRejection returns, in ascending order, how long after the 429 each later request
// arrived.
func (u *throttlingUpstream) arrivalsSinceRejection() []time.Duration {
	u.mu.Lock()
	defer u.mu.Unlock()
	var since []time.Duration
	for _, at := range u.arrivals {
		if !at.Before(u.rejectedAt) {
			since = append(since, at.Sub(u.rejectedAt))
		}
	}
	slices.Sort(since)
	return since
}

// Five nodes have 100 modules to fetch when upstream rejects the requests of one with 429. Requests in
// progress complete, but no other node may send a new one until Retry-After has passed. The cluster must
// then stay within --host-rate.
func TestClusterRespectsRetryAfterAndTheHostRateLimit(t *testing.T) {
	t.Parallel()
	throttleCluster(t, 4*time.Second, func(c *harness.Cluster, host *throttlingUpstream) {
		systest.Eventually(t, "the other nodes to back off", func() bool { return host.backoffSpread(c, throttledNodes) })
		close(host.release)
	})
}

func TestAllNodesRespectALongRetryAfterEvenIfOneRestarts(t *testing.T) { //nolint:paralleltest // depends on a one-second deadline
	if suite.Short() {
		t.Skip("needs an idle machine; run by make test-long")
	}
	throttleCluster(t, 30*time.Second, func(c *harness.Cluster, host *throttlingUpstream) {
		<-time.After(time.Second) // time allowed for notifying the other nodes
		close(host.release)
		<-time.After(5 * time.Second)
		c.Member("n3").Stop()
		c.Restart("n3") // the restarted node must learn of the backoff from the others
		c.WaitConverged()
	})
}

const throttledNodes = 5

// throttleCluster makes upstream reject one node with 429 and the given Retry-After, and checks
// that the cluster complies and that no request fails.
// whileThrottled runs after the 429 and must close host.release.
func throttleCluster(t *testing.T, retryAfter time.Duration, whileThrottled func(c *harness.Cluster, host *throttlingUpstream)) {
	t.Helper()
	const modules, rate, concurrency = 100, 20, 10
	host := &throttlingUpstream{Server: upstreamtest.NewUnstarted(t), retryAfter: retryAfter, reject: make(chan struct{}), release: make(chan struct{})}
	srv := httptest.NewServer(host)
	t.Cleanup(srv.Close)
	for i := range modules {
		host.Add(upstreamtest.Module{Path: fmt.Sprintf("example.com/m%d", i), Version: "v1.0.0"})
	}
	c := harness.NewCluster(t, "--upstream", srv.URL, "--host-rate", strconv.Itoa(rate), "--host-requests", strconv.Itoa(concurrency))
	for i := range throttledNodes {
		c.StartNode(harness.Spec{Name: fmt.Sprintf("n%d", i), Flags: []string{"--contact", fmt.Sprintf("n%d@example.com", i)}})
	}
	gateway := c.StartGateway(harness.Spec{Name: "g"})
	c.WaitConverged()

	var clients sync.WaitGroup
	for i := range modules {
		clients.Go(func() {
			url := fmt.Sprintf("%s/example.com/m%d/@v/v1.0.0.mod", gateway.URL(), i)
			if got, err := systest.Fetch(t, url); err != nil || got.Status != http.StatusOK {
				t.Errorf("%s: %v, status %d: %s", url, err, got.Status, got.Body)
			}
		})
	}
	systest.Eventually(t, "all upstream slots to be in use", func() bool {
		host.mu.Lock()
		defer host.mu.Unlock()
		return host.requests == concurrency
	})
	close(host.reject)
	// The other nodes cannot send new requests yet, because their blocked requests use up
	// --host-requests. These nodes must learn of the backoff before whileThrottled releases the
	// blocked requests.
	whileThrottled(c, host)
	clients.Wait()
	host.check(t, rate)
}

// check verifies that no request arrived during Retry-After, and that later requests did not exceed
// the given rate, in requests per second.
func (u *throttlingUpstream) check(t *testing.T, rate int) {
	t.Helper()
	arrivals := u.arrivalsSinceRejection()
	if u.rejections > 3 { // the node's two slots, and one request sent between their refusals
		t.Errorf("%d requests were rejected, want at most 3", u.rejections)
	}
	if len(arrivals) == 0 || arrivals[0] < u.retryAfter {
		t.Fatalf("Retry-After was %v, but the first requests arrived after %v", u.retryAfter, arrivals[:min(len(arrivals), 5)])
	}
	t.Logf("%d requests, the first %v after the 429, the last %v", len(arrivals), arrivals[0], arrivals[len(arrivals)-1])
	const slack = time.Second // a busy machine may delay requests, which then arrive in a burst
	for i, from := range arrivals {
		for j, to := range arrivals[i:] {
			// The margin of 10 allows for bursts: each node's rate limiter may have accumulated an
			// unused token.
			if n, limit := j+1, int(float64(rate)*(to-from+slack).Seconds())+10; n > limit {
				t.Fatalf("%d requests within %v, want at most %d", n, to-from, limit)
			}
		}
	}
}

// The requests pass through a gateway and up to two nodes, of which only the last waits for upstream.
func TestCommandsThatNeedOnlyStoredModulesDoNotWaitForAThrottledUpstream(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, upstreamtest.Module{Path: "example.com/org/tool", Version: "v1.0.0", Files: map[string]string{
		"go.mod": "module example.com/org/tool\n\ngo 1.21\n", "cmd/x/main.go": "package main\n\nfunc main() {}\n",
	}})
	c := harness.NewCluster(t, "--upstream", fake.URL, "--sumdb", "off")
	for i := range 3 {
		c.StartNode(harness.Spec{Name: fmt.Sprint("n", i)})
	}
	gateway := c.StartGateway(harness.Spec{Name: "g"})
	c.WaitConverged()
	newGo := func() *harness.Go {
		g := harness.NewGo(t, "GOPROXY="+gateway.URL(), "GOSUMDB=off")
		g.Write("go.mod", "module app\n")
		return g
	}
	newGo().Must("get", "example.com/org/tool@latest")

	const delay = 280 * time.Second
	fake.Fault("", upstreamtest.Fault{Status: http.StatusTooManyRequests, Header: http.Header{"Retry-After": {fmt.Sprint(delay.Seconds())}}})
	start := time.Now()
	newGo().Must("get", "example.com/org/tool/cmd/x@latest")
	newGo().Must("install", "-n", "example.com/org/tool/cmd/x@v1.0.0")
	if time.Since(start) >= delay {
		t.Error("the command waited for upstream")
	}
	systest.Eventually(t, "the log to name the host", func() bool { return strings.Contains(gateway.Log(), "throttled_by") })
}

func TestZipThatIsBeingSentWaitsForAThrottledChecksumLookup(t *testing.T) {
	t.Parallel()
	fake, started := upstreamtest.New(t, upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0", Pad: 1 << 20}), make(chan struct{})
	fake.Fault("/lookup/", upstreamtest.Fault{Block: started, Status: http.StatusTooManyRequests, Header: http.Header{"Retry-After": {"1"}}, Times: 2})
	p := harness.Serve(t, "--data-dir", t.TempDir(), "--upstream", fake.URL, "--sumdb", fake.SumdbKey())
	resp, err := p.Client().Get(p.URL() + "/example.com/m/@v/v1.0.0.zip")
	close(started)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if got, err := io.ReadAll(resp.Body); err != nil || !bytes.Equal(got, fake.Zip("example.com/m", "v1.0.0")) {
		t.Errorf("got %s, %d bytes and %v, want the whole zip", resp.Status, len(got), err)
	}
}
