package cluster

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
	"github.com/ringmod/ringmod/test/wan"
)

// Versions are purged on one side of a network partition while the other side keeps serving them.
// After the partition heals, all copies must be deleted, and neither client reads, announcements
// nor anti-entropy may restore them.
func TestPurgeReachesAllNodesAfterANetworkPartitionHeals(t *testing.T) {
	if suite.Short() {
		t.Skip("takes a minute; other tests cover purges during partitions in virtual time; run by make test-long")
	}
	t.Parallel()
	w := wan.New(t, 2, wan.Path{}, 1)
	fake := upstreamtest.NewUnstarted(t)
	c := harness.NewCluster(t)
	var gateways []*harness.Process
	for i, site := range w.Sites {
		flags := []string{"--upstream", systest.ServeAt(t, site, fake)}
		for n := range 2 {
			c.StartNode(harness.Spec{Name: fmt.Sprintf("n%d", 2*i+n+1), Host: site, Flags: flags})
		}
		gateways = append(gateways, c.StartGateway(harness.Spec{Name: fmt.Sprintf("g%d", i+1), Host: site, Flags: flags}))
	}
	c.WaitConverged()
	all := systest.AddModules(t, fake, "m", 20, 200<<10)
	objects := systest.Place(t, c, fake, all)
	purged, rest := systest.Objects{}, maps.Clone(objects)
	maps.Copy(purged, systest.ObjectsOf(fake, all[:10]))
	for name := range purged {
		delete(rest, name)
	}
	names := slices.Sorted(maps.Keys(purged))
	for _, g := range gateways {
		systest.ReadConcurrently(t, g, objects)
	}

	w.SetBoth(w.Sites[:1], w.Sites[1:], wan.Path{Cut: wan.Everything})
	c.Eventually(time.Minute, "each half to see the other as down", func(p *harness.Process) error { return p.Knows(2, 4) })
	admin := ringmodv1.NewAdminServiceClient(c.Member("n1").Conn())
	for _, m := range all[:10] {
		resp, err := admin.Purge(t.Context(), &ringmodv1.PurgeRequest{
			Subject: &ringmodv1.PurgeRequest_Module{Module: &ringmodv1.ModuleVersion{Path: m.Path, Version: m.Version}}, Text: "split",
		})
		if err != nil || !slices.Equal(resp.GetConfirmed(), []string{"n1", "n2"}) || !slices.Equal(resp.GetUnconfirmed(), []string{"n3", "n4"}) {
			t.Fatalf("confirmed by %v, not by %v, %v", resp.GetConfirmed(), resp.GetUnconfirmed(), err)
		}
	}
	systest.Within(t, systest.Timeout, "the gateway on that side to enforce the purge", func() error { return checkPurged(gateways[0], "split", names...) })
	systest.ReadAll(t, gateways[1], purged) // g2's side of the network partition has not received the purge
	requestsBefore := len(fake.Requests())

	w.SetBoth(w.Sites[:1], w.Sites[1:], wan.Path{})
	healed := time.Now()
	systest.Within(t, time.Minute, "the other side to enforce the purge", func() error { return checkPurged(gateways[1], "split", names...) })
	t.Logf("the other side enforces the purge %v after the partition healed", time.Since(healed))
	systest.Within(t, systest.Timeout, "all copies to be gone", func() error {
		for _, name := range names {
			if got := c.Holders(name); len(got) > 0 {
				return fmt.Errorf("%s is stored on %v", name, got)
			}
		}
		return nil
	})
	c.WaitConverged()
	l := systest.StartLoad(t, 8, rest.Any(), gateways...)
	for end := time.Now().Add(20 * time.Second); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
		for _, g := range gateways {
			if err := checkPurged(g, "split", names...); err != nil {
				t.Fatal(err)
			}
		}
	}
	l.Finish(t)
	wantGone(t, c, fake, requestsBefore, names)
	if _, err := admin.Purge(t.Context(), &ringmodv1.PurgeRequest{
		Subject: &ringmodv1.PurgeRequest_Module{Module: &ringmodv1.ModuleVersion{Path: all[0].Path, Version: all[0].Version}}, Lift: true,
	}); err != nil {
		t.Fatal(err)
	}
	systest.Within(t, systest.Timeout, "the version to be served after the lift", func() error { return systest.FetchAndVerify(gateways[1], names[0], purged[names[0]]) })
}
