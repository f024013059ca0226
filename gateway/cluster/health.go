package cluster

import (
	"context"

	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/ring"
)

// checkAll starts health checks in all regions if a node has timed out, so that the timeouts of
// several unresponsive regions do not add up.
func (s *search) checkAll(ctx context.Context, view *ring.View, p ring.Partition) {
	if !s.timedOut {
		return
	}
	s.timedOut = false
	for g := range s.selector.groups(view, p) {
		s.check(ctx, g)
	}
}

func (s *search) check(ctx context.Context, g group) {
	if s.checks == nil {
		s.checks = make(map[string]<-chan bool)
	}
	for _, n := range g.without(s.failed).ranks {
		if s.checks[n.id] != nil {
			continue
		}
		result := make(chan bool, 1)
		s.checks[n.id] = result
		go func() {
			defer close(result)
			defer work.Recover(ctx, s.log, "checking a node", nil)
			result <- s.cfg.Peers.Answers(ctx, n.id)
		}()
	}
}

// passesCheck waits for the node's pending health check, removes it and reports whether it passed.
// It returns true if no check is pending.
func (s *search) passesCheck(ctx context.Context, id string) bool {
	check := s.checks[id]
	if check == nil {
		return true
	}
	delete(s.checks, id)
	select {
	case ok := <-check:
		return ok
	case <-ctx.Done():
		return true // the next call returns the context's error
	}
}
