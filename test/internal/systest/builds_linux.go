package systest

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/wan"
)

// One-way latencies in a [DistantRegions] cluster.
const (
	regionDelay   = 75 * time.Millisecond
	upstreamDelay = 5 * time.Millisecond
)

// DistantRegions is a cluster of three regions with a round-trip time of 150 ms between them. Each has
// two nodes and a gateway. All use one upstream, with a checksum database, at a fourth site.
type DistantRegions struct {
	*Regions

	upstream *wan.Site
}

// StartDistantRegions starts a [DistantRegions] cluster. program is the path of the ringmod binary;
// if it is empty, the binary is built from this source tree.
func StartDistantRegions(t *testing.T, program string) *DistantRegions {
	t.Helper()
	const regions = 3
	network, fake := wan.New(t, regions+1, wan.Path{Delay: regionDelay}, 1), upstreamtest.NewUnstarted(t)
	w := &DistantRegions{Regions: &Regions{WAN: network, Fake: fake}, upstream: network.Sites[regions]}
	w.SetBoth(w.Sites, w.Sites[regions:], wan.Path{Delay: upstreamDelay})
	w.Cluster = harness.NewCluster(t, "--upstream", ServeAt(t, w.upstream, fake), "--sumdb", fake.SumdbKey())
	for i := range regions {
		w.startRegion(i, harness.Spec{Program: program})
	}
	w.Cluster.WaitConverged()
	return w
}

// BlockUpstream cuts a region's route to upstream, even for established connections. The returned
// function restores the route, and fails the test if the cut dropped no packets.
func (w *DistantRegions) BlockUpstream(t *testing.T, region int, cut wan.Cut) (restore func()) {
	t.Helper()
	site := w.Sites[region]
	lost := w.Stats(site, w.upstream).Lost
	w.Set(site, w.upstream, wan.Path{Cut: cut})
	return func() {
		w.Set(site, w.upstream, wan.Path{Delay: upstreamDelay})
		if w.Stats(site, w.upstream).Lost == lost {
			t.Errorf("%s sent nothing to upstream while it was blocked", RegionName(region))
		}
	}
}

// Builds runs "go get" continuously in every region. Each run resolves, downloads and verifies
// three new modules, one of which is also requested by the other regions. A failed run fails the
// test.
type Builds struct {
	builders []*builder
	stopping atomic.Bool
	running  sync.WaitGroup
}

type builder struct {
	started, finished atomic.Int64

	mu      sync.Mutex // held while "go get" runs
	gateway *harness.Process
}

// StartBuilds starts running "go get" in every region (see [Builds]). The caller must defer
// [Builds.Stop].
func (w *DistantRegions) StartBuilds(t *testing.T) *Builds {
	t.Helper()
	b := &Builds{}
	var added sync.Map
	// add adds a module to the upstream unless it is already there, and returns a "go get" argument
	// for a package in it.
	add := func(path string) string {
		once, _ := added.LoadOrStore(path, sync.OnceFunc(func() {
			w.Fake.Add(upstreamtest.Module{Path: path, Version: "v1.0.0", Pad: 100 << 10, Files: map[string]string{"pkg/pkg.go": "package pkg\n"}})
		}))
		once.(func())()
		return path + "/pkg@latest"
	}
	for i, gateway := range w.Gateways {
		r, g := &builder{gateway: gateway}, NewGo(t, w.Fake, "off", "NO_PROXY="+w.Sites[i].IP().String())
		b.builders = append(b.builders, r)
		b.running.Go(func() {
			for n := 0; !b.stopping.Load(); n++ {
				own := fmt.Sprintf("example.com/%s-%d", RegionName(i), n)
				if err := r.get(w.Sites[i], *g, add(own+"a"), add(own+"b"), add(fmt.Sprint("example.com/all-", n))); err != nil {
					t.Errorf("%s in %s: %v", time.Now().Format("15:04:05.000"), RegionName(i), err)
					return
				}
			}
		})
	}
	return b
}

// get runs "go get" with the given arguments in a new main module.
func (b *builder) get(site *wan.Site, g harness.Go, queries ...string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.started.Add(1)
	defer b.finished.Add(1)
	if err := os.WriteFile(filepath.Join(g.Dir, "go.mod"), []byte("module example.com/work\n\ngo 1.24\n"), 0o600); err != nil {
		return err
	}
	g.Env = append(g.Env, "GOPROXY="+b.gateway.URL())
	return site.Do(func() error {
		if out, err := g.Run(append([]string{"get"}, queries...)...); err != nil {
			return fmt.Errorf("go get: %w\n%s", err, out)
		}
		return nil
	})
}

// More waits until every region has started and finished n more runs of "go get". If the test has
// failed by then, More calls t.FailNow.
func (b *Builds) More(t *testing.T, n int64) {
	t.Helper()
	var want []int64
	for _, r := range b.builders {
		want = append(want, r.started.Load()+n)
	}
	for i, r := range b.builders {
		EventuallyWithin(t, 3*time.Minute, "builds in "+RegionName(i), func() bool { return t.Failed() || r.finished.Load() >= want[i] })
	}
	if t.Failed() {
		t.FailNow()
	}
}

// Use switches a region's builds to another gateway. When it returns, no "go get" is using the
// previous gateway.
func (b *Builds) Use(region int, gateway *harness.Process) {
	r := b.builders[region]
	r.mu.Lock()
	defer r.mu.Unlock()
	r.gateway = gateway
}

// Stop waits for the "go get" commands in progress and starts no more.
func (b *Builds) Stop() {
	b.stopping.Store(true)
	b.running.Wait()
}
