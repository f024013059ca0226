package daemon

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/egress"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/upstream"
)

const (
	// availablePath is the health check for load balancers, on both ports of a gateway.
	availablePath = "/-/available"

	probeTimeout = 3 * time.Second
	probeEvery   = 10 * time.Second
)

// available returns the reason why the gateway can serve neither from a node nor from upstream, or nil.
func (g *gatewayRole) available() error {
	noNode := g.ready()
	if noNode == nil || errors.Is(noNode, errStopping) {
		return noNode
	}
	if g.fallback == nil {
		return fmt.Errorf("%w; there is no upstream to fall back to", noNode)
	}
	err := g.state.Known()
	if err == nil && g.isPrivate(egress.PublicProbe) {
		err = errors.New("even " + egress.PublicProbe + " matches --private")
	}
	if err == nil {
		err = g.fallback.probe.check(g.upstream)
	}
	if err != nil {
		return fmt.Errorf("%w; cannot fall back to upstream: %w", noNode, err)
	}
	return nil
}

// upstreamProbe tracks whether upstream responds. The zero value is ready for use.
type upstreamProbe struct {
	mu      sync.Mutex
	err     error
	at      time.Time     // of err
	pending chan struct{} // closed when the running probe ends; nil if there is none
}

// responded records a successful request, which makes a probe unnecessary. Failed requests are not
// recorded, because they may concern only one module.
func (p *upstreamProbe) responded() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.err, p.at = nil, time.Now()
}

// check returns the latest result, after sending a request if that result has expired.
func (p *upstreamProbe) check(source Upstream) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.at) < probeEvery {
		return p.err
	}
	if p.pending == nil {
		p.pending = make(chan struct{})
		go p.run(source)
	}
	done := p.pending
	p.mu.Unlock()
	<-done
	p.mu.Lock()
	return p.err
}

func (p *upstreamProbe) run(source Upstream) {
	start := time.Now()
	err := probeUpstream(source)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.at.Before(start) {
		p.err, p.at = err, time.Now()
	}
	close(p.pending)
	p.pending = nil
}

// probeUpstream requests a version list that does not exist. A refusal is a failure: it looks the
// same whether upstream refuses only this module or all of them.
func probeUpstream(source Upstream) error {
	list, err := target.ForModule(egress.PublicProbe, target.List)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(egress.WithProbe(context.Background()), probeTimeout)
	defer cancel()
	resp, err := source.Fetch(ctx, list, upstream.Validators{})
	switch {
	case err == nil:
		resp.Body.Close()
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("no response within %v", probeTimeout)
	case cache.ReasonOf(err).Absent(): // also if the only upstream is direct, which is not probed
		return nil
	}
	return fmt.Errorf("%s: %w", list, err)
}
