package daemon

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/cluster/egress"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	// availablePath is the load balancer health check on a gateway's HTTP and admin ports.
	availablePath = "/-/available"

	probeTimeout  = 3 * time.Second
	probeInterval = 10 * time.Second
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
		err = g.nodes.fallback.probe.check(g.upstream)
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

// upstreamProbe tracks whether upstream responds. The zero value is ready for use.
type upstreamProbe struct{ result work.Memo[error] }

// responded records a successful request, which makes a probe unnecessary. Failed requests are not
// recorded, because they may concern only one module.
func (p *upstreamProbe) responded() { p.result.Set(nil) }

// check returns the latest result. If that has expired, it first probes upstream again.
func (p *upstreamProbe) check(source Upstream) error {
	return p.result.Get(probeInterval, func() error { return probeUpstream(source) })
}

// probeUpstream checks that upstream responds, by listing the versions of a nonexistent module. A
// refusal such as 403 counts as a failure, because it may apply to all modules.
func probeUpstream(source Upstream) error {
	ctx, cancel := context.WithTimeout(egress.WithProbe(context.Background()), probeTimeout)
	defer cancel()
	err := requestList(ctx, source, egress.PublicProbe)
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("no response within %v", probeTimeout)
	case cache.ReasonOf(err).Absent(): // "not found" is expected; it is also the result if the upstream list is only "direct", which is not probed
		return nil
	}
	return fmt.Errorf("%s/@v/list: %w", egress.PublicProbe, err)
}
