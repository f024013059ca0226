package chaos

import (
	"slices"
	"time"

	"github.com/ringmod/ringmod/test/internal/systest"
	"github.com/ringmod/ringmod/test/wan"
)

const (
	// upstreamFaultKey is the key of an upstream fault in chaos.broken.
	upstreamFaultKey = "upstream"
	// upstreamFaultTime is the minimum duration of an upstream fault. It is long enough for clients
	// to request several new versions.
	upstreamFaultTime = 5 * publishInterval
)

// regionOf returns the number of a site's region.
func regionOf(site int) int { return site / 2 }

// setUpstreamPath sets the network conditions between a region's sites and upstream.
func (c *chaos) setUpstreamPath(region int, path wan.Path) {
	for i, site := range c.Sites {
		if regionOf(i) == region {
			c.SetBoth([]*wan.Site{site}, []*wan.Site{c.internet}, path)
		}
	}
}

// upstreamEvents returns events that each break or slow down one region's route to upstream.
func (c *chaos) upstreamEvents() []event {
	fault := func(name string, path wan.Path) event {
		return event{name, func() { c.breakUpstream(name, path) }}
	}
	return []event{
		fault("connections to upstream are refused", wan.Path{Cut: wan.Refused}),
		fault("packets to upstream are dropped", wan.Path{Cut: wan.Everything}),
		fault("upstream is slow", wan.Path{Delay: 250 * time.Millisecond, Rate: 2 << 20}),
	}
}

// breakUpstream heals all disruptive faults and then applies the network conditions in path to a
// random region's route to upstream. Client requests must still succeed through the other region.
// Therefore, any later event that would partition the regions or disable the other region's last
// healthy node ends this fault first.
func (c *chaos) breakUpstream(name string, path wan.Path) {
	c.healDisruptive()
	for _, node := range c.nodes { // a node that is joining must first copy its share
		c.cluster.Member(node).WaitReady(replicationTimeout)
	}
	c.cluster.WaitConverged()
	region := c.random.IntN(regionOf(len(c.Sites)-1) + 1)
	c.logf("%s in region %s", name, systest.RegionName(region))
	c.setUpstreamPath(region, path)
	c.faultRegion = region
	c.broken[upstreamFaultKey] = activeFault{heal: func() { c.setUpstreamPath(region, healthyPath) }}
	time.Sleep(upstreamFaultTime)
}

// restoreUpstream ends the upstream fault, if there is one. For a node, that fault lasts until the end of its backoff.
func (c *chaos) restoreUpstream() {
	if _, broken := c.broken[upstreamFaultKey]; broken {
		c.heal(upstreamFaultKey)
	}
	for _, name := range c.nodes {
		if _, broken := c.broken[name]; !broken && regionOf(c.nodeHosts[name].site) == c.faultRegion {
			systest.EventuallyWithin(c.t, replicationTimeout, name+" to reach upstream again", func() bool {
				return c.cluster.Member(name).Metric("ringmod_upstream_host_state") == 0
			})
		}
	}
}

// keepFetcher ensures that some node can still reach upstream if the given node is disabled. It
// ends the upstream fault unless there is another healthy node outside the affected region.
func (c *chaos) keepFetcher(except string) {
	if !slices.ContainsFunc(c.nodes, func(name string) bool {
		_, broken := c.broken[name]
		return !broken && name != except && regionOf(c.nodeHosts[name].site) != c.faultRegion
	}) {
		c.restoreUpstream()
	}
}
