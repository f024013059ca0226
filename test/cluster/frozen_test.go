package cluster

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync/atomic"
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

// The test freezes nodes in turn with SIGSTOP while 32 clients read cached and uncached files. It
// logs the clients' latencies and the additional traffic between members. See checkUpstream for the
// permitted upstream requests.
func TestFrozenNodesCauseNoFailedRequests(t *testing.T) { //nolint:paralleltest // under other tests' load, healthy nodes would look frozen too
	systest.Alone(t)
	systest.UseRealFailureDetector(t)
	sizes, freezes, duration := []int{3, 6}, 10, 4*time.Second
	if suite.Short() {
		sizes, freezes, duration = []int{3}, 2, time.Second
	}
	for _, nodes := range sizes {
		t.Run(fmt.Sprintf("%d nodes", nodes), func(t *testing.T) {
			f := startFreezeTest(t, nodes, 900*freezes)
			initial := f.counts()
			f.runPhase("no freeze", duration, func() {})
			beforeFreezes := f.counts()
			for i := range freezes {
				node := f.cluster.Member(fmt.Sprintf("n%d", 1+i%nodes))
				f.runPhase("frozen", duration, node.Freeze)
				f.runPhase("thawed", 1500*time.Millisecond, node.Thaw)
			}
			f.load.Finish(t)
			f.report(t)
			all, without := f.counts().ratioSince(beforeFreezes), beforeFreezes.ratioSince(initial)
			t.Logf("%.3f peer requests per client request, %.3f without freezes: %+.1f %%",
				all, without, 100*(all/without-1))
		})
	}
}

// freezeTest is a cluster under load whose nodes the test freezes.
type freezeTest struct {
	cluster *harness.Cluster
	front   *cluster.Cluster // a gateway's cluster client; it has no cache, so every request reaches a node
	fake    *upstreamtest.Server
	load    *systest.Load
	phases  []phase
	fresh   systest.Objects // the uncached files that clients request
}

// phase is a named period of the test.
type phase struct {
	name     string
	from, to time.Time
}

// startFreezeTest starts a cluster and its clients. versions is the number of uncached versions
// that the clients can request.
func startFreezeTest(t *testing.T, nodes, versions int) *freezeTest {
	t.Helper()
	f := &freezeTest{fake: upstreamtest.New(t)}
	f.cluster, _ = systest.StartCluster(t, f.fake, nodes, 0, "--sumdb", f.fake.SumdbKey())
	f.front = f.cluster.Fronts(1)[0]
	cached := systest.Place(t, f.cluster, f.fake, systest.AddModules(t, f.fake, "held", 200, 20<<10))
	large := onlyZips(systest.Place(t, f.cluster, f.fake, systest.AddModules(t, f.fake, "stream", 20, 2<<20)))
	for _, objects := range []systest.Objects{cached, large} { // read everything once before measuring: the files were written straight to the data directories, and a node inspects such a file on its first read
		for name, want := range objects {
			if _, err := f.read(t.Context(), name, want, 0); err != nil {
				t.Fatal(err)
			}
		}
	}
	f.fake.Fault("/new", upstreamtest.Fault{DelayHeader: 50 * time.Millisecond})
	f.load = systest.NewLoad(t)
	t.Cleanup(func() { f.load.Stopping.Store(true) })
	f.startClients(t, 20, roundRobin(cached, 1), 0)
	f.fresh = oneFileOfEach(f.fake, systest.AddModules(t, f.fake, "new", versions, 20<<10))
	f.startClients(t, 8, roundRobin(f.fresh, 2), 0)
	f.startClients(t, 4, roundRobin(large, 1), 50*time.Millisecond)
	f.load.More(t, 100)
	return f
}

// oneFileOfEach returns .info, .mod and .zip files of different versions, so that completing a zip fetches none of them.
func oneFileOfEach(fake *upstreamtest.Server, all []upstreamtest.Module) systest.Objects {
	objects := systest.Objects{}
	for i := range all {
		files := systest.ObjectsOf(fake, all[i:i+1])
		name := slices.Sorted(maps.Keys(files))[i%len(files)]
		objects[name] = files[name]
	}
	return objects
}

// isCompletion reports whether name is the .info or .mod file of an uncached zip that clients request.
func (f *freezeTest) isCompletion(name string) bool {
	zip := strings.TrimSuffix(name, path.Ext(name)) + ".zip"
	_, requested := f.fresh[zip]
	return requested && name != zip
}

func onlyZips(objects systest.Objects) systest.Objects {
	for name := range objects {
		if !strings.HasSuffix(name, ".zip") {
			delete(objects, name)
		}
	}
	return objects
}

