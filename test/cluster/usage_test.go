package cluster

import (
	"fmt"
	"slices"
	"testing"

	"github.com/ringmod/ringmod/internal/catalog/usage"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// storedReaders returns the names of the clients that downloaded a module, as recorded in the data
// directories of the given nodes, which must be stopped.
func storedReaders(t *testing.T, c *harness.Cluster, path string, nodes ...string) (readers []string) {
	t.Helper()
	for _, id := range nodes {
		disk, err := store.OpenDisk(store.DiskConfig{Dir: c.DataDir(id)})
		if err != nil {
			t.Fatal(err)
		}
		uses, err := usage.NewStore(disk.Tables()).Module(path)
		if closeErr := disk.Close(); err != nil || closeErr != nil {
			t.Fatal(err, closeErr)
		}
		for _, u := range uses {
			readers = append(readers, u.Reader)
		}
	}
	slices.Sort(readers)
	return slices.Compact(readers)
}

func TestPerClientDownloadRecordsSurviveAKilledNode(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	c, _ := systest.StartCluster(t, fake, 3, 0)
	g := c.StartGateway(harness.Spec{Name: "g1", Flags: []string{"--auth-file", systest.TokenFile(t)}})
	c.WaitConverged()
	all := systest.AddModules(t, fake, "m", 6, 10<<10)
	download := func(credentials string) {
		for _, m := range all {
			if _, err := systest.Digest(t.Context(), fmt.Sprintf("http://%s%s/%s/@v/%s.zip", credentials, g.HTTP, m.Path, m.Version)); err != nil {
				t.Fatal(err)
			}
		}
	}
	download("token:" + systest.PublishToken + "@")
	systest.Eventually(t, "the records to be sent", func() bool { return g.Metric("ringmod_gateway_usage_pending") == 0 })
	c.Member("n1").Kill()
	download("")
	g.Stop() // the gateway sends its pending download records when it stops
	c.Member("n2").Stop()
	c.Member("n3").Stop()
	for _, m := range all {
		if got, want := storedReaders(t, c, m.Path, "n2", "n3"), []string{"", "ci"}; !slices.Equal(got, want) {
			t.Errorf("%s: got readers %q, want %q", m.Path, got, want)
		}
	}
}
