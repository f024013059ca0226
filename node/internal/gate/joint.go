package gate

import (
	"context"
	"sync"
)

// Joint knows of work that is done once for several callers, by its name, whether a client waits for
// it: as soon as one waits for what any of them does. The zero value is ready for use.
type SharedWork struct {
	mu   sync.Mutex
	work map[string]*operation
}

type operation struct {
	demand       context.Context    //nolint:containedctx // ends when a client waits
	signalDemand context.CancelFunc // ends wanted
	callers      int
}

// Join notes that the work of ctx waits for name, or does it, until leave. The context that it returns
// is one to do the work of name in.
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
