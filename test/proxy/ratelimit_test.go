package proxy

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/node/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// throttlingUpstream blocks all requests until it rejects one of them with 429 and Retry-After. It
// serves later requests normally, and records when each request arrives.
type throttlingUpstream struct {
	*upstreamtest.Server

	retryAfter time.Duration
	reject     chan struct{} // close to reject one blocked request
	release    chan struct{} // close to serve the other blocked requests

	mu         sync.Mutex
	requests   int
	rejectedAt time.Time // when the 429 was sent
	arrivals   []time.Time
}

func (u *throttlingUpstream) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	u.mu.Lock()
	rejected := !u.rejectedAt.IsZero()
	u.requests++
	u.arrivals = append(u.arrivals, time.Now())
	u.mu.Unlock()
	if rejected {
		u.Server.ServeHTTP(w, r)
		return
	}
	<-u.reject
	u.mu.Lock()
	first := u.rejectedAt.IsZero()
	if first {
		u.rejectedAt = time.Now()
	}
	u.mu.Unlock()
	if first {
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

// Five nodes have 100 modules to fetch when upstream rejects one request with 429. Requests in
// progress complete, but no node may send a new one until Retry-After has passed. The cluster must
// then stay within --host-rate.
func TestClusterRespectsRetryAfterAndTheHostRateLimit(t *testing.T) {
	t.Parallel()
	// Retry-After is short enough that clients wait instead of receiving 503.
	throttleCluster(t, 4*time.Second, func(c *harness.Cluster, host *throttlingUpstream) {
		systest.Eventually(t, "the other nodes to back off", func() bool { return host.backoffSpread(c, throttledNodes) })
		close(host.release)
	})
}

func TestAllNodesRespectALongRetryAfterEvenIfOneRestarts(t *testing.T) { //nolint:paralleltest // depends on a one-second deadline
	if testing.Short() {
		t.Skip("needs an idle machine; run by make test-long")
	}
	refused := throttleCluster(t, 30*time.Second, func(c *harness.Cluster, host *throttlingUpstream) {
		<-time.After(time.Second) // time allowed for notifying the other nodes
		close(host.release)
		<-time.After(5 * time.Second)
		c.Member("n3").Stop()
		c.Restart("n3") // the restarted node must learn of the backoff from the others
		c.WaitConverged()
	})
	if refused == 0 {
		t.Error("no client received a 503")
	}
}

const throttledNodes = 5

// throttleCluster makes upstream reject one request with 429 and the given Retry-After, and checks
// that the cluster complies. It returns the number of 503 responses that clients received.
// whileThrottled runs after the 429 and must close host.release.
func throttleCluster(t *testing.T, retryAfter time.Duration, whileThrottled func(c *harness.Cluster, host *throttlingUpstream)) int {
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
		c.StartNode(harness.Spec{Name: fmt.Sprintf("n%d", i)})
	}
	gateway := c.StartGateway(harness.Spec{Name: "g"})
	c.WaitConverged()

	var clients sync.WaitGroup
	refusals := make(chan systest.Response, 10*modules)
	for i := range modules {
		clients.Go(func() {
			url := fmt.Sprintf("%s/example.com/m%d/@v/v1.0.0.mod", gateway.URL(), i)
			for {
				got, err := systest.Fetch(t, url)
				if err != nil || got.Status == http.StatusOK {
					if err != nil {
						t.Errorf("%s: %v", url, err)
					}
					return
				}
				refusals <- got
				seconds, err := strconv.Atoi(got.Header.Get("Retry-After"))
				if got.Status != http.StatusServiceUnavailable || err != nil || seconds > int(retryAfter.Seconds()) {
					t.Errorf("%s: %d with Retry-After %q: %s", url, got.Status, got.Header.Get("Retry-After"), got.Body)
					return
				}
				<-time.After(time.Duration(seconds) * time.Second)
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
	close(refusals)

	host.check(t, rate)
	name := strings.TrimPrefix(srv.URL, "http://")
	n := 0
	for got := range refusals {
		if n++; !strings.Contains(got.Body, name+" is overloaded; try again in "+got.Header.Get("Retry-After")+" s") {
			t.Errorf("a client received %q with Retry-After %q", got.Body, got.Header.Get("Retry-After"))
		}
	}
	t.Logf("%d responses were 503", n)
	return n
}

// check verifies that no request arrived during Retry-After, and that later requests did not exceed
// the given rate, in requests per second.
func (u *throttlingUpstream) check(t *testing.T, rate int) {
	t.Helper()
	arrivals := u.arrivalsSinceRejection()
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
