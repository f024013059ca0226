// Package privateguard keeps the names of private modules from public hosts while members have different
// --private settings. [Guard] refuses an upstream request if the module is private only on other nodes, or if
// the node has lost their patterns. [Handover] keeps a node that would treat the module as public from
// fetching it.
//
// Package privacy decides whether a module is private, and package upstream selects the sources for a
// member's own private modules.
package privateguard

import (
	"context"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/controlplane/clusterstate"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/source/egress"
)

// Guard refuses the modules that are private only on other nodes, which this member's
// upstream client would treat as public. The request then fails over to a node that has the pattern.
type Guard struct {
	Private  *privacy.Modules
	Patterns *clusterstate.State // nil on a gateway
	// CheckNode is for the requests that this member leaves to other nodes; see Handover.
	CheckNode privacy.NodeCheck
}

// Check fails unless the module path may be passed to the upstream client.
func (g Guard) Check(ctx context.Context, path string) error {
	if !isModule(path) {
		return nil
	}
	if g.Patterns != nil && g.Private.Own() == "" {
		g.Patterns.AwaitPatterns(ctx)
		if g.Patterns.HasLostPatterns() {
			return refusal("the node has lost its index, so it cannot tell which modules are private: " +
				"ask the proxy operator to start another node, or to set --private (or --private none)")
		}
	}
	if err := g.Private.Wait(ctx); err != nil {
		return err
	}
	return g.CheckPattern(path)
}

// CheckPattern fails if the module is private only on other nodes.
func (g Guard) CheckPattern(path string) error {
	if !g.Private.OnlyElsewhere(path) {
		return nil
	}
	return refusal("the module matches --private on only some nodes, or only in a restored backup: " +
		"ask the proxy operator to set the same patterns on all of them")
}

func isModule(path string) bool {
	return path != "" && path != egress.PublicProbe && path != egress.PrivateProbe
}

// refusal returns an error after which a request fails over to another node.
func refusal(text string) *cacheapi.Error {
	return &cacheapi.Error{Reason: cacheapi.Busy, RetryAfter: cacheapi.NoNodeRetryAfter, Err: privacy.ErrOtherNode, Text: text}
}
