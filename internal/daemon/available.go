package daemon

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/egress"
)

const (
	// availablePath is the load balancer health check on a gateway's HTTP and admin ports.
	availablePath = "/-/available"

	// noticeTime lets a load balancer see three failed checks, 2 s apart.
	noticeTime = 7 * time.Second
)

// available returns an error unless the gateway can serve from a node or from upstream.
func (g *gatewayRole) available() error {
	g.checks.record()
	nodeErr := g.ready()
	if nodeErr == nil || errors.Is(nodeErr, errStopping) || errors.Is(nodeErr, errLockedOut) {
		return nodeErr
	}
	if err := g.lockout.refusal(); err != nil || g.nodes.edge != nil && g.nodes.edge.Available() {
		return err
	}
	if g.nodes.fallback == nil {
		return fmt.Errorf("%w; there is no upstream to fall back to", nodeErr)
	}
	err := g.state.Known()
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

// healthChecks records the times of requests for availablePath, to detect polling by a load balancer. The zero value is ready for use.
type healthChecks struct {
	mu          sync.Mutex
	first, last time.Time // of the current series
}

func (h *healthChecks) record() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Since(h.last) > noticeTime {
		h.first = time.Now()
	}
	h.last = time.Now()
}

func (h *healthChecks) areRegular() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return time.Since(h.last) < noticeTime && h.last.Sub(h.first) > time.Second
}
