package storage

import (
	"bytes"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// The test flips a bit in every object of one of three nodes, while clients keep reading. The
// clients must get correct content. After one scrub, all files must be repaired, without upstream
// requests.
func TestScrubRepairsAllCorruptCopiesFromPeers(t *testing.T) {
	t.Parallel()
	count, size := 30, int64(300<<10)
	if !suite.Short() {
		count, size = 200, 1<<20
	}
	fake := upstreamtest.New(t)
	c, gateways := systest.StartCluster(t, fake, 3, 2, systest.FastCompletion...)
	all := systest.ObjectsOf(fake, systest.AddModules(t, fake, "m", count, size))
	systest.ReadConcurrently(t, gateways[0], all)
	systest.WaitForCompletion(t, c, all) // the count below is not enough, because it includes extra copies made by failovers
	systest.Eventually(t, "all objects to be replicated", func() bool {
		stored, lag := 0, 0.0
		for _, node := range []string{"n1", "n2", "n3"} {
			stored += len(systest.StoredObjects(t, c, node))
			lag += c.Member(node).Metric("ringmod_replication_lag_seconds")
		}
		return stored >= 2*len(all) && lag == 0
	})
	good := systest.StoredObjects(t, c, "n1")
	fake.Reset()
	systest.CorruptAll(t, c, "n1", good)

	stop := make(chan struct{})
	var clients sync.WaitGroup
	reads := make([]int, len(gateways))
	for i, gateway := range gateways {
		clients.Go(func() {
			for more := true; more; {
				reads[i] += readAllOf(t, gateway, all)
				select {
				case <-stop:
					more = false
				default:
				}
			}
		})
	}
	status, out, stderr := harness.Run(t, nil, "scrub", "n1", "--all", "--addr", c.Member("n2").GRPC)
	t.Logf("ringmod scrub: status %d\n%s%s", status, systest.Tail(out, 6), stderr)
	close(stop)
	clients.Wait()
	if status != 0 {
		t.Errorf("exit status %d, want 0", status)
	}
	for name, data := range good {
		if got, err := os.ReadFile(filepath.Join(c.DataDir("n1"), "objects", filepath.FromSlash(name))); err != nil || !bytes.Equal(got, data) {
			t.Errorf("%s is not repaired: %d bytes, %v", name, len(got), err)
		}
	}
	systest.WantNoRefetch(t, fake.Requests())
	n1 := c.Member("n1")
	found := n1.Metric("ringmod_scrub_repairs_total")
	t.Logf("%v reads were correct; %d objects of n1 were corrupt, %v were repaired (%v from peers, %v by requests)", reads, len(good), found,
		n1.Metric(`ringmod_scrub_repairs_total{from="peer"}`), n1.Metric(`ringmod_scrub_repairs_total{from="request"}`))
	if status, out, _ := harness.Run(t, nil, "scrub", "--all", "--json", "--addr", n1.GRPC); status != 0 || strings.Contains(out, `"target"`) {
		t.Errorf("a second scrub of all nodes: status %d\n%s", status, systest.Tail(out, 10))
	}
}

// readAllOf downloads all objects and returns the number that were correct. It reports a test error
// for each of the others.
func readAllOf(t *testing.T, gateway *harness.Process, all systest.Objects) (correct int) {
	t.Helper()
	for name, want := range all {
		if err := systest.FetchAndVerify(gateway, name, want); err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		correct++
	}
	return correct
}

// The only copy of a zip is corrupt, and an offline scrub must report it as not repaired. Once
// online, the node must replace the copy if upstream returns the original content, but not if
// upstream returns different content.
func TestCorruptCopyIsReportedAndReplacedOnlyByTheOriginalContent(t *testing.T) {
	t.Parallel()
	const name = "example.com/m/@v/v1.0.0.zip"
	fake := upstreamtest.New(t, upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0", Pad: 1 << 20})
	dir := t.TempDir()
	serve := func(upstream string, more ...string) *harness.Process {
		return harness.Serve(t, append([]string{"--data-dir", dir, "--sumdb", "off", "--upstream", upstream, "--node-id", "only"}, more...)...)
	}
	p := serve(fake.URL)
	if got, err := systest.Fetch(t, p.URL()+"/"+name); err != nil || got.Status != http.StatusOK {
		t.Fatalf("filling: %d, %v", got.Status, err)
	}
	systest.Eventually(t, "the hash to be recorded", func() bool {
		ages, _ := os.ReadFile(filepath.Join(dir, "ages"))
		return bytes.Contains(ages, []byte("example.com/m"))
	})
	p.Stop()
	file := filepath.Join(dir, "objects", filepath.FromSlash(name))
	good, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	bad := bytes.Clone(good)
	bad[len(bad)/2] ^= 1
	if err := os.WriteFile(file, bad, 0o600); err != nil {
		t.Fatal(err)
	}
	p = serve(fake.URL, "--offline")
	status, out, stderr := harness.Run(t, nil, "scrub", "--all", "--addr", p.GRPC)
	t.Logf("offline: status %d\n%s%s", status, out, stderr)
	if status != 1 || !strings.Contains(out, "only: "+name+": NOT repaired") || !strings.Contains(stderr, "1 corrupt copy was not repaired") {
		t.Errorf("offline: status %d\n%s%s", status, out, stderr)
	}
	p.Stop()
	other := upstreamtest.New(t, upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0", Pad: 2 << 20})
	p = serve(other.URL)
	systest.Eventually(t, "a request to upstream", func() bool { return other.Count(name) > 0 })
	systest.Eventually(t, "the upstream response to be rejected", func() bool {
		return strings.Contains(p.Log(), "differs from the recorded hash of the quarantined copy")
	})
	if got, err := systest.Fetch(t, p.URL()+"/"+name); err == nil && got.Status != http.StatusBadGateway {
		t.Errorf("the different content was not refused: status %d", got.Status)
	}
	if _, err := os.Stat(file); err == nil {
		t.Error("different content replaced the corrupt copy")
	}
	p.Stop()
	p = serve(fake.URL)
	systest.Eventually(t, "the original content to be restored", func() bool {
		got, err := os.ReadFile(file)
		return err == nil && bytes.Equal(got, good)
	})
	if status, out, stderr := harness.Run(t, nil, "scrub", "n9", "--addr", p.GRPC); status != 1 || !strings.Contains(stderr, "no node named n9") {
		t.Errorf("unknown node: status %d\n%s%s", status, out, stderr)
	}
}
