package compat

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

func TestReleasedMembersWorkBesideAnEdgeAndACopyingRegion(t *testing.T) {
	t.Parallel()
	program, fake := released(t), upstreamtest.New(t)
	c := harness.NewCluster(t, "--upstream", fake.URL, "--sumdb", fake.SumdbKey())
	old := c.StartServe(harness.Spec{Name: "old", Region: "r1", Program: program})
	edge := c.StartGateway(harness.Spec{Name: "edge", Region: "r1", ViewFrom: []string{old.GRPC}, Flags: []string{"--disk-cache", "100MiB", "--upstream", "off"}})
	c.WaitConverged()
	objects := systest.ObjectsOf(fake, systest.AddModules(t, fake, "m", 5, 400<<10))
	systest.ReadAll(t, edge, objects)
	awaitFiles := func(dir string) {
		for name := range objects {
			systest.EventuallyWithin(t, 2*time.Minute, name+" to be in "+dir, func() bool {
				_, err := os.Stat(filepath.Join(dir, "objects", name))
				return err == nil
			})
		}
	}
	awaitFiles(c.DataDir("old"))
	awaitFiles(filepath.Join(c.DataDir("edge"), "disk-cache"))

	c.StartNode(harness.Spec{Name: "new", Region: "r2", Flags: []string{"--copy", "all"}})
	gateway := c.StartGateway(harness.Spec{Name: "old-gateway", Region: "r2", Program: program})
	awaitFiles(c.DataDir("new"))
	c.WaitConverged()
	systest.ReadAll(t, old, objects)
	old.Stop()
	systest.ReadAll(t, gateway, objects)
	systest.WantFetchedOnce(t, c, fake, objects)
}
