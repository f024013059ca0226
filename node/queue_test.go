package node_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work/queuing"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/jobs"
)

func asClient(ctx context.Context, client queuing.Client) context.Context {
	ctx, _ = queuing.Start(ctx, client, nil)
	return ctx
}

// requestMods requests the first count files of manyMods concurrently. The result waits for their errors.
func requestMods(ctx context.Context, n *node.Node, count int) (wait func() []error) {
	var requests sync.WaitGroup
	errs := make([]error, count)
	for i := range count {
		requests.Go(func() {
			_, _, errs[i] = read(ctx, n, cacheapi.Request{Target: target.MustParse(fmt.Sprintf("example.com/m%04d/@v/v1.0.0.mod", i))})
		})
	}
	synctest.Wait()
	return func() []error {
		requests.Wait()
		return errs
	}
}

func TestFillsWaitForAsLongAsTheQueueAdvances(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newScripted(manyMods(100))
		s.delay = time.Minute
		n, _ := newNode(t, node.Config{Source: s.behindClient(t, 1), Fills: 1})
		if err := errors.Join(requestMods(t.Context(), n, 100)()...); err != nil {
			t.Error(err)
		}
	})
}

func TestQueuedFillsAreDroppedWhenTheirClientLeaves(t *testing.T) {
	t.Parallel()
	for _, forwarded := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := newScripted(manyMods(20))
			s.delay = 2 * time.Second
			cfg := node.Config{Source: s.behindClient(t, 2), Fills: 2}
			if forwarded {
				cfg = node.Config{Source: newScripted(nil), Peers: remoteCoordinator(t, cfg)}
			}
			n, _ := newNode(t, cfg)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			requestMods(ctx, n, 20)()
			<-time.After(time.Minute)
			if len(s.fetched) != 2 || n.Fills() != 0 {
				t.Errorf("forwarded %v: %d files fetched and %d fills left, want only the 2 that had started", forwarded, len(s.fetched), n.Fills())
			}
			if err := errors.Join(requestMods(t.Context(), n, 20)()...); err != nil {
				t.Errorf("forwarded %v: a later client: %v", forwarded, err)
			}
		})
	}
}

func TestQueuedRefreshDoesNotCauseAStaleList(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, req := newScripted(manyMods(50)), cacheapi.Request{Target: target.MustParse(listName)}
		s.delay, s.bodies[listName] = 2*time.Second, []byte("v1.0.0\n")
		n, _ := newNode(t, node.Config{Source: s.behindClient(t, 1), Fills: 1})
		if _, _, err := read(t.Context(), n, req); err != nil {
			t.Fatal(err)
		}
		const want = "v1.0.0\nv1.1.0\n"
		s.set(func() { s.bodies[listName] = []byte(want) })
		<-time.After(2 * time.Minute)
		defer requestMods(t.Context(), n, 50)()
		if got, obj, err := read(t.Context(), n, req); err != nil || string(got) != want || obj.Stale {
			t.Errorf("got %q, %+v, %v, want the fresh list", got, obj, err)
		}
	})
}

func TestFullQueueRefusesOnlyTheClientWithTheMostRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newScripted(manyMods(jobs.MaxQueued))
		s.delay, s.bodies[listName] = time.Second, []byte("v1.0.0\n")
		n, _ := newNode(t, node.Config{Source: s})
		bot, stop := context.WithCancel(asClient(t.Context(), 1))
		wait, start := requestMods(bot, n, jobs.MaxQueued), time.Now()
		_, _, err := read(asClient(t.Context(), 2), n, cacheapi.Request{Target: target.MustParse(listName)})
		if err != nil || time.Since(start) != s.delay {
			t.Errorf("another client got %v after %v, want the list after %v", err, time.Since(start), s.delay)
		}
		stop()
		if refused := slices.DeleteFunc(wait(), func(err error) bool { return !errors.Is(err, jobs.ErrTooMany) }); len(refused) != 1 {
			t.Errorf("%d requests of the bot were refused, want 1", len(refused))
		}
	})
}
