package cluster

import (
	"context"

	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/ring"
)

// checkAll is check for all regions, once one has ended in silence.
func (s *search) checkAll(ctx context.Context, view *ring.View, p ring.Partition) {
	if !s.timedOut {
		return
	}
	s.timedOut = false
	for g := range s.selector.groups(view, p) {
		s.check(ctx, g)
	}
}

// check begins health checks of the nodes of g that have none yet.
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

// answers reports whether a node may be asked: not if its check has found it silent. One
// that has passed counts as well from then on.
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
		return true // the next call says so
	}
}
