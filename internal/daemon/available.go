package daemon

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/upstream"
)

const (
	// availablePath is the health check for load balancers, on both ports of a gateway.
	availablePath = "/-/available"

	probeModule  = "golang.org/x/mod" // any public path will do, because "not found" is a response too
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
	if err == nil && g.isPrivate(probeModule) {
		err = errors.New("even " + probeModule + " matches --private")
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
	ctx, cancel := context.WithTimeout(context.Background(), probeTimeout)
	defer cancel()
	start := time.Now()
	resp, err := source.Fetch(ctx, target.Target{Kind: target.List, Path: probeModule}, upstream.Validators{})
	switch reason := cache.ReasonOf(err); {
	case err == nil:
		resp.Body.Close()
	case ctx.Err() != nil:
		err = fmt.Errorf("no response within %v", probeTimeout)
	case reason.Absent(), reason == cache.Denied:
		err = nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.at.Before(start) {
		p.err, p.at = err, time.Now()
	}
	close(p.pending)
	p.pending = nil
}
