package node

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/jobs"
	"github.com/ringmod/ringmod/node/local"
)

// upstreamFunc is an upstream whose every fetch returns the function's error.
type upstreamFunc func(ctx context.Context) error

func (upstreamFunc) Offline() bool { return false }

func (f upstreamFunc) Fetch(ctx context.Context, _ target.Target, _ upstream.Validators, _ cacheapi.Options) (*upstream.Response, error) {
	return nil, f(ctx)
}

func nodeWithUpstream(t *testing.T, f upstreamFunc) *Node {
	t.Helper()
	mem := storetest.NewDisk(t)
	return New(Config{Store: mem, Documents: mem, Source: f})
}

func shutDown(n *Node) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = n.Run(ctx, 0)
}

func listOfModule(t *testing.T, i int) cacheapi.Request {
	t.Helper()
	name, err := target.Parse(fmt.Sprintf("example.com/m%d/@v/list", i))
	if err != nil {
		t.Fatal(err)
	}
	return cacheapi.Request{Target: name}
}

func TestListRequestFailsImmediatelyWhenTheDocumentFetchQueueIsFull(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := nodeWithUpstream(t, func(ctx context.Context) error {
			<-ctx.Done()
			return &cacheapi.Error{Reason: cacheapi.Slow, Err: ctx.Err()}
		})
		defer shutDown(n)
		for i := range jobs.MaxQueued {
			req := listOfModule(t, i)
			go func() { _, _ = n.Get(t.Context(), req) }()
		}
		synctest.Wait()
		start := time.Now()
		_, err := n.Get(t.Context(), listOfModule(t, jobs.MaxQueued))
		if got, took := cacheapi.ReasonOf(err), time.Since(start); got != cacheapi.Busy || took > 0 {
			t.Errorf("got %v after %v with %d refreshes waiting, want %v immediately", got, took, jobs.MaxQueued, cacheapi.Busy)
		}
	})
}

func TestPanicInAListFetchBecomesAnInternalError(t *testing.T) {
	t.Parallel()
	n := nodeWithUpstream(t, func(context.Context) error { panic("a parser's") })
	defer shutDown(n)
	if _, err := n.Get(t.Context(), listOfModule(t, 0)); cacheapi.ReasonOf(err) != cacheapi.Internal {
		t.Errorf("got %v, want an internal error", err)
	}
}

// Requests keep starting fills and list fetches while Run waits for the running ones to end. This
// must not cause a panic or a hang.
func TestNodeStopsUnderLoadAndThenRejectsMissesAsBusy(t *testing.T) {
	t.Parallel()
	for range 200 {
		n := nodeWithUpstream(t, func(context.Context) error { return &cacheapi.Error{Reason: cacheapi.NotFound} })
		stopped := make(chan struct{})
		var callers sync.WaitGroup
		for c := range 4 {
			callers.Go(func() {
				for i := 0; ; i++ {
					select {
					case <-stopped:
						return
					default:
						_, _ = n.Get(t.Context(), listOfModule(t, c<<20+i))
						shared, _ := target.Parse(fmt.Sprintf("example.com/m%d/@v/v1.0.0.info", i))
						_, _ = n.Get(t.Context(), cacheapi.Request{Target: shared}) // may join another caller's fill
					}
				}
			})
		}
		shutDown(n)
		close(stopped)
		callers.Wait()
		if _, err := n.Get(t.Context(), listOfModule(t, 1<<30)); cacheapi.ReasonOf(err) != cacheapi.Busy {
			t.Fatalf("got %v from a node that has stopped, want %v", err, cacheapi.Busy)
		}
	}
}

func TestWriteBehindRejectsWritesOnceItsWaitMethodHasBeenCalled(t *testing.T) {
	t.Parallel()
	mem := storetest.NewDisk(t)
	w := local.NewWriteBehind(mem, nil)
	var late sync.WaitGroup
	for c := range 4 {
		late.Go(func() { // simulates writes by checksum database lookups, which can outlive the node
			for i := range 2000 {
				_ = w.Put(t.Context(), fmt.Sprintf("a/%d/%d", c, i), []byte("x"), store.Proof{})
			}
		})
	}
	for range 20 {
		w.Wait()
	}
	late.Wait()
	if err := w.Put(t.Context(), "a/b", []byte("x"), store.Proof{}); cacheapi.ReasonOf(err) != cacheapi.Busy {
		t.Errorf("Put after Wait: got %v, want %v", err, cacheapi.Busy)
	}
}
