package cluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/ring"
)

const (
	// discoveryTimeout is how long requests wait for the first node to be discovered. Once it has
	// expired, requests skip the wait until outageTTL has passed.
	discoveryTimeout      = 5 * time.Second
	discoveryPollInterval = 20 * time.Millisecond

	maxReadyChecks        = 3 // maximum number of nodes that Cluster.Ready checks
	unreachableRetryAfter = 3 * time.Second
)

// awaitDiscovery waits up to discoveryTimeout for a node that is not joining, because a new gateway
// knows none and the go command never retries. It fails only if ctx ends.
func (c *Cluster) awaitDiscovery(ctx context.Context) error {
	for {
		if slices.ContainsFunc(c.cfg.View.View().Members(), isServing) {
			if c.noNodeSince.Load() != nil {
				c.noNodeSince.Store(nil)
			}
			return nil
		}
		now, since := time.Now(), c.noNodeSince.Load()
		if since == nil || now.Sub(*since) >= discoveryTimeout+outageTTL {
			c.noNodeSince.Store(&now)
		} else if now.Sub(*since) >= discoveryTimeout {
			return nil
		}
		if work.Sleep(ctx, discoveryPollInterval) != nil {
			return ctx.Err()
		}
	}
}

// Ready checks a few random nodes. If none is healthy, it returns a *cacheapi.Error, so that traffic
// can be sent to other gateways. It takes up to 1.5 s if the nodes are unresponsive.
func (c *Cluster) Ready() error {
	_, usable := c.nodes()
	switch {
	case len(c.cfg.View.View().Members()) == 0:
		return c.errNoNode()
	case len(usable) == 0:
		return c.unreachable(nil)
	case !c.anyHealthy(usable):
		return &cacheapi.Error{
			Reason: cacheapi.Busy, RetryAfter: unreachableRetryAfter,
			Text: fmt.Sprintf("no node of cluster %s responds on its gRPC address, although %d appear to be up: check firewalls and certificates", c.cfg.Cluster, len(usable)),
		}
	}
	return nil
}

// anyHealthy reports whether any node in a random sample of ids passes a health check. A node that
// is up according to gossip may still be unreachable over gRPC.
func (c *Cluster) anyHealthy(ids []string) bool {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	rand.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
	ids = ids[:min(maxReadyChecks, len(ids))]
	results := make(chan bool, len(ids))
	for _, id := range ids {
		go func() { results <- c.cfg.Peers.Answers(ctx, id) }()
	}
	for range ids {
		if <-results {
			return true
		}
	}
	return false
}

// Reachable returns the number of nodes that are believed to be reachable and are not joining.
func (c *Cluster) Reachable() int {
	_, usable := c.nodes()
	return len(usable)
}

// isServing reports whether m can serve requests. A joining node does not have its data yet.
func isServing(m ring.Member) bool { return m.State != ring.Joining }

// nodes counts the known nodes that are not joining, and lists those believed to be reachable.
func (c *Cluster) nodes() (known int, usable []string) {
	for _, m := range c.cfg.View.View().Members() {
		if !isServing(m) {
			continue
		}
		known++
		if c.cfg.Peers.Usable(m.ID) {
			usable = append(usable, m.ID)
		}
	}
	return known, usable
}

func (c *Cluster) errNoNode() error {
	text := "this gateway has not discovered any node yet; if this persists, check that the nodes are running, the network link to them, and its --join or --view-from addresses"
	if c.cfg.Restored { // so its addresses are right
		text = "this gateway cannot reach the nodes that it used before it restarted; check the network link to them, and that they are running"
	}
	return &cacheapi.Error{Reason: cacheapi.Busy, RetryAfter: unreachableRetryAfter, Text: text}
}

// unreachable returns a Busy error saying that no node can serve the request. The error wraps
// cause, which is the last node failure or nil.
func (c *Cluster) unreachable(cause error) error {
	known, usable := c.nodes()
	problem := "can serve the request"
	if len(usable) == 0 {
		problem = "is reachable"
	}
	return &cacheapi.Error{
		Reason: cacheapi.Busy, RetryAfter: unreachableRetryAfter, Err: cause,
		Text: fmt.Sprintf("no node of cluster %s %s (%d known, %d up)", c.cfg.Cluster, problem, known, len(usable)),
	}
}
