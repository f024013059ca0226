package gate

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
)

// recordingGate is a Gate that records the names of admitted jobs.
type recordingGate struct {
	*Gate
	admitted []string
}

// start queues a job that keeps its slot until the returned function is called.
func (g *recordingGate) start(ctx context.Context, o cacheapi.Options, name string, large bool) (leave func()) {
	ctx, cancel := context.WithCancel(ctx)
	stay := make(chan struct{})
	go func() {
		leave, err := g.Enter(ctx, large, o)
		if err != nil {
			return
		}
		g.admitted = append(g.admitted, name)
		<-stay
		leave()
	}()
	synctest.Wait()
	return func() {
		cancel()
		close(stay)
		synctest.Wait()
	}
}

func count(names []string, name string) (n int) {
	for _, got := range names {
		if got == name {
			n++
		}
	}
	return n
}

func TestPrefetchesLeaveSlotsFreeForClients(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		limit                      int
		small, large               int // prefetches admitted to an idle gate
		smallClients, largeClients int // client jobs admitted after those
	}{
		{48, 36, 35, 12, 4}, {8, 6, 5, 2, 1}, {4, 3, 2, 1, 1}, {2, 1, 0, 1, 1}, {1, 0, 0, 1, 1},
	} {
		for _, large := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				g := &recordingGate{Gate: Fixed(Limits{Slots: test.limit})}
				var leave []func()
				for range 60 {
					leave = append(leave, g.start(t.Context(), prefetch(t.Context()), "ahead", large))
				}
				for range 60 {
					leave = append(leave, g.start(t.Context(), cacheapi.Options{}, "client", large))
				}
				want := [2]int{test.small, test.smallClients}
				if large {
					want = [2]int{test.large, test.largeClients}
				}
				if got := [2]int{count(g.admitted, "ahead"), count(g.admitted, "client")}; got != want {
					t.Errorf("%d slots, large %v: admitted %v, want %v", test.limit, large, got, want)
				}
				for _, release := range leave {
					release()
				}
				if !g.Idle() {
					t.Error("a slot was not released")
				}
			})
		}
	}
}

func TestClientJobsAreAdmittedBeforePrefetches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := Fixed(Limits{Slots: 1, ShortJobs: true})
		leave, _ := g.Enter(t.Context(), false, cacheapi.Options{})
		var admitted []string
		start := func(o cacheapi.Options, name string, large bool) {
			go func() {
				leave, _ := g.Enter(t.Context(), large, o)
				admitted = append(admitted, name)
				leave()
			}()
			synctest.Wait()
		}
		demand, signalDemand := context.WithCancel(t.Context())
		start(prefetch(t.Context()), "ahead", false)
		start(prefetch(demand), "wanted", true)
		start(cacheapi.Options{}, "large", true)
		start(cacheapi.Options{}, "small", false)
		signalDemand()
		synctest.Wait()
		leave()
		synctest.Wait()
		if want := []string{"large", "small", "wanted", "ahead"}; !slices.Equal(admitted, want) {
			t.Errorf("admitted in order %v, want %v", admitted, want)
		}
	})
}

func TestPrefetchIsRejectedIfTheGateHasOnlyOneSlot(t *testing.T) {
	t.Parallel()
	g := Fixed(Limits{Slots: 1})
	if _, err := g.Enter(t.Context(), false, cacheapi.Options{Purpose: purpose.Prefetch, Demand: t.Context()}); !errors.Is(err, ErrNoPrefetchSlots) {
		t.Errorf("got %v, want %v", err, ErrNoPrefetchSlots)
	}
}

func TestSharedOperationStopsBeingAPrefetchOnceAClientWaitsForIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var shared SharedWork
		options, finish := map[string]cacheapi.Options{}, make(chan struct{})
		join := func(o cacheapi.Options, name string) cacheapi.Options {
			go func() {
				_, _ = shared.Do(t.Context(), name, o, func(_ context.Context, o cacheapi.Options) ([]byte, error) {
					options[name] = o
					<-finish
					return nil, nil
				})
			}()
			synctest.Wait()
			return options[name]
		}
		work := join(cacheapi.Options{Purpose: purpose.Prefetch, Demand: t.Context()}, "a")
		later, signalDemand := context.WithCancel(t.Context())
		join(cacheapi.Options{Purpose: purpose.Prefetch, Demand: later}, "a")
		if !work.IsPrefetch() {
			t.Error("not a prefetch, although no client is waiting")
		}
		signalDemand()
		synctest.Wait()
		if work.IsPrefetch() {
			t.Error("still a prefetch, although a client waits for one caller")
		}
		other := join(cacheapi.Options{}, "b")
		if other.IsPrefetch() {
			t.Error("a client's own work is a prefetch")
		}
		close(finish)
		synctest.Wait()
		if len(shared.work) != 0 {
			t.Error("an operation remains after all callers left")
		}
	})
}

func prefetch(demand context.Context) cacheapi.Options {
	return cacheapi.Options{Purpose: purpose.Prefetch, Demand: demand}
}
