package daemon

import (
	"errors"
	"fmt"

	"github.com/ringmod/ringmod/internal/source/egress"
)

// availablePath is the load balancer health check on a gateway's HTTP and admin ports.
const availablePath = "/-/available"

// available returns an error unless the gateway can serve from a node or from upstream.
func (g *gatewayRole) available() error {
	g.checks.Record()
	nodeErr := g.ready()
	if nodeErr == nil || errors.Is(nodeErr, errStopping) || errors.Is(nodeErr, errLockedOut) {
		return nodeErr
	}
	if err := g.lockout.Refusal(); err != nil {
		return err
	}
	if g.nodes.edge != nil && g.nodes.edge.Available() {
		return g.settings.HealthCheck()
	}
	if g.nodes.fallback == nil {
		return fmt.Errorf("%w; there is no upstream to fall back to", nodeErr)
	}
	err := g.state.Known()
	if err == nil {
		err = g.settings.HealthCheck()
	}
	if err == nil && g.private.Contains(egress.PublicProbe) {
		err = errors.New("even " + egress.PublicProbe + " matches --private")
	}
	if err == nil {
		err = g.nodes.fallback.Check()
	}
	if err != nil {
		return fmt.Errorf("%w; cannot fall back to upstream: %w", nodeErr, err)
	}
	return nil
}
