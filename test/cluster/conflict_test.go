package cluster

import (
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// Two nodes have different content for an .info file, which no checksum database covers. Both must
// end up with the older copy, and the other copy must be quarantined.
func TestOlderCopyWinsAReplicaConflict(t *testing.T) {
	t.Parallel()
	const name = "example.com/m/@v/v1.0.0.info"
	// Conflicts between copies of equal age are decided by hash. These contents are chosen so that
	// the hash would favor the younger copy, so only its age can make the older one win.
	const older, younger = `{"Version":"v1.0.0","Time":"2026-01-01T00:00:00Z"}`, `{"Version":"v1.0.0","Time":"2026-02-05T00:00:00Z"}`
	fake := upstreamtest.New(t)
	c := harness.NewCluster(t, "--upstream", fake.URL)
	synctest.Test(t, func(t *testing.T) { // synctest's clock starts in 2000, so n1's copy is recorded as the older one
		disk, err := store.OpenDisk(store.DiskConfig{Dir: c.DataDir("n1"), Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		defer disk.Close()
		pending, err := disk.Create(name)
		if err != nil {
			t.Fatal(err)
		}
		_, errWrite := io.WriteString(pending, older)
		if _, err := pending.Commit(store.Proof{}); err != nil || errWrite != nil {
			t.Fatal(errWrite, err)
		}
	})
	c.StartNode(harness.Spec{Name: "n1"})
	c.Put("n2", name, []byte(younger))
	c.StartNode(harness.Spec{Name: "n2"})
	c.WaitConverged()
	onDisk := func(node string) string {
		data, _ := os.ReadFile(filepath.Join(c.DataDir(node), "objects", filepath.FromSlash(name)))
		return string(data)
	}
	systest.Eventually(t, "both nodes to store the older copy", func() bool { return onDisk("n1") == older && onDisk("n2") == older })
	quarantined, err := filepath.Glob(filepath.Join(c.DataDir("n2"), "quarantine", "*"))
	if err != nil || len(quarantined) != 1 {
		t.Fatalf("quarantine of n2 contains %q, %v, want the younger copy", quarantined, err)
	}
	if data, err := os.ReadFile(quarantined[0]); err != nil || string(data) != younger {
		t.Errorf("quarantine of n2 contains %q, %v", data, err)
	}
	n2 := c.Member("n2")
	systest.Eventually(t, "n2 to log the conflict", func() bool { return strings.Contains(n2.Log(), "conflicting replicas compared") })
	const replaced = `ringmod_scrub_conflicts_total{outcome="replaced"}`
	systest.Eventually(t, "n2 to count the replacement", func() bool { return n2.Metric(replaced) > 0 })
	if n := n2.Metric(replaced); n != 1 {
		t.Errorf("n2 counts %v conflicts in which its copy was replaced", n)
	}
	if got := fake.Requests(); len(got) != 0 {
		t.Errorf("requests to upstream: %q", got)
	}
}
