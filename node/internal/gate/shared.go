package gate

import (
	"context"
	"sync"
)

// SharedWork tracks the priority of named operations that several callers share. An operation is a
// prefetch only as long as all of its callers are prefetches. The zero value is ready to use.
type SharedWork struct {
	mu   sync.Mutex
	work map[string]*operation
}

type operation struct {
	demand       context.Context //nolint:containedctx // canceled when a client starts waiting
	signalDemand context.CancelFunc
	callers      int
}

// Join registers a caller of the named operation until leave is called. The operation should run in
// the returned context, which has the highest priority of any of the operation's callers.
func (s *SharedWork) Join(ctx context.Context, name string) (_ context.Context, leave func()) {
	s.mu.Lock()
	w := s.work[name]
	if w == nil {
		w = &operation{}
		w.demand, w.signalDemand = context.WithCancel(context.Background())
		if s.work == nil {
			s.work = make(map[string]*operation)
		}
		s.work[name] = w
	}
	w.callers++
	s.mu.Unlock()
	stop := func() bool { return true }
	if demand := demandOf(ctx); demand != nil {
		stop = context.AfterFunc(demand, w.signalDemand)
	} else {
		w.signalDemand()
	}
	return WithPrefetch(ctx, w.demand), func() {
		stop()
		s.mu.Lock()
		defer s.mu.Unlock()
		if w.callers--; w.callers == 0 {
			delete(s.work, name)
		}
	}
}
