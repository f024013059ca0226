package hostlimit

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
	"github.com/ringmod/ringmod/ring"
)

func TestPartsOfALimitAddUpToIt(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 0))
	for _, nodes := range []int{1, 3, 6, 13} {
		var members []ring.Member
		for i := range nodes {
			members = append(members, ringtest.Node(fmt.Sprint("n", i), fmt.Sprint("r", r.IntN(3))))
		}
		view := ringtest.View(t, members...)
		for total := nodes; total < 200; total++ {
			sum, least := 0, total
			for _, m := range members {
				part := Divide(view, m.ID, total)
				sum, least = sum+part, min(least, part)
			}
			if sum != total || least < 1 {
				t.Fatalf("%d nodes get %d of %d requests, and one gets %d", nodes, sum, total, least)
			}
		}
	}
}

func TestOnlyDefaultLimitsHaveAMinimumPerNode(t *testing.T) {
	t.Parallel()
	own := map[string]Limits{"a.test": {AtOnce: 80}}
	for _, test := range []struct {
		cfg     Config
		kind    Kind
		slots   int
		setting string
	}{
		{Config{}, Proxy, 16, flagRequests},
		{Config{}, Repository, 4, flagLimits},
		{Config{AtOnce: 48}, Proxy, 6, flagRequests},
		{Config{AtOnce: 16}, Repository, 2, flagRequests},
		{Config{AtOnce: 800}, Repository, 4, flagLimits},
		{Config{AtOnce: 800, ProcessLimit: 100}, Proxy, 100, flagRequests},
		{Config{AtOnce: 800, ProcessLimit: 50}, Proxy, 50, openFileLimit},
		{Config{AtOnce: 8, Hosts: own}, Repository, 10, flagLimits},
		{Config{Hosts: own}, Proxy, 10, flagLimits},
	} {
		test.cfg.Share = func() float64 { return 1.0 / 8 }
		if got := New(test.cfg).Host("a.test:443", test.kind).report().Queue; got.Slots != test.slots || got.Setting != test.setting {
			t.Errorf("%+v: got %+v", test, got)
		}
	}
}

// requestAs waits for a slot and a turn like a client's fill, and then calls send.
func requestAs(ctx context.Context, h *Host, client queuing.Client, send func()) error {
	return requestWith(ctx, h, client, cacheapi.Options{}, send)
}

func requestWith(ctx context.Context, h *Host, client queuing.Client, o cacheapi.Options, send func()) error {
	ctx, _ = queuing.Start(ctx, client, nil)
	leave, err := h.Enter(ctx, false, time.Now(), o)
	if err != nil {
		return err
	}
	defer leave()
	if err = h.Turn(ctx, time.Now(), o); err == nil {
		send()
	}
	return err
}

func TestClientsTakeTurnsForTheRateOfAllPortsWithoutFailing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := New(Config{Hosts: map[string]Limits{"a.test": {Rate: 1}}})
		hosts, start := []*Host{s.Host("a.test", Repository), s.Host("a.test:443", Repository)}, time.Now()
		var bot sync.WaitGroup
		for i := range 100 {
			bot.Go(func() {
				if err := requestAs(t.Context(), hosts[i%2], 1, func() {}); err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		if got := hosts[0].report().Queue; got.Queued != 99 || got.Active != 0 || !got.RateLimited || got.Setting != flagLimits {
			t.Errorf("got %+v, want 99 requests that wait for the rate", got)
		}
		if got := s.Reports(2); len(got) > 1 && got[1].Queue.Queued > 0 {
			t.Errorf("the queue is reported twice: %+v", got)
		}
		if err := requestAs(t.Context(), hosts[0], 2, func() {}); err != nil || time.Since(start) > 3*time.Second {
			t.Errorf("another client got %v after %v, want its turn within 3s", err, time.Since(start))
		}
		if bot.Wait(); time.Since(start) != 100*time.Second {
			t.Errorf("101 requests took %v, want 100s", time.Since(start))
		}
	})
}

func TestQueueFailsOnlyIfTheHostStopsResponding(t *testing.T) {
	t.Parallel()
	for _, responds := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			h := New(Config{AtOnce: 3}).Host("a.test", Proxy)
			var requests sync.WaitGroup
			var failed atomic.Int32
			for i := range 100 {
				requests.Go(func() {
					err := requestAs(t.Context(), h, 1, func() {
						began := time.Now()
						if <-time.After(70 * time.Second); responds {
							h.Answered()
						} else {
							h.Failed(fmt.Sprint(i), began, true, &cacheapi.Error{Reason: cacheapi.Slow})
						}
					})
					if cacheapi.ReasonOf(err) == cacheapi.Slow {
						failed.Add(1)
					}
				})
			}
			requests.Wait()
			if got := failed.Load(); (responds && got > 0) || (!responds && got < 95) {
				t.Errorf("the host responds: %v: %d of 100 requests failed in the queue", responds, got)
			}
		})
	}
}

func TestQueueOutlastsOnlyABriefOutage(t *testing.T) {
	t.Parallel()
	for outage, survives := range map[time.Duration]bool{10 * time.Second: true, time.Hour: false} {
		synctest.Test(t, func(t *testing.T) {
			h, start := New(Config{AtOnce: 3}).Host("a.test", Proxy), time.Now()
			var requests sync.WaitGroup
			var unsent atomic.Int32
			for i := range 30 {
				requests.Go(func() {
					err := requestAs(t.Context(), h, 1, func() {
						if <-time.After(time.Second); time.Since(start) > outage {
							h.Answered()
						} else {
							h.Failed(fmt.Sprint(i), time.Now(), false, &cacheapi.Error{Reason: cacheapi.Broken})
						}
					})
					if err != nil {
						unsent.Add(1)
					}
				})
			}
			if requests.Wait(); (unsent.Load() == 0) != survives || time.Since(start) > 30*time.Second {
				t.Errorf("outage of %v: %d requests were not sent after %v", outage, unsent.Load(), time.Since(start))
			}
		})
	}
}

func TestMetricsNameTheHostAndSettingOfAQueue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := New(Config{AtOnce: 2})
		for range 5 {
			go func() { _ = requestAs(t.Context(), s.Host("a.test", Proxy), 1, func() { <-t.Context().Done() }) }()
		}
		<-time.After(20 * time.Second)
		got := map[string]float64{}
		s.collect(func(name, _ string, value float64, labels ...string) { got[fmt.Sprint(name, labels)] = value })
		for series, want := range map[string]float64{
			"queued_requests[host a.test]": 3, "slots_in_use[host a.test]": 2, "slots[host a.test]": 2,
			"longest_wait_seconds[host setting a.test --host-requests]": 20,
		} {
			if got["ringmod_upstream_host_"+series] != want {
				t.Errorf("got %v, want %s = %v", got, series, want)
			}
		}
	})
}

func TestWaitForOneRepositoryIsReportedOnlyIfTheRateCausesIt(t *testing.T) {
	t.Parallel()
	for duration, want := range map[time.Duration]bool{0: true, time.Hour: false} {
		synctest.Test(t, func(t *testing.T) {
			h := New(Config{Rate: 1}).Host("a.test", Repository)
			for range 50 {
				go func() {
					_ = requestWith(t.Context(), h, 1, cacheapi.Options{Group: "repository"}, func() { _ = work.Sleep(t.Context(), duration) })
				}()
			}
			<-time.After(20 * time.Second)
			synctest.Wait()
			if got := h.report().Queue; (got.LongestWait >= 20*time.Second) != want {
				t.Errorf("requests of %v: got %+v", duration, got)
			}
		})
	}
}
