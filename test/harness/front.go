package harness

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/rpc/conns"
	"github.com/ringmod/ringmod/test/internal/poll"
)

// Fronts returns n cluster clients that run in the test process. A cluster client is the part of a
// gateway that routes requests to nodes. Each has its own connections and no memory cache or spool,
// so every request reaches a node.
func (c *Cluster) Fronts(n int) []*cluster.Cluster {
	c.t.Helper()
	var from []string
	for _, p := range c.Running() {
		if p.GRPC != "" {
			from = append(from, p.GRPC)
		}
	}
	view, err := member.NewFollower(member.FollowerConfig{Cluster: c.label, From: from})
	if err != nil {
		c.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	c.t.Cleanup(func() {
		cancel()
		running.Wait()
	})
	run := func(run func(context.Context) error) { running.Go(func() { _ = run(ctx) }) }
	run(view.Run)
	var all []*cluster.Cluster
	for i := range n {
		metrics := prometheus.WrapRegistererWith(prometheus.Labels{"front": strconv.Itoa(i)}, c.frontMetrics)
		nodes := conns.New(conns.Config{Region: Spec{}.region(), View: view, Metrics: metrics})
		run(nodes.Run)
		all = append(all, cluster.New(cluster.Config{Cluster: c.label, Region: Spec{}.region(), Peers: nodes, View: view, SpoolLimit: -1}))
	}
	poll.Until(c.t, startTimeout, "the member table", func() error {
		if known := len(view.View().Members()); known < len(from) {
			return fmt.Errorf("gateways know %d of %d nodes", known, len(from))
		}
		return nil
	})
	return all
}

// FrontMetric returns the sum of the counters whose names start with prefix, over all clients
// created by [Cluster.Fronts].
func (c *Cluster) FrontMetric(prefix string) (sum float64) {
	c.t.Helper()
	families, err := c.frontMetrics.Gather()
	if err != nil {
		c.t.Fatal(err)
	}
	for _, family := range families {
		for _, m := range family.GetMetric() {
			if strings.HasPrefix(family.GetName(), prefix) {
				sum += m.GetCounter().GetValue()
			}
		}
	}
	return sum
}
