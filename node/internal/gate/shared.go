package gate

import (
	"context"
	"sync"

	"github.com/ringmod/ringmod/internal/cache/call"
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

// Join registers a caller of the named operation until leave is called. The operation should run with
// the returned options, which have the highest priority of any of the operation's callers.
func (s *SharedWork) Join(o call.Options, name string) (_ call.Options, leave func()) {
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
	if o.IsPrefetch() {
		stop = context.AfterFunc(o.Demand, w.signalDemand)
	} else {
		w.signalDemand()
	}
	o.Demand = w.demand
	return o, func() {
		stop()
		s.mu.Lock()
		defer s.mu.Unlock()
		if w.callers--; w.callers == 0 {
			delete(s.work, name)
		}
	}
}
