package systest

import (
	"crypto/sha256"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/poll"
)

// MaxFailures is the maximum number of failed or unexpected requests that a test error lists.
const MaxFailures = 10

// Objects maps each target to the SHA-256 hash of its content.
type Objects map[string][32]byte

// AddModules adds n modules to upstream, with zips of about size bytes.
func AddModules(t *testing.T, fake *upstreamtest.Server, name string, n int, size int64) []upstreamtest.Module {
	t.Helper()
	var all []upstreamtest.Module
	for i := range n {
		all = append(all, upstreamtest.Module{Path: fmt.Sprintf("example.com/%s%d", name, i), Version: "v1.0.0", Pad: size})
	}
	fake.Add(all...)
	return all
}

// Place writes each file of the modules directly to the disks of that file's replicas, and returns
// the files' hashes.
func Place(t *testing.T, c *harness.Cluster, fake *upstreamtest.Server, all []upstreamtest.Module) Objects {
	t.Helper()
	for _, m := range all {
		c.Place(fake, m)
	}
	return ObjectsOf(fake, all)
}

// ObjectsOf returns the hashes of the modules' .info, .mod and .zip files.
func ObjectsOf(fake *upstreamtest.Server, all []upstreamtest.Module) Objects {
	objects := Objects{}
	for _, m := range all {
		for name, data := range harness.Files(fake, m) {
			objects[name] = sha256.Sum256(data)
		}
	}
	return objects
}

// Load is a set of clients that request objects from gateways. Like the go command, they never retry.
type Load struct {
	Stopping atomic.Bool
	Clients  sync.WaitGroup

	testEnded func() error // not nil once cleanup functions may have killed the servers

	mu       sync.Mutex
	Requests []Request
	failures []string
	failed   int
}

// Request records one request of a [Load].
type Request struct {
	Name  string
	Start time.Time
	Took  time.Duration
}

// Chooser selects a client's next target and its expected hash.
type Chooser func(*rand.Rand) (name string, want [32]byte)

// Any returns a [Chooser] that selects one of the objects at random.
func (o Objects) Any() Chooser {
	names := slices.Sorted(maps.Keys(o))
	return func(random *rand.Rand) (string, [32]byte) {
		name := Pick(random, names)
		return name, o[name]
	}
}

// Pick returns a random element.
func Pick[T any](random *rand.Rand, from []T) T { return from[random.IntN(len(from))] }

// NewLoad returns a Load without clients. Its failed requests fail the test even if [Load.Finish] is not
// reached, so that a timeout cannot hide them.
func NewLoad(t *testing.T) *Load {
	t.Helper()
	l := &Load{testEnded: t.Context().Err}
	t.Cleanup(func() {
		l.Stopping.Store(true)
		l.reportFailures(t)
	})
	return l
}

// StartLoad starts clients that send requests to random gateways until [Load.Finish].
// Outside the long suite they pause between requests, because several tests share the machine.
func StartLoad(t *testing.T, clients int, next Chooser, gateways ...*harness.Process) *Load {
	t.Helper()
	l, pause := NewLoad(t), time.Duration(0)
	if suite.Short() {
		pause = 10 * time.Millisecond
	}
	for i := range clients {
		random := rand.New(rand.NewPCG(uint64(i), 0))
		l.Clients.Go(func() {
			for !l.Stopping.Load() {
				name, want := next(random)
				l.request(Pick(random, gateways), name, want)
				time.Sleep(pause)
			}
		})
	}
	return l
}

func (l *Load) request(gateway *harness.Process, name string, want [32]byte) {
	start := time.Now()
	l.Record(name, start, FetchAndVerify(gateway, name, want))
}

// Record records a completed request.
func (l *Load) Record(name string, start time.Time, err error) {
	took := time.Since(start)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.Requests = append(l.Requests, Request{name, start, took})
	if err == nil || l.testEnded() != nil {
		return
	}
	l.failed++
	if len(l.failures) < MaxFailures {
		l.failures = append(l.failures, fmt.Sprintf("%s %s after %v: %v", start.Format("15:04:05.000"), name, took.Round(time.Millisecond), err))
	}
}

// FetchAndVerify downloads an object and checks its hash.
func FetchAndVerify(gateway *harness.Process, name string, want [32]byte) error {
	resp, err := gateway.Client().Get(gateway.URL() + "/" + name)
	if err != nil {
		return fmt.Errorf("%s: %w", gateway.Name, err)
	}
	defer resp.Body.Close()
	hash := sha256.New()
	var text strings.Builder
	to := io.Writer(hash)
	if resp.StatusCode != http.StatusOK {
		to = &text
	}
	n, err := io.Copy(to, resp.Body)
	switch {
	case err != nil:
		return fmt.Errorf("%s: %s, then after %d bytes: %w", gateway.Name, resp.Status, n, err)
	case resp.StatusCode != http.StatusOK:
		return fmt.Errorf("%s: %s: %s", gateway.Name, resp.Status, strings.TrimSpace(text.String()))
	case [32]byte(hash.Sum(nil)) != want:
		return poll.Permanent(fmt.Errorf("%s: wrong bytes", gateway.Name))
	}
	return nil
}

