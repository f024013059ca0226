package compat

import (
	"testing"

	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// Three distant regions are upgraded one after another while the go command fetches new modules in
// all of them, so a mix of old and new nodes and gateways serves cache misses.
func TestRegionsAreUpgradedWithoutFailedBuilds(t *testing.T) {
	t.Parallel()
	w := systest.StartDistantRegions(t, released(t))
	builds := w.StartBuilds(t)
	defer builds.Stop()
	builds.More(t, 1)
	for i, old := range w.Gateways {
		region := systest.RegionName(i)
		upgradeNode := func(name string) {
			w.Cluster.Member(name).Stop()
			w.Cluster.Upgrade(name).WaitReady(waitLimit)
			builds.More(t, 1)
		}
		upgradeNode(region + "-n1")
		gateway := w.Cluster.StartGateway(harness.Spec{Name: region + "-g2", Region: region, Host: w.Sites[i]})
		gateway.WaitReady(waitLimit)
		builds.Use(i, gateway)
		old.Stop()
		upgradeNode(region + "-n2")
	}
	w.Cluster.WaitConverged()
	builds.More(t, 1)
}
