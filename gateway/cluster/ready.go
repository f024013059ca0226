package cluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/ring"
)

const (
	// meeting is how long requests wait for the first node. After that none waits for
	// outageMemory.
	discoveryTimeout      = 5 * time.Second
	discoveryPollInterval = 20 * time.Millisecond // for it

	maxReadyChecks        = 3               // nodes that Ready asks how they are
	unreachableRetryAfter = 3 * time.Second // before it makes sense to ask again
)

// meet waits until a node is known, as a gateway that has just started knows none for a
// moment, and the go command never asks twice. An error is that of ctx; when time is up,
// the search says what is wrong.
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

// Ready tells why requests should go elsewhere for now: a *cache.Error when no node is
// known, or none answers. It takes up to 1.5 s where they are silent.
func (c *Cluster) Ready() error {
	_, usable := c.nodes()
	switch {
	case len(c.cfg.View.View().Members()) == 0:
		return errNoNode()
	case len(usable) == 0:
		return c.unreachable(nil)
	case !c.anyHealthy(usable):
		return &cache.Error{
			Reason: cache.Busy, RetryAfter: unreachableRetryAfter,
			Text: fmt.Sprintf("no node of cluster %s responds on its gRPC address, although %d appear to be up: check firewalls and certificates", c.cfg.Cluster, len(usable)),
		}
	}
	return nil
}

// anyAnswers reports whether one of some nodes says that it is well. That members gossip does
// not mean that they can be asked.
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

// Reachable returns how many nodes can be asked.
func (c *Cluster) Reachable() int {
	_, usable := c.nodes()
	return len(usable)
}

// mayBeAsked reports whether a node holds what it should: one that joins does not yet.
func isServing(m ring.Member) bool { return m.State != ring.Joining }

// nodes returns how many nodes are known that may be asked, and the ids of those that seem
// usable.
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

func errNoNode() error {
	return &cache.Error{
		Reason: cache.Busy, RetryAfter: unreachableRetryAfter,
		Text: "this gateway has not discovered any node yet; if this persists, check its --join or --view-from addresses and that the nodes are running",
	}
}

// unreachable is the answer when no node was of any use; cause is the last of the
// reasons.
func (c *Cluster) unreachable(cause error) error {
	known, usable := c.nodes()
	problem := "can serve the request"
	if len(usable) == 0 {
		problem = "is reachable"
	}
	return &cache.Error{
		Reason: cache.Busy, RetryAfter: unreachableRetryAfter, Err: cause,
		Text: fmt.Sprintf("no node of cluster %s %s (%d known, %d up)", c.cfg.Cluster, problem, known, len(usable)),
	}
}
