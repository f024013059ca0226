package proxy

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// Concurrent go commands share one client address. Neither they nor readahead may cause duplicate
// upstream requests, in a region or, with --fetch shared, in the cluster. One duplicate is allowed per failover. A prefetched
// list that no client claims is discarded after a few seconds, so each of those may be fetched again too.
//
// If the fake upstream waits for CPU time, a node rightly reports a slow route, and another region
// repeats its fetches. The test therefore runs alone, one topology at a time.
func TestReadaheadFetchesEachFileOnce(t *testing.T) { //nolint:paralleltest // needs an idle machine
	systest.Alone(t)
	for name, start := range map[string]func(t *testing.T, fake *upstreamtest.Server) ([]*harness.Process, func() int){
		"serve": func(t *testing.T, fake *upstreamtest.Server) ([]*harness.Process, func() int) {
			t.Helper()
			return []*harness.Process{systest.ServeUnverified(t, fake)}, func() int { return 0 }
		},
		"cluster": func(t *testing.T, fake *upstreamtest.Server) ([]*harness.Process, func() int) {
			t.Helper()
			c, gateways := systest.StartCluster(t, fake, 3, 1)
			return gateways, c.Failovers
		},
		"regions":        twoRegions(),
		"shared-regions": twoRegions("--fetch", "shared"),
	} {
		t.Run(name, func(t *testing.T) {
			fake := slowUpstream(t)
			gateways, failovers := start(t, fake)
			var developers sync.WaitGroup
			for command, args := range commands() {
				p := newProject(fake, command, 30, 4<<10)
				for i, procs := range []string{"1", "16"} { // limits the go command's concurrent requests
					g := p.checkout(t, gateways[i%len(gateways)], "GOMAXPROCS="+procs)
					developers.Go(func() {
						if out, err := g.Run(args...); err != nil {
							t.Errorf("go %v: %v\n%s", args, err, out)
						}
					})
				}
			}
			developers.Wait()
			count := func(kind, result string) (n int) {
				for _, gateway := range gateways {
					n += int(gateway.Metric(fmt.Sprintf("ringmod_readahead_objects_total{kind=%q,result=%q", kind, result)))
				}
				return n
			}
			names, unclaimed := duplicateRequests(fake), max(0, count("list", "fetched")-count("list", "used"))
			if name == "regions" { // each fetches for itself
				names = sliceutil.Filter(names, func(request string) bool {
					return sliceutil.Count(fake.Requests(), func(other string) bool { return other == request }) > len(gateways)
				})
			}
			lists := sliceutil.Count(names, func(name string) bool { return strings.HasSuffix(name, "/@v/list") })
			if allowed := failovers(); len(names)-min(lists, unclaimed) > allowed {
				t.Errorf("%d files were fetched too often, after %d failovers and %d unclaimed lists: %q", len(names), allowed, unclaimed, names)
			}
			if count("mod", "used") == 0 {
				t.Error("nothing was prefetched, so the test is ineffective")
			}
		})
	}
}

// twoRegions returns a function that starts two regions, whose nodes get the flags.
func twoRegions(flags ...string) func(*testing.T, *upstreamtest.Server) ([]*harness.Process, func() int) {
	return func(t *testing.T, fake *upstreamtest.Server) (gateways []*harness.Process, failovers func() int) {
		t.Helper()
		c := harness.NewCluster(t, "--upstream", fake.URL)
		for _, region := range []string{"here", "there"} {
			for i := range 2 {
				c.StartNode(harness.Spec{Name: fmt.Sprintf("%s-%d", region, i), Region: region, Flags: flags})
			}
			gateways = append(gateways, c.StartGateway(harness.Spec{Name: region, Region: region}))
		}
		c.WaitConverged()
		return gateways, c.Failovers
	}
}
