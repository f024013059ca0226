package daemon

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/egress"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	// availablePath is the health check for load balancers, on both ports of a gateway.
	availablePath = "/-/available"

	probeTimeout  = 3 * time.Second
	probeInterval = 10 * time.Second
)

// available returns why the gateway can serve from neither a node nor upstream, or nil.
func (g *gatewayRole) available() error {
	nodeErr := g.ready()
	if nodeErr == nil || errors.Is(nodeErr, errStopping) {
		return nodeErr
	}
	if g.nodes.fallback == nil {
		return fmt.Errorf("%w; there is no upstream to fall back to", nodeErr)
	}
	err := g.state.Known()
	if err == nil && g.isPrivate(egress.PublicProbe) {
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

// upstreamProbe tracks whether upstream responds. The zero value is ready for use.
type upstreamProbe struct{ result work.Memo[error] }

// responded records a successful request, which makes a probe unnecessary. Failed requests are not
// recorded, because they may concern only one module.
func (p *upstreamProbe) responded() { p.result.Set(nil) }

// check returns the latest result, after sending a request if that result has expired.
func (p *upstreamProbe) check(source Upstream) error {
	return p.result.Get(probeInterval, func() error { return probeUpstream(source) })
}

// probeUpstream requests a version list that does not exist. A refusal is a failure: it looks the
// same whether upstream refuses only this module or all of them.
func probeUpstream(source Upstream) error {
	ctx, cancel := context.WithTimeout(egress.WithProbe(context.Background()), probeTimeout)
	defer cancel()
	err := requestList(ctx, source, egress.PublicProbe)
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("no response within %v", probeTimeout)
	case cache.ReasonOf(err).Absent(): // includes an upstream list of only "direct", which is not probed
		return nil
	}
	return fmt.Errorf("%s/@v/list: %w", egress.PublicProbe, err)
}