// roundRobin returns a Chooser that cycles through the objects in shuffled order. The repeat
// argument is how many times in a row each is selected.
func roundRobin(o systest.Objects, repeat int64) systest.Chooser {
	names := slices.Sorted(maps.Keys(o))
	rand.New(rand.NewPCG(1, 0)).Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	var drawn atomic.Int64
	return func(*rand.Rand) (string, [32]byte) {
		name := names[(drawn.Add(1)-1)/repeat%int64(len(names))]
		return name, o[name]
	}
}

// startClients starts n clients that each wait up to 400 ms between requests. The pause argument is
// how long they sleep between the chunks of a response.
func (f *freezeTest) startClients(t *testing.T, n int, next systest.Chooser, pause time.Duration) {
	t.Helper()
	for i := range n {
		random := rand.New(rand.NewPCG(uint64(i), uint64(n)))
		f.load.Clients.Go(func() {
			for !f.load.Stopping.Load() {
				<-time.After(time.Duration(random.Int64N(int64(400 * time.Millisecond))))
				name, want := next(random)
				took, err := f.read(t.Context(), name, want, pause)
				f.load.Record(name, time.Now().Add(-took), err)
			}
		})
	}
}

// read reads and verifies an object, sleeping for the given pause after each 128 KiB. It returns
// the time spent waiting for data.
func (f *freezeTest) read(ctx context.Context, name string, want [32]byte, pause time.Duration) (took time.Duration, err error) {
	start := time.Now()
	parsed, err := target.Parse(name)
	if err != nil {
		return 0, err
	}
	obj, err := f.front.Get(ctx, cacheapi.Request{Target: parsed})
	took = time.Since(start)
	if err != nil {
		return took, err
	}
	defer obj.Body.Close()
	hash := sha256.New()
	for err == nil {
		start := time.Now()
		_, err = io.CopyN(hash, obj.Body, 128<<10)
		took += time.Since(start)
		<-time.After(pause)
	}
	if errors.Is(err, io.EOF) && [32]byte(hash.Sum(nil)) == want {
		return took, nil
	}
	return took, fmt.Errorf("incorrect or incomplete content: %w", err)
}

// runPhase performs the given action, lets the load run for the given duration, and records the
// period in f.phases.
func (f *freezeTest) runPhase(name string, duration time.Duration, do func()) {
	from := time.Now()
	do()
	<-time.After(duration)
	f.phases = append(f.phases, phase{name, from, time.Now()})
}

// requestCounts counts the requests between members, including probes, and the requests from
// clients.
type requestCounts struct{ members, clients float64 }

func (f *freezeTest) counts() requestCounts {
	c := requestCounts{clients: float64(f.load.Count())}
	for _, metric := range []string{"ringmod_peer_requests_total", "ringmod_peer_probes_total"} {
		c.members += f.cluster.FrontMetric(metric)
		for _, p := range f.cluster.Running() {
			c.members += p.Metric(metric)
		}
	}
	return c
}

// ratioSince returns the number of requests between members per client request, counting from the
// earlier snapshot.
func (c requestCounts) ratioSince(before requestCounts) float64 {
	return (c.members - before.members) / (c.clients - before.clients)
}

// report logs the latencies of each phase and checks the upstream requests.
func (f *freezeTest) report(t *testing.T) {
	t.Helper()
	for _, p := range f.phases {
		for _, kind := range []string{"held", "stream", "new"} {
			f.load.Report(t, p.name+", "+kind, p.from, p.to, func(name string) bool { return strings.Contains(name, "/"+kind) })
		}
	}
	f.checkUpstream(t)
}

// checkUpstream checks that upstream received no request for a cached file, and at most one for a
// new file. It allows a second one if the file was in flight at a freeze or a thaw: the frozen node
// may already have requested it, and after a thaw members can briefly disagree on the coordinator.
func (f *freezeTest) checkUpstream(t *testing.T) {
	t.Helper()
	requests, repeated := map[string]int{}, 0
	for _, request := range systest.WithoutLists(f.fake.Requests()) {
		if name := strings.TrimPrefix(request, "GET /"); strings.Contains(name, "/@v/") && !f.isCompletion(name) {
			requests[name]++
		}
	}
	for name, n := range requests {
		switch {
		case n == 2 && f.interrupted(name):
			repeated++
		case n > 1 || !strings.Contains(name, "/new"):
			t.Errorf("upstream received %d requests for %s", n, name)
		}
	}
	t.Logf("upstream served %d files, %d of them twice because they were in flight at a freeze or thaw", len(requests), repeated)
}

// interrupted reports whether a request for name was in flight at the start of a phase, such as a
// freeze or thaw, or began shortly after.
func (f *freezeTest) interrupted(name string) bool {
	const settling = 100 * time.Millisecond
	return slices.ContainsFunc(f.load.Requests, func(r systest.Request) bool {
		return r.Name == name && slices.ContainsFunc(f.phases, func(p phase) bool {
			return r.Start.Before(p.from.Add(settling)) && r.Start.Add(r.Took).After(p.from)
		})
	})
}
