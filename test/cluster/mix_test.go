package cluster

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// largeZipSize exceeds the socket buffers and flow control windows between a node and a client, so
// that a slow client keeps the node's stream open.
const largeZipSize = 48 << 20

// requestMix is a light load of hits, lists and misses for tests that last about a minute.
type requestMix struct {
	t      *testing.T
	fake   *upstreamtest.Server
	hits   systest.Objects
	large  systest.Objects
	misses atomic.Int64
}

func newRequestMix(t *testing.T, c *harness.Cluster, fake *upstreamtest.Server) *requestMix {
	t.Helper()
	fake.Fault("/miss", upstreamtest.Fault{DelayHeader: 500 * time.Millisecond}) // keeps calls in flight at all times
	return &requestMix{
		t: t, fake: fake,
		hits:  systest.Place(t, c, fake, systest.AddModules(t, fake, "hit", 6, 300<<10)),
		large: systest.Place(t, c, fake, systest.AddModules(t, fake, "large", 1, largeZipSize)),
	}
}

// miss publishes a module, and returns its list or its file with the given extension.
func (m *requestMix) miss(ext string) (name string, want [32]byte) {
	mod := upstreamtest.Module{Path: fmt.Sprint("example.com/miss", m.misses.Add(1)), Version: "v1.0.0"}
	m.fake.Add(mod)
	if ext == "list" {
		return mod.Path + "/@v/list", sha256.Sum256(m.fake.List(mod.Path))
	}
	name = mod.Path + "/@v/v1.0.0" + ext
	return name, sha256.Sum256(harness.Files(m.fake, mod)[name])
}

func (m *requestMix) start(gateways ...*harness.Process) *systest.Load {
	m.t.Helper()
	hit := m.hits.Any()
	load := systest.StartLoad(m.t, 4, func(random *rand.Rand) (string, [32]byte) {
		if random.IntN(2) == 0 {
			return m.miss(systest.Pick(random, []string{"list", ".mod", ".zip"}))
		}
		time.Sleep(50 * time.Millisecond)
		return hit(random)
	}, gateways...)
	m.t.Cleanup(func() { // a client must not publish after the test has ended
		load.Stopping.Store(true)
		load.Clients.Wait()
	})
	return load
}

// startSlowDownload adds a download to the load that lasts until the load finishes. The gateway must
// have no spool.
func (m *requestMix) startSlowDownload(load *systest.Load, gateway *harness.Process) {
	const name = "example.com/large0/@v/v1.0.0.zip"
	load.Clients.Go(func() {
		start := time.Now()
		load.Record(name, start, downloadSlowly(gateway, name, m.large[name], &load.Stopping))
	})
}

func downloadSlowly(gateway *harness.Process, name string, want [32]byte, hurry *atomic.Bool) error {
	resp, err := gateway.Client().Get(gateway.URL() + "/" + name)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	hash := sha256.New()
	for err == nil {
		if _, err = io.CopyN(hash, resp.Body, 32<<10); !hurry.Load() {
			time.Sleep(100 * time.Millisecond)
		}
	}
	if !errors.Is(err, io.EOF) {
		return err
	}
	if [32]byte(hash.Sum(nil)) != want {
		return fmt.Errorf("%s: wrong bytes", resp.Status)
	}
	return nil
}
