package storage

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// exportProofs returns a bundle, the names of its lookups and tiles, and an offline cluster without members that can import it.
func exportProofs(t *testing.T) (bundle string, proofs []string, c *harness.Cluster) {
	t.Helper()
	fake := upstreamtest.New(t)
	bundle = filepath.Join(t.TempDir(), "deps.tar")
	export := []string{"export", "-o", bundle}
	for _, m := range systest.AddModules(t, fake, "lib", 12, 100) {
		export = append(export, m.Path+"@"+m.Version)
	}
	wantCommand(t, systest.ServeVerifying(t, fake, t.TempDir()), 0, "packed", export...)
	rewriteBundle(t, bundle, func(name string, content []byte) []byte {
		if strings.Contains(name, "/lookup/") || strings.Contains(name, "/tile/") {
			proofs = append(proofs, name)
		}
		return content
	})
	return bundle, proofs, harness.NewCluster(t, "--offline", "--sumdb", fake.SumdbKey(), "--log-level", "error")
}

func TestImportedProofsAreReplicatedAndNeverMissingWhileNodesAreDown(t *testing.T) {
	t.Parallel()
	bundle, proofs, c := exportProofs(t)
	n1, n2, n3 := c.StartNode(harness.Spec{Name: "n1"}), c.StartNode(harness.Spec{Name: "n2"}), c.StartServe(harness.Spec{Name: "n3"})
	c.WaitConverged()
	systest.Eventually(t, "anti-entropy to end its first rounds", func() bool {
		_, out := n1.Command(t.Context(), "status", "--json")
		return strings.Count(strings.ReplaceAll(out, " ", ""), `"caught_up":true`) == 3
	})
	wantCommand(t, n1, 0, "stored", "import", bundle)
	count := func() map[int]int {
		statuses := map[int]int{}
		for _, name := range proofs {
			status, _, _ := systest.Get(n3, name)
			statuses[status]++
		}
		return statuses
	}
	systest.Eventually(t, "the proofs to be replicated", func() bool {
		return !slices.ContainsFunc(proofs, func(name string) bool { return len(c.Holders(name)) < 2 })
	})
	n1.Kill()
	n2.Kill()
	if got := count(); got[http.StatusServiceUnavailable] == 0 || got[http.StatusOK]+got[http.StatusServiceUnavailable] != len(proofs) {
		t.Errorf("with two nodes down, the statuses are %v, want 200 and 503", got)
	}
	c.Restart("n2")
	systest.Eventually(t, "all proofs to be served without the importing node", func() bool { return count()[http.StatusOK] == len(proofs) })
}

func TestOfflineRegionKeepsTheProofsThatItHasServed(t *testing.T) {
	t.Parallel()
	bundle, proofs, c := exportProofs(t)
	eu, us := c.StartNode(harness.Spec{Name: "eu1", Region: "eu"}), c.StartServe(harness.Spec{Name: "us1", Region: "us"})
	c.WaitConverged()
	wantCommand(t, eu, 0, "stored", "import", bundle)
	requestAll := func() {
		t.Helper()
		for _, name := range proofs {
			if status, text, err := systest.Get(us, name); status != http.StatusOK {
				t.Fatalf("%s: got %d %s, %v", name, status, text, err)
			}
		}
	}
	requestAll()
	eu.Kill()
	us.Stop() // empties the gateway's memory
	us = c.Restart("us1")
	requestAll()
}

// unpack writes the files of a bundle that keep accepts into a new directory.
func unpack(t *testing.T, bundle string, keep func(name string) bool) string {
	t.Helper()
	dir := t.TempDir()
	rewriteBundle(t, bundle, func(name string, content []byte) []byte {
		if file := filepath.Join(dir, name); keep(name) {
			if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, content, 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		return content
	})
	return dir
}

func TestDirectoriesOfOneImportShareTheirProofs(t *testing.T) {
	t.Parallel()
	bundle, _, c := exportProofs(t)
	inFirst := func(name string) bool { return strings.Contains(name, "/tile/") || strings.Contains(name, "lib1/@v/") }
	first, second := unpack(t, bundle, inFirst), unpack(t, bundle, func(name string) bool { return !inFirst(name) })
	wantCommand(t, c.StartNode(harness.Spec{Name: "n1"}), 0, "33 stored", "import", first, second)
}

func TestDirectoryImportRestoresTheProofsOfStoredModules(t *testing.T) {
	t.Parallel()
	for _, lost := range []string{"lookup", "tile"} {
		t.Run(lost, func(t *testing.T) {
			t.Parallel()
			bundle, proofs, c := exportProofs(t)
			n1 := c.StartServe(harness.Spec{Name: "n1"})
			wantCommand(t, n1, 0, "36 stored", "import", bundle)
			n1.Stop()
			if err := os.RemoveAll(filepath.Join(c.DataDir("n1"), "objects", "sumdb", strings.Split(proofs[0], "/")[1], lost)); err != nil {
				t.Fatal(err)
			}
			n1 = c.Restart("n1")
			wantCommand(t, n1, 0, "36 already present", "import", unpack(t, bundle, func(string) bool { return true }))
			for _, name := range proofs {
				if status, text, err := systest.Get(n1, name); status != http.StatusOK {
					t.Fatalf("%s: got %d %s, %v", name, status, text, err)
				}
			}
		})
	}
}
