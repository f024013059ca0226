package conns

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	health "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
)

const (
	sweepInterval = time.Second
	// checkTimeout limits the health check in Set.Answers. The failure detector may end it sooner.
	checkTimeout = wire.Silence / 2

	// probeTimeout limits the health checks sent while a breaker is open. It is long, so that a
	// check is almost always pending at a frozen peer and completes as soon as the peer resumes.
	probeTimeout = maxProbeDelay
)

// Run monitors the peers until ctx is done. It then closes all connections, aborting any remaining
// calls, and returns nil. Get and Conn work before Run is called, but not after it returns.
func (s *Set) Run(ctx context.Context) error {
	var watchers sync.WaitGroup
	defer s.shutdown()
	defer watchers.Wait()
	tick := time.Tick(sweepInterval)
	passes := task.Periodic(ctx, "connections")
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.wake:
		case <-tick:
			s.sweep()
			passes.Succeeded()
		}
		s.watchAll(ctx, &watchers)
	}
}

func (s *Set) shutdown() {
	s.mu.Lock()
	s.closed = true
	for _, p := range s.peers {
		s.retire(p)
	}
	all := s.retired
	s.retired = nil
	s.mu.Unlock()
	for _, p := range all {
		p.close()
	}
	s.running.Wait()
}

// sweep retires the peers whose member has left or has a new instance, and redials unreachable
// peers. It also closes retired peers that have no calls left.
func (s *Set) sweep() {
	s.mu.Lock()
	for id, p := range s.peers {
		if m, ok := s.cfg.View.Member(id); !ok || p.instance != instanceOf(m) {
			s.retire(p)
			continue
		}
		p.redial()
	}
	var idle []*peer
	s.retired = slices.DeleteFunc(s.retired, func(p *peer) bool {
		if p.idle() {
			idle = append(idle, p)
			return true
		}
		return false
	})
	s.mu.Unlock()
	for _, p := range idle {
		p.close()
	}
}

// watchAll ensures that s.watch is running for each peer that is suspected or has an open breaker.
func (s *Set) watchAll(ctx context.Context, watchers *sync.WaitGroup) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.peers {
		if p.stopWatch != nil {
			continue
		}
		if !p.suspected.Load() && !p.breaker.isOpen() {
			continue
		}
		watching, stop := context.WithCancel(ctx)
		p.stopWatch = stop
		watchers.Go(func() {
			s.watch(watching, p)
			stop()
			s.mu.Lock()
			p.stopWatch = nil
			s.mu.Unlock()
		})
	}
}

// watch sends one health check to a suspected peer. If the peer's breaker is or becomes open, watch
// keeps checking, with backoff, until the peer recovers.
func (s *Set) watch(ctx context.Context, p *peer) {
	if !p.breaker.isOpen() && !p.checkSuspect(ctx) {
		return
	}
	wait := p.breaker.nextDelay()
	for work.Sleep(ctx, wait) == nil && p.breaker.isOpen() {
		start := time.Now()
		if p.checkHealth(ctx, probeTimeout) == nil {
			if p.breaker.probeSucceeded() {
				p.onRecover()
			}
			return
		}
		wait = p.breaker.nextDelay() - time.Since(start)
	}
}

// checkSuspect sends one health check to a suspected peer and reports whether that opened the
// breaker. A timeout opens it immediately; any other error counts as one failed call.
func (p *peer) checkSuspect(ctx context.Context) bool {
	p.suspected.Store(false)
	epoch := p.breaker.currentEpoch()
	err := p.checkHealth(ctx, wire.Silence)
	if err == nil || ctx.Err() != nil {
		return false
	}
	var opened bool
	if status.Code(err) == codes.DeadlineExceeded {
		opened = p.breaker.trip()
	} else {
		opened = p.breaker.failure(epoch, false)
	}
	if opened {
		p.onOpen(err)
	}
	return opened
}

// checkHealth runs a gRPC health check. A server without a health service counts as healthy.
func (p *peer) checkHealth(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	p.detector.checks.Add(1)
	defer p.detector.checks.Add(-1)
	p.startDetector()
	l, _ := leastBusy(&p.links)
	r, err := health.NewHealthClient(l).Check(ctx, &health.HealthCheckRequest{}, grpc.WaitForReady(true))
	if status.Code(err) == codes.Unimplemented {
		r, err = &health.HealthCheckResponse{Status: health.HealthCheckResponse_SERVING}, nil
	}
	if err == nil && r.GetStatus() != health.HealthCheckResponse_SERVING {
		err = fmt.Errorf("health check returned %v", r.GetStatus())
	}
	result := resultFailed
	if err == nil {
		result = resultOK
		p.detector.renew() // the peer may have been found frozen a moment ago
	}
	p.set.probes.WithLabelValues(result).Inc()
	return err
}

func (p *peer) onOpen(err error) {
	p.set.log.Warn("peer is unresponsive, failing over", "peer", p.id, "err", err)
	p.set.wake.Notify()
}

func (p *peer) onRecover() { p.set.log.Info("peer recovered", "peer", p.id) }

func (p *peer) suspect() {
	p.suspected.Store(true)
	p.set.wake.Notify()
}