// ReadAll downloads all objects sequentially and returns the latencies in ascending order.
func ReadAll(t *testing.T, gateway *harness.Process, objects Objects) []time.Duration {
	t.Helper()
	var took []time.Duration
	for _, name := range slices.Sorted(maps.Keys(objects)) {
		start := time.Now()
		if err := FetchAndVerify(gateway, name, objects[name]); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		took = append(took, time.Since(start))
	}
	slices.Sort(took)
	return took
}

// ReadConcurrently downloads all objects, 16 at a time.
func ReadConcurrently(t *testing.T, gateway *harness.Process, objects Objects) {
	t.Helper()
	names := make(chan string)
	var readers sync.WaitGroup
	for range 16 {
		readers.Go(func() {
			for name := range names {
				if err := FetchAndVerify(gateway, name, objects[name]); err != nil {
					t.Errorf("%s: %v", name, err)
				}
			}
		})
	}
	for name := range objects {
		names <- name
	}
	close(names)
	readers.Wait()
}

// WantFetchedOnce checks that upstream received one request for each object. Each failover that
// [Stalls] counts permits one extra request, for any one of the objects.
func WantFetchedOnce(t *testing.T, c *harness.Cluster, fake *upstreamtest.Server, objects Objects) {
	t.Helper()
	WantFetchedOncePerRegion(t, c, fake, objects, 1)
}

// WantFetchedOncePerRegion is [WantFetchedOnce] for objects that several regions have each fetched for
// themselves. There, a failover may also save a request, because the other region has a copy.
func WantFetchedOncePerRegion(t *testing.T, c *harness.Cluster, fake *upstreamtest.Server, objects Objects, regions int) {
	t.Helper()
	allowance := Stalls(c)
	for name := range objects {
		got := fake.Count("/" + name)
		difference := max(0, got-regions, FewestFetches(name, regions)-got)
		if got < 1 || difference > allowance {
			t.Errorf("upstream received %d requests for %s, want %d, and stalls explain a difference of at most %d", got, name, regions, allowance)
			continue
		}
		allowance -= difference
	}
}

// FewestFetches returns the fewest upstream requests for a file that several regions fetch for themselves, without a
// checksum database. A region copies a .mod file if it has received the hash of the zip but not yet that of the
// .mod file, because the version may have been imported.
func FewestFetches(name string, regions int) int {
	if strings.HasSuffix(name, ".mod") {
		return min(1, regions)
	}
	return regions
}

// More waits for n more requests to complete.
func (l *Load) More(t *testing.T, n int) {
	t.Helper()
	want := l.Count() + n
	Eventually(t, fmt.Sprintf("%d requests more", n), func() bool { return l.Count() >= want })
}

// Count returns the number of completed requests.
func (l *Load) Count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.Requests)
}

// CountBetween returns the number of requests that began and ended between from and to.
func (l *Load) CountBetween(from, to time.Time) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := 0
	for _, r := range l.Requests {
		if !r.Start.Before(from) && r.Start.Add(r.Took).Before(to) {
			n++
		}
	}
	return n
}

// Finish stops the clients and fails the test if any request failed.
func (l *Load) Finish(t *testing.T) {
	t.Helper()
	l.Stopping.Store(true)
	l.Clients.Wait()
	l.reportFailures(t)
}

// reportFailures fails the test for the failed requests that it has not reported yet.
func (l *Load) reportFailures(t *testing.T) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.failed > 0 {
		t.Errorf("%d of %d requests failed:\n%s", l.failed, len(l.Requests), strings.Join(l.failures, "\n"))
	}
	l.failed, l.failures = 0, nil
}

// Report logs the latency of requests that started between from and to. If include is not nil, it
// selects the targets to report.
func (l *Load) Report(t *testing.T, what string, from, to time.Time, include func(name string) bool) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	var took []time.Duration
	var longest Request
	for _, r := range l.Requests {
		if !r.Start.Before(from) && r.Start.Before(to) && (include == nil || include(r.Name)) {
			took = append(took, r.Took)
			if r.Took > longest.Took {
				longest = r
			}
		}
	}
	if len(took) == 0 {
		t.Logf("%s: no requests", what)
		return
	}
	slices.Sort(took)
	t.Logf("%s: %d requests, median %v, p99 %v, longest %v (%s)", what, len(took), took[len(took)/2], took[len(took)*99/100], took[len(took)-1], longest.Name)
}
