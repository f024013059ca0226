// Package smoke tests the main paths with real processes and the real go command. It is part of make test,
// so its tests must be fast and need neither root nor any program besides Go and git.
package smoke

import (
	"path/filepath"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

func TestMain(m *testing.M) { systest.SmokeMain(m) }

// download runs go mod download with an empty module cache. The go command verifies each module
// against the checksum database.
func download(t *testing.T, fake *upstreamtest.Server, proxy *harness.Process, modules []upstreamtest.Module) {
	t.Helper()
	args := []string{"mod", "download"}
	for _, m := range modules {
		args = append(args, m.Path+"@"+m.Version)
	}
	g := systest.NewGo(t, fake, proxy.URL())
	g.Must(args...)
	if zips, err := filepath.Glob(filepath.Join(g.ModCache, "cache/download/example.com/*/@v/*.zip")); err != nil || len(zips) != len(modules) {
		t.Errorf("the module cache has %q, %v; want %d zips", zips, err, len(modules))
	}
}

func TestServeKeepsModulesAcrossARestartWithoutUpstream(t *testing.T) {
	t.Parallel()
	fake, dir := upstreamtest.New(t), t.TempDir()
	modules := systest.AddModules(t, fake, "m", 3, 100<<10)
	p := systest.ServeVerifying(t, fake, dir)
	download(t, fake, p, modules)
	for name := range systest.ObjectsOf(fake, modules) {
		if got := fake.Count("/" + name); got != 1 {
			t.Errorf("upstream received %d requests for %s, want 1", got, name)
		}
	}
	for _, name := range []string{"anti-entropy", "eviction", "purges"} {
		systest.Eventually(t, "a success of the task "+name, func() bool {
			return p.Metric(`ringmod_task_last_success_timestamp_seconds{task="`+name+`"}`) > 0
		})
	}
	p.Stop()

	fake.Fault("", upstreamtest.Fault{Drop: true})
	download(t, fake, systest.ServeVerifying(t, fake, dir), modules)
}

func TestClusterServesModulesAfterTheirOwnerIsKilled(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	c, gateways := systest.StartCluster(t, fake, 3, 2, "--sumdb", fake.SumdbKey())
	modules := systest.AddModules(t, fake, "m", 6, 100<<10)
	objects := systest.ObjectsOf(fake, modules)
	download(t, fake, gateways[0], modules)
	systest.WaitForCopies(t, c, objects)
	systest.WantFetchedOnce(t, c, fake, objects)

	// The second gateway has nothing in memory, and upstream no longer has the files, so they must come from replicas.
	fake.Fault("/@v/", upstreamtest.Fault{Drop: true})
	c.Member(c.Ranks("default", modules[0].Path+"/@v/v1.0.0.zip")[0]).Kill()
	download(t, fake, gateways[1], modules)
}
