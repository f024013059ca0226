package gate

import (
	"context"
	"sync"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

// SharedWork runs each named operation once for all concurrent callers. An operation is a prefetch
// only as long as all of its callers are prefetches. The zero value is ready to use.
type SharedWork struct {
	mu   sync.Mutex
	work map[string]*operation
}

// SharedFunc is an operation of SharedWork. It must not panic.
type SharedFunc func(context.Context, cacheapi.Options) ([]byte, error)

type operation struct {
	*queuing.Op

	signalDemand context.CancelFunc // notes that a client is waiting
	done         chan struct{}
	data         []byte
	err          error
}

// Do waits for the named operation, which it starts with do unless it is running. Canceling ctx ends the
// wait. The operation then continues, unless it is queued and has no other caller.
func (s *SharedWork) Do(ctx context.Context, name string, o cacheapi.Options, do SharedFunc) ([]byte, error) {
	for {
		w := s.start(ctx, name, o, do)
		if !w.wait(ctx, o) {
			return nil, context.Cause(ctx)
		}
		if w.err == nil || !w.IsDropped() {
			return w.data, w.err
		}
	}
}

func (s *SharedWork) start(ctx context.Context, name string, o cacheapi.Options, do SharedFunc) *operation {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w := s.work[name]; w != nil {
		return w
	}
	w := &operation{signalDemand: func() {}, done: make(chan struct{})}
	if o.IsPrefetch() {
		o.Demand, w.signalDemand = context.WithCancel(context.Background())
	}
	ctx, w.Op = queuing.Share(ctx, nil)
	if s.work == nil {
		s.work = make(map[string]*operation)
	}
	s.work[name] = w
	go func() {
		defer w.Cancel(nil)
		w.data, w.err = do(ctx, o)
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.work, name)
		close(w.done)
	}()
	return w
}

// wait reports whether w has finished before ctx has ended.
func (w *operation) wait(ctx context.Context, o cacheapi.Options) bool {
	defer w.Join(ctx)()
	if o.IsPrefetch() {
		defer context.AfterFunc(o.Demand, w.signalDemand)() //nolint:contextcheck // the caller's priority is independent of ctx
	} else {
		w.signalDemand()
	}
	return work.Await(ctx, w.done)
}
