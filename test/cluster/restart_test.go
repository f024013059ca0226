package cluster

import (
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// restartableGateway returns a function that starts a gateway, and the cache directory that all
// runs of that gateway share. The flag argument is --join or --view-from, and is passed with seed's
// gossip or gRPC address, respectively.
func restartableGateway(t *testing.T, flag string, seed *harness.Process, upstream string) (start func(flags ...string) *harness.Process, dir string) {
	t.Helper()
	dir = t.TempDir()
	addr := map[string]string{"--view-from": seed.GRPC, "--join": seed.Gossip}[flag]
	return func(flags ...string) *harness.Process {
		return harness.Start(t, []string{"CACHE_DIRECTORY=" + dir}, append([]string{
			"gateway", flag, addr, "--insecure", "--cluster", t.Name(), "--upstream", upstream, "--sumdb", "off", "--private", "none", "--readahead", "off",
			"--http-addr", "127.0.0.1:0", "--admin-addr", "127.0.0.1:0", "--gossip-addr", "127.0.0.1:0",
		}, flags...)...)
	}, dir
}

func awaitSaved(t *testing.T, dir string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		systest.Eventually(t, "the state file to contain "+text, func() bool {
			files, _ := os.ReadDir(dir)
			if len(files) != 1 {
				return false
			}
			data, _ := os.ReadFile(dir + "/" + files[0].Name())
			return strings.HasSuffix(files[0].Name(), ".state") && strings.Contains(string(data), text)
		})
	}
}

func statusOf(t *testing.T, url string) int {
	t.Helper()
	got, err := systest.Fetch(t, url)
	if err != nil {
		t.Fatal(err)
	}
	return got.Status
}

func wantProbes(t *testing.T, g *harness.Process, available int) {
	t.Helper()
	for _, addr := range []string{g.HTTP, g.Admin} {
		for path, want := range map[string]int{"/healthz": http.StatusOK, "/readyz": http.StatusServiceUnavailable, "/-/available": available} {
			if got := statusOf(t, "http://"+addr+path); got != want {
				t.Errorf("%s%s: %d, want %d", addr, path, got, want)
			}
		}
	}
}

func TestRestartedGatewayServesPublicModulesWhileAllNodesAreDown(t *testing.T) {
	t.Parallel()
	for _, flag := range []string{"--view-from", "--join"} {
		t.Run(flag[2:], func(t *testing.T) {
			t.Parallel()
			fake := upstreamtest.New(t)
			public := systest.ObjectsOf(fake, systest.AddModules(t, fake, "m", 2, 1<<10))
			systest.AddModules(t, fake, "leaked", 1, 1<<10)
			c := harness.NewCluster(t, "--upstream", fake.URL, "--cluster", t.Name())
			n1 := c.StartNode(harness.Spec{Name: "n1"})
			n2 := c.StartNode(harness.Spec{Name: "n2", Flags: []string{"--private", "corp.example.com"}})
			start, dir := restartableGateway(t, flag, n1, fake.URL)
			g := start()
			if status, text := n1.Command(t.Context(), "purge", "example.com/leaked0@v1.0.0", "--reason", "leaked"); status != 0 {
				t.Fatal(text)
			}
			awaitSaved(t, dir, "corp.example.com", "leaked0/@v/v1.0.0.zip", `"contact"`)
			n1.Kill()
			n2.Kill()
			g.Kill()

			g = start()
			systest.ReadAll(t, g, public)
			wantProbes(t, g, http.StatusOK)
			if err := checkPurged(g, "leaked", "example.com/leaked0/@v/v1.0.0.zip"); err != nil {
				t.Error(err)
			}
			if got := statusOf(t, g.URL()+"/corp.example.com/m/@v/list"); got != http.StatusServiceUnavailable {
				t.Errorf("private module: %d", got)
			}
			if requests := strings.Join(fake.Requests(), " "); strings.Contains(requests, "corp.") || strings.Contains(requests, "leaked") {
				t.Errorf("upstream received %s", requests)
			}

			wantProbes(t, start("--cache-dir", "off"), http.StatusServiceUnavailable)
			wantProbes(t, start("--offline"), http.StatusServiceUnavailable)
			fake.Fault("", upstreamtest.Fault{Status: http.StatusBadGateway})
			wantProbes(t, start(), http.StatusServiceUnavailable)
		})
	}
}

func TestRestartedGatewayUsesSavedNodesWhenItsSeedIsGone(t *testing.T) {
	t.Parallel()
	for _, flag := range []string{"--view-from", "--join"} {
		t.Run(flag[2:], func(t *testing.T) {
			t.Parallel()
			fake := upstreamtest.New(t)
			c := harness.NewCluster(t, "--upstream", fake.URL, "--cluster", t.Name())
			n1 := c.StartNode(harness.Spec{Name: "n1"})
			start, dir := restartableGateway(t, flag, n1, "off")
			g := start()
			n2 := c.StartNode(harness.Spec{Name: "n2"})
			n2.WaitReady(systest.Timeout)
			awaitSaved(t, dir, map[string]string{"--view-from": n2.GRPC, "--join": n2.Gossip}[flag])
			g.Stop()
			n1.Stop()
			systest.Eventually(t, "n1 to be forgotten", func() bool {
				status, _ := n2.Command(t.Context(), "forget", "n1")
				return status == 0
			})

			g = start()
			systest.Eventually(t, "the gateway to reach n2", func() bool { return statusOf(t, g.URL()+"/-/available") == http.StatusOK })
			systest.ReadAll(t, g, systest.ObjectsOf(fake, systest.AddModules(t, fake, "m", 2, 1<<10)))
			systest.Eventually(t, "a warning about the seeds", func() bool { return strings.Contains(g.Log(), "none of the seeds") })
		})
	}
}
