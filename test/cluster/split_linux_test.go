package cluster

import (
	"fmt"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
	"github.com/ringmod/ringmod/test/wan"
)

// A region of six nodes is split in half for a minute, with load on both sides. No request may
// fail, and membership must converge afterwards.
func TestPartitionedRegionKeepsServingAndReconverges(t *testing.T) {
	if suite.Short() {
		t.Skip("takes two minutes; the simulator covers partitions in virtual time; run by make test-long")
	}
	t.Parallel()
	const split, healing = 60 * time.Second, 30 * time.Second
	w := wan.New(t, 2, wan.Path{}, 1)
	fake := upstreamtest.NewUnstarted(t)
	c := harness.NewCluster(t)
	var gateways []*harness.Process
	for i, site := range w.Sites {
		flags := []string{"--upstream", systest.ServeAt(t, site, fake)}
		for n := range 3 {
			c.StartNode(harness.Spec{Name: fmt.Sprintf("n%d", 3*i+n+1), Host: site, Flags: flags})
		}
		gateways = append(gateways, c.StartGateway(harness.Spec{Name: fmt.Sprintf("g%d", i+1), Host: site, Flags: flags}))
	}
	c.WaitConverged()
	objects := systest.Place(t, c, fake, systest.AddModules(t, fake, "m", 50, 100<<10))
	l := systest.StartLoad(t, 10, objects.Any(), gateways...)
	l.More(t, 100)

	w.SetBoth(w.Sites[:1], w.Sites[1:], wan.Path{Cut: wan.Everything})
	start := time.Now()
	c.Eventually(split, "each half to see the other as down", func(p *harness.Process) error { return p.Knows(3, 6) })
	time.Sleep(time.Until(start.Add(split)))
	l.Report(t, "split", start, time.Now(), nil)
	w.SetBoth(w.Sites[:1], w.Sites[1:], wan.Path{})
	healed := time.Now()
	c.Eventually(healing, "all members to see all nodes", func(p *harness.Process) error { return p.Knows(6, 6) })
	c.WaitConverged()
	t.Logf("views converged %v after the partition healed", time.Since(healed))
	l.More(t, 100)
	l.Report(t, "healed", healed, time.Now(), nil)
	l.Finish(t)
}
