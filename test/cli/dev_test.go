package cli

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

func TestDevClusterServesModulesAndRemovesItsTemporaryData(t *testing.T) {
	t.Parallel()
	m := upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0", Pad: 1 << 20}
	fake := upstreamtest.New(t, m)
	tmp := t.TempDir()
	p := harness.Dev(t, tmp, "--nodes", "4", "--regions", "2", "--gateways", "2", "--upstream", fake.URL, "--sumdb", "off")

	want := sha256.Sum256(fake.Zip(m.Path, m.Version))
	if got, err := systest.Digest(t.Context(), p.URL()+"/example.com/m/@v/v1.0.0.zip"); err != nil || got != want {
		t.Errorf("the zip from the cluster differs from upstream's, or the download failed: %v", err)
	}
	// "ringmod dev" reports that it is ready once the nodes are up. Poll, because gateways appear
	// in "ringmod status" only after gossip has spread their entries.
	systest.Within(t, systest.Timeout, "all members to be up", func() error {
		status, stdout, stderr := harness.Run(t, nil, "status", "--json", "--addr", p.GRPC)
		var view struct {
			Members []struct{ Up bool }
		}
		if err := json.Unmarshal([]byte(stdout), &view); err != nil {
			t.Fatalf("status --json exited with status %d, %v: %s%s", status, err, stdout, stderr)
		}
		up := 0
		for _, member := range view.Members {
			if member.Up {
				up++
			}
		}
		if status != 0 || up != 6 {
			return fmt.Errorf("exit status %d with %d members up, want 0 and 6: %s%s", status, up, stdout, stderr)
		}
		return nil
	})
	p.Stop()
	left, err := os.ReadDir(tmp)
	if err != nil || len(left) > 0 {
		t.Errorf("temporary data is left: %v, %v", left, err)
	}
}
