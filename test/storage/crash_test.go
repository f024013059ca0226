package storage

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// The process is killed at random moments during fills. After each kill, an offline process reads
// all objects.
func TestObjectsAreCompleteOrAbsentAfterAKill(t *testing.T) { //nolint:paralleltest // its load would disturb the timing of other tests
	rounds, seed := 300, uint64(time.Now().UnixNano())
	if suite.Short() {
		rounds, seed = 8, 1
	}
	var modules []upstreamtest.Module
	for i := range 12 {
		modules = append(modules, upstreamtest.Module{
			Path: fmt.Sprintf("example.com/m%d", i), Version: "v1.0.0", Pad: int64(i) * 150_000,
		})
	}
	fake := upstreamtest.New(t, modules...)
	want := map[string][32]byte{}
	for _, m := range modules {
		base := m.Path + "/@v/" + m.Version
		want[base+".info"] = sha256.Sum256(fake.Info(m.Path, m.Version))
		want[base+".mod"] = sha256.Sum256(fake.Mod(m.Path, m.Version))
		want[base+".zip"] = sha256.Sum256(fake.Zip(m.Path, m.Version))
	}
	t.Logf("seed %d, %d rounds", seed, rounds)
	random := rand.New(rand.NewPCG(seed, 0))
	dir := t.TempDir()
	whole, absent := 0, 0
	for round := range rounds {
		if round%20 == 0 { // start over with an empty disk, so that there is something to fill
			dir = t.TempDir()
		}
		p := harness.Serve(t, "--data-dir", dir, "--upstream", fake.URL, "--sumdb", "off", "--log-level", "error")
		killWhileReading(t, p, want, random.IntN(len(want)), time.Duration(random.IntN(5000))*time.Microsecond)
		w, a := readOffline(t, dir, want)
		whole, absent = whole+w, absent+a
		if random.IntN(2) == 0 { // delete some objects, so that later rounds fill them again
			removeSome(t, dir, want, random)
		}
	}
	t.Logf("after %d kills: %d objects read whole, %d absent", rounds, whole, absent)
	if whole == 0 || absent == 0 {
		t.Error("the kills did not interrupt the fills, so the test is ineffective")
	}
}

// killWhileReading requests all objects concurrently. Once the given number of responses have
// arrived, it sleeps for the given delay and then kills p.
func killWhileReading(t *testing.T, p *harness.Process, want map[string][32]byte, responses int, delay time.Duration) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var readers sync.WaitGroup
	done := make(chan struct{}, len(want))
	for name := range want {
		readers.Go(func() {
			if got, err := systest.Digest(ctx, p.URL()+"/"+name); err == nil && got != want[name] {
				t.Errorf("%s: a client got wrong bytes", name)
			}
			done <- struct{}{}
		})
	}
	for range responses {
		<-done
	}
	<-time.After(delay)
	p.Kill()
	cancel()
	readers.Wait()
}

// readOffline starts an offline process on dir, and counts the objects that it serves correctly and
// those that it lacks. Any other result fails the test.
func readOffline(t *testing.T, dir string, want map[string][32]byte) (whole, absent int) {
	t.Helper()
	p := harness.Serve(t, "--data-dir", dir, "--offline", "--sumdb", "off", "--log-level", "error")
	defer p.Kill()
	for name, sum := range want {
		got, err := systest.Digest(t.Context(), p.URL()+"/"+name)
		switch {
		case errors.Is(err, systest.ErrNotFound):
			absent++
		case err != nil:
			t.Errorf("%s after a kill: %v", name, err)
		case got != sum:
			t.Errorf("%s after a kill: wrong bytes were served", name)
		default:
			whole++
		}
	}
	return whole, absent
}

func removeSome(t *testing.T, dir string, want map[string][32]byte, random *rand.Rand) {
	t.Helper()
	for name := range want {
		if random.IntN(2) == 0 {
			if err := os.Remove(filepath.Join(dir, "objects", filepath.FromSlash(name))); err != nil && !os.IsNotExist(err) {
				t.Fatal(err)
			}
		}
	}
}
