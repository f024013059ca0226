package age

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	maxFlights    = 4096
	flightTimeout = 5 * time.Minute // apart from the time in queues
	cacheSize     = 100_000         // versions
)

// flights runs each distinct request once, and continues it after its callers have left.
type flights[T any] struct {
	log *slog.Logger

	mu      sync.Mutex
	running map[string]*flight[T]
	stopped bool
}

type flight[T any] struct {
	op     *queuing.Op
	cancel context.CancelFunc
	done   chan struct{}
	value  T
	err    error
}

func newFlights[T any](log *slog.Logger) *flights[T] {
	return &flights[T]{log: log, running: make(map[string]*flight[T])}
}

// join returns the flight for req, and starts it with do if there is none.
func (fs *flights[T]) join(ctx context.Context, req *ringmodv1.AgesRequest, do func(context.Context) (T, error)) *flight[T] {
	key := fmt.Sprintln(req.GetCachedOnly(), req.GetDownload(), req.GetPrivate(), req.GetBackground(), req.GetModule(), strings.Join(req.GetVersions(), "\x00"))
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if f := fs.running[key]; f != nil {
		return f
	}
	f := &flight[T]{done: make(chan struct{})}
	ctx, f.op = queuing.Fork(context.WithoutCancel(ctx))
	if fs.stopped || len(fs.running) >= maxFlights {
		f.err = unavailable("too many requests for the ages of versions, or the server is stopping", nil)
		close(f.done)
		return f
	}
	ctx, f.cancel = queuing.WithTimeout(ctx, flightTimeout)
	fs.running[key] = f
	go func() {
		defer close(f.done)
		defer func() {
			fs.mu.Lock()
			defer fs.mu.Unlock()
			delete(fs.running, key)
			f.cancel()
		}()
		defer work.Recover(ctx, fs.log, "dating versions", &f.err)
		if f.value, f.err = do(ctx); f.err != nil && ctx.Err() != nil {
			f.err = unavailable("dating the versions of "+req.GetModule()+" did not finish; try again", f.err)
		}
	}()
	return f
}

// stop cancels all flights and refuses new ones.
func (fs *flights[T]) stop() {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.stopped = true
	for _, f := range fs.running {
		f.cancel()
	}
}

func unavailable(text string, cause error) error {
	return &cacheapi.Error{Reason: cacheapi.Busy, RetryAfter: 5 * time.Second, Text: text, Err: cause}
}
