package cluster

import (
	"crypto/rand"
	"encoding/base64"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// startSmallCluster starts two nodes and a gateway. The returned function checks that the cluster
// serves modules and that each of these three members sees the given number of nodes.
func startSmallCluster(t *testing.T, flags ...string) (_ *harness.Cluster, wantWorking func(nodes int)) {
	t.Helper()
	fake := upstreamtest.New(t)
	c, gateways := systest.StartCluster(t, fake, 2, 1, flags...)
	objects, all := systest.ObjectsOf(fake, systest.AddModules(t, fake, "m", 3, 10<<10)), c.Running()
	return c, func(nodes int) {
		t.Helper()
		systest.ReadAll(t, gateways[0], objects)
		for _, p := range all {
			if err := p.Knows(nodes, nodes); err != nil {
				t.Errorf("a member of the cluster was disturbed: %v", err)
			}
		}
	}
}

// wantIsolated checks for one second that p sees no node but itself.
func wantIsolated(t *testing.T, p *harness.Process) {
	t.Helper()
	for range 50 {
		if err := p.Knows(1, 1); err != nil {
			t.Fatalf("the node is not isolated: %v", err)
		}
		<-time.After(20 * time.Millisecond)
	}
}

func TestNodeOfAnotherClusterCannotJoin(t *testing.T) {
	t.Parallel()
	c, wantWorking := startSmallCluster(t)
	stranger := c.StartNode(harness.Spec{Name: "n9", Flags: []string{"--cluster", "other"}})
	wantIsolated(t, stranger)
	wantWorking(2)
}

func TestNodeWithAWrongOrMissingGossipKeyCannotJoin(t *testing.T) {
	t.Parallel()
	keyFile := func() string {
		key := make([]byte, 32)
		_, _ = rand.Read(key)
		file := filepath.Join(t.TempDir(), "key")
		if err := os.WriteFile(file, []byte(base64.StdEncoding.EncodeToString(key)+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		return file
	}
	c, wantWorking := startSmallCluster(t, "--gossip-key-file", keyFile())
	wantIsolated(t, c.StartNode(harness.Spec{Name: "n8", Flags: []string{"--gossip-key-file", keyFile()}}))
	wantIsolated(t, c.StartNode(harness.Spec{Name: "n9", Flags: []string{"--gossip-key-file", ""}}))
	wantWorking(2)
}

func TestSecondProcessWithTheSameNodeIDExits(t *testing.T) {
	t.Parallel()
	c, wantWorking := startSmallCluster(t)
	twin := c.StartNode(harness.Spec{Name: "twin", Flags: []string{"--node-id", "n1"}})
	if err := twin.Wait(); err == nil || !strings.Contains(twin.Log(), "node id is in use by another process: n1 at ") || !strings.Contains(twin.Log(), "--node-id and an empty --data-dir") {
		t.Errorf("the second process with the ID exited with %v, want an error that the ID is in use, with a fix", err)
	}
	if !c.Member("n1").Running() {
		t.Error("the first process with the ID exited instead of the second")
	}
	wantWorking(2)
}

// A gateway without nodes or an upstream must return 503 until a node joins.
func TestGatewayIsUnavailableUntilANodeJoins(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	c := harness.NewCluster(t)
	gateway := c.StartGateway(harness.Spec{Name: "g1", Flags: []string{"--upstream", "off"}})
	objects := systest.ObjectsOf(fake, systest.AddModules(t, fake, "m", 1, 10<<10))
	for name := range objects {
		got, err := systest.Fetch(t, gateway.URL()+"/"+name)
		if err != nil || got.Status != http.StatusServiceUnavailable || !strings.Contains(got.Body, "node") || got.Header.Get("Retry-After") == "" {
			t.Errorf("without a node: %d %q, %v, want 503 with Retry-After and a text that says so", got.Status, got.Body, err)
		}
		if got, want := got.Header.Get("Cache-Control"), "no-store"; got != want {
			t.Errorf("without a node: Cache-Control %q, want %q", got, want)
		}
	}
	if ready, err := systest.Fetch(t, gateway.URL()+"/readyz"); err != nil || ready.Status != http.StatusServiceUnavailable {
		t.Errorf("/readyz without a node: %d %q, %v, want 503", ready.Status, ready.Body, err)
	}
	c.StartNode(harness.Spec{Name: "n1", Flags: []string{"--upstream", fake.URL}})
	c.WaitConverged()
	systest.ReadAll(t, gateway, objects)
	if ready, err := systest.Fetch(t, gateway.URL()+"/readyz"); err != nil || ready.Status != http.StatusOK {
		t.Errorf("/readyz with a node: %d %q, %v, want 200", ready.Status, ready.Body, err)
	}
}

func TestGatewayWithoutNodesUsesUpstreamButStillBlocksPurgedVersions(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	c, gateways := systest.StartCluster(t, fake, 1, 1)
	objects, leaked := systest.ObjectsOf(fake, systest.AddModules(t, fake, "m", 2, 10<<10)), slices.Sorted(maps.Keys(systest.ObjectsOf(fake, systest.AddModules(t, fake, "leaked", 1, 10<<10))))
	if status, _, stderr := harness.Run(t, nil, "purge", "example.com/leaked0@v1.0.0", "--reason", "leaked", "--addr", c.Member("n1").GRPC); status != 0 {
		t.Fatalf("purge exited with status %d: %s", status, stderr)
	}
	// A gateway falls back to upstream only after it has received the list of purges from a node,
	// so retry until it has.
	systest.Within(t, time.Minute, "the gateway to enforce the purge without the node", func() error {
		c.Member("n1").Freeze()
		defer c.Member("n1").Thaw()
		return checkPurged(gateways[0], "leaked", leaked...)
	})
	c.Member("n1").Kill()
	systest.ReadAll(t, gateways[0], objects)
	if err := checkPurged(gateways[0], "leaked", leaked...); err != nil {
		t.Errorf("without a node: %v", err)
	}
}
