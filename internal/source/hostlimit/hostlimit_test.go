package hostlimit

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/outcomes"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/ring"
)

// soon returns a deadline 10 s from now, the default time allowed for retries.
func soon() time.Time { return time.Now().Add(10 * time.Second) }

// wantTurn fails the test unless a request to h is allowed immediately.
func wantTurn(t *testing.T, h *Host) {
	t.Helper()
	start := time.Now()
	if err := h.Turn(t.Context(), soon(), cacheapi.Options{}); err != nil || time.Since(start) > 0 {
		t.Fatalf("Turn returned after %v with %v, want immediate success", time.Since(start), err)
	}
}

// wantRefusal fails the test unless a request to h is rejected immediately with the given reason,
// text and retry delay.
func wantRefusal(t *testing.T, h *Host, reason cacheapi.Reason, text string, left time.Duration) {
	t.Helper()
	start := time.Now()
	err := h.Turn(t.Context(), soon(), cacheapi.Options{})
	e, ok := errors.AsType[*cacheapi.Error](err)
	if !ok || e.Reason != reason || e.Source != h.Name() || !strings.Contains(e.Text, text) || e.RetryAfter != left || time.Since(start) > 0 {
		t.Fatalf("got %#v after %v, want an immediate %v with %q and RetryAfter %v", err, time.Since(start), reason, text, left)
	}
}

func TestRequestsPauseWhileThrottledAndResumeWithoutABurst(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := New(Config{Rate: 10}).Host("Proxy.test", Proxy)
		for range 5 {
			wantTurn(t, h)
		}
		if got := h.Refused(30*time.Second, true, "429 Too Many Requests"); got != 30*time.Second {
			t.Errorf("throttled for %v, want 30s", got)
		}
		h.Answered() // a response to a request that was already in flight
		wantRefusal(t, h, cacheapi.Busy, "429 Too Many Requests", 30*time.Second)
		if _, err := h.Enter(t.Context(), false, soon(), cacheapi.Options{}); cacheapi.ReasonOf(err) != cacheapi.Busy {
			t.Errorf("Enter on a throttled host returned %v", err)
		}
		time.Sleep(25 * time.Second)
		start := time.Now()
		var perSecond [5]int // the last 5 s of throttling end before the deadline, so Turn waits
		for {
			if err := h.Turn(t.Context(), soon(), cacheapi.Options{}); err != nil {
				t.Fatal(err)
			}
			second := int(time.Since(start)/time.Second) - 5
			if second < 0 {
				t.Fatalf("a request was allowed after %v", time.Since(start))
			}
			if second == len(perSecond) {
				break
			}
			perSecond[second]++
		}
		if perSecond[0] > 6 || perSecond[4] != 10 {
			t.Errorf("requests in each second after the pause: %v, want a gradual rise to the limit of 10", perSecond)
		}
		h.Answered()
		if got := h.current(); got.State != OK {
			t.Errorf("state after a response is %v, want ok", got.State)
		}
	})
}

func TestShorterRetryAfterDoesNotShortenThrottling(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := New(Config{}).Host("a", Proxy)
		h.Refused(time.Minute, true, "long")
		h.Refused(time.Second, true, "short")
		wantRefusal(t, h, cacheapi.Busy, "long", time.Minute)
		if got := h.Refused(48*time.Hour, true, "longer"); got != time.Hour {
			t.Errorf("throttled for %v, want %v", got, time.Hour)
		}
	})
}

func TestThrottlingWithoutRetryAfterBacksOffExponentially(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := New(Config{}).Host("a", Proxy)
		for _, seconds := range []int{1, 2, 4, 8, 15, 15} {
			want := time.Duration(seconds) * time.Second
			if err := h.Turn(t.Context(), soon(), cacheapi.Options{}); err != nil {
				t.Fatal(err)
			}
			if got := h.Refused(0, false, "429"); got != want {
				t.Errorf("throttled for %v, want %v", got, want)
			}
			h.Refused(0, false, "429") // a concurrent request must not advance the backoff
			time.Sleep(throttleBackoff.Max)
		}
		h.Answered()
		if got := h.Refused(0, false, "429"); got != time.Second {
			t.Errorf("after a success, throttled for %v, want 1s", got)
		}
	})
}

// markDown reports enough connection failures to mark h down.
func markDown(h *Host, err *cacheapi.Error) {
	for _, request := range []string{"a", "b", "c"} {
		h.Failed(request, time.Now(), false, err)
	}
}

func TestHostIsDownAfterThreeDifferentRequestsFailToConnect(t *testing.T) {
	t.Parallel()
	connErr := &cacheapi.Error{Reason: cacheapi.Broken, Source: "a", Text: "connection refused"}
	fail := func(request string, connected bool) func(*Host) {
		return func(h *Host) { h.Failed(request, time.Now(), connected, connErr) }
	}
	for name, test := range map[string]struct {
		steps []func(*Host)
		want  State
	}{
		"one request, often":               {[]func(*Host){fail("a", false), fail("a", false), fail("a", false), fail("a", false)}, OK},
		"two requests":                     {[]func(*Host){fail("a", false), fail("b", false), fail("a", false)}, OK},
		"three requests":                   {[]func(*Host){fail("a", false), fail("b", false), fail("c", false)}, Down},
		"three with a response in between": {[]func(*Host){fail("a", false), fail("b", false), (*Host).Answered, fail("c", false)}, OK},
		"three that had a connection":      {[]func(*Host){fail("a", true), fail("b", true), fail("c", true), fail("d", true)}, OK},
		"one of three had a connection":    {[]func(*Host){fail("a", false), fail("b", false), fail("c", true), fail("d", false)}, OK},
		"down, and a connection since":     {[]func(*Host){fail("a", false), fail("b", false), fail("c", false), pause, fail("d", true)}, OK},
		"down, and no connection since":    {[]func(*Host){fail("a", false), fail("b", false), fail("c", false), pause, fail("a", false)}, Down},
		"three unnamed requests":           {[]func(*Host){unnamed, pause, unnamed, pause, unnamed}, Down},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := New(Config{}).Host("a", Proxy)
			for _, step := range test.steps {
				step(h)
			}
			if got := h.current().State; got != test.want {
				t.Errorf("%s: the host is %v, want %v", name, got, test.want)
			}
		})
	}
}

func pause(*Host)     { time.Sleep(time.Minute) }
func unnamed(h *Host) { h.Unreachable(time.Now(), &cacheapi.Error{Reason: cacheapi.Broken}) }

// Host.Pass is used to follow a proxy's redirect to an object store. The original request has
// already been counted against the proxy's rate limit.
func TestHostPassSkipsTheRateLimitButNotTheBackoff(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := New(Config{Rate: 1}).Host("store", Repository)
		for range 100 {
			if err := h.Pass(t.Context(), soon(), cacheapi.Options{}); err != nil {
				t.Fatal(err)
			}
		}
		markDown(h, &cacheapi.Error{Reason: cacheapi.Broken, Source: "store", Text: "connection refused"})
		if err := h.Pass(t.Context(), soon(), cacheapi.Options{}); cacheapi.ReasonOf(err) != cacheapi.Broken {
			t.Errorf("Pass on a host that is down returned %v", err)
		}
		time.Sleep(outcomes.MinBackoff)
		for range 3 { // Pass never starts a probe, which would block other requests until its outcome is reported
			if err := h.Pass(t.Context(), soon(), cacheapi.Options{}); err != nil {
				t.Error(err)
			}
		}
		if h.Refused(time.Minute, true, "503 Slow Down"); cacheapi.ReasonOf(h.Pass(t.Context(), soon(), cacheapi.Options{})) != cacheapi.Busy {
			t.Error("Pass on a throttled host did not return Busy")
		}
	})
}

func TestDownHostIsProbedByOneRequestAtATime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := New(Config{}).Host("a", Proxy)
		connErr := &cacheapi.Error{Reason: cacheapi.Broken, Source: "a", Text: "connection refused"}
		wantTurn(t, h)
		markDown(h, connErr)
		h.Failed("d", time.Now(), false, connErr) // a concurrent request must not advance the backoff
		for _, seconds := range []int{1, 2, 4, 8, 16, 30, 30} {
			left := time.Duration(seconds) * time.Second
			wantRefusal(t, h, cacheapi.Broken, "connection refused", left)
			time.Sleep(left)
			wantTurn(t, h)
			if h.Patient() {
				t.Error("requests to a host that is down are retried")
			}
			wantRefusal(t, h, cacheapi.Broken, "connection refused", outcomes.MinBackoff) // while the probe is in flight
			time.Sleep(3 * time.Second)
			h.Failed("a", time.Now().Add(-3*time.Second), false, connErr)
		}
		time.Sleep(outcomes.MaxBackoff)
		wantTurn(t, h)
		h.Dropped() // the probe was canceled, so the next request becomes the probe
		wantTurn(t, h)
		h.Answered()
		wantTurn(t, h)
		wantTurn(t, h)
	})
}

func TestFailuresDoNotMarkAHostDownIfItRespondedMeanwhile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := New(Config{}).Host("a", Proxy)
		wantTurn(t, h)
		began := time.Now()
		time.Sleep(10 * time.Second)
		wantTurn(t, h)
		h.Answered()
		time.Sleep(10 * time.Second)
		for _, request := range []string{"a", "b", "c"} {
			h.Failed(request, began, false, &cacheapi.Error{Reason: cacheapi.Slow, Text: "no connection within 20s"})
		}
		wantTurn(t, h)
	})
}

func TestRequestRateDependsOnTheHostKindAndTheNodesShareOfTheLimit(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		kind  Kind
		share float64
		want  int // requests in 10 s, including the initial burst
	}{{Proxy, 1, 1100}, {Proxy, 0.2, 220}, {Repository, 1, 220}, {Repository, 0.02, 5}} {
		synctest.Test(t, func(t *testing.T) {
			h := New(Config{Rate: 100, Share: func() float64 { return test.share }}).Host("a", test.kind)
			var group sync.WaitGroup
			var mu sync.Mutex
			got := 0
			end := time.Now().Add(10 * time.Second)
			for range 20 {
				group.Go(func() {
					for h.Turn(t.Context(), end, cacheapi.Options{}) == nil {
						mu.Lock()
						got++
						mu.Unlock()
					}
				})
			}
			group.Wait()
			if got < test.want*9/10-1 || got > test.want+1 {
				t.Errorf("%+v: %d requests, want about %d", test, got, test.want)
			}
		})
	}
}

func TestConcurrencyLimitReservesSlotsForSmallRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var shareDivisor atomic.Int32 // the node's share of the concurrency limit is 1/shareDivisor
		shareDivisor.Store(2)
		h := New(Config{AtOnce: 16, Share: func() float64 { return 1 / float64(shareDivisor.Load()) }}).Host("a", Proxy)
		var mu sync.Mutex
		active := map[bool]int{}
		enter := func(large bool) {
			leave, err := h.Enter(t.Context(), large, soon(), cacheapi.Options{})
			if err != nil {
				return
			}
			mu.Lock()
			active[large]++
			mu.Unlock()
			defer leave()
			time.Sleep(time.Second)
			mu.Lock()
			active[large]--
			mu.Unlock()
		}
		for range 20 {
			go enter(true)
		}
		count := func() (large, small int) {
			synctest.Wait()
			mu.Lock()
			defer mu.Unlock()
			return active[true], active[false]
		}
		if got, _ := count(); got != 5 {
			t.Errorf("%d concurrent large requests, want 5 of 8 slots, because the sixth is for another client", got)
		}
		for range 20 {
			go enter(false)
		}
		if _, got := count(); got != 3 {
			t.Errorf("%d small requests alongside 5 large ones, want 3", got)
		}
		shareDivisor.Store(4)
		time.Sleep(1500 * time.Millisecond)
		if large, small := count(); large+small != 4 {
			t.Errorf("%d concurrent requests after the share was halved, want 4", large+small)
		}
		time.Sleep(time.Minute)
		if !h.queue.slots.Idle() {
			t.Error("slots were not released")
		}
	})
}

func TestEnterStopsWaitingForASlotWhenItsContextExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := New(Config{AtOnce: 1}).Host("a", Proxy)
		leave, err := h.Enter(t.Context(), false, soon(), cacheapi.Options{})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := h.Enter(ctx, false, soon(), cacheapi.Options{}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("waiting ended with %v", err)
		}
		leave()
		leave()
		if !h.queue.slots.Idle() {
			t.Error("a canceled request still holds a slot")
		}
	})
}

func TestHostStatesReportedByPeersAreMergedWithTheLocalState(t *testing.T) {
	t.Parallel()
	throttled := Hold{Host: "a", State: Held, Left: time.Minute, Error: &cacheapi.Error{Reason: cacheapi.Busy, Source: "a", Text: "429"}}
	down := Hold{Host: "a", State: Down, Left: time.Minute, Error: &cacheapi.Error{Reason: cacheapi.Broken, Source: "a", Text: "refused"}}
	for name, test := range map[string]struct {
		before  func(h *Host)
		reports []Hold
		want    State
		left    time.Duration
	}{
		"throttled":                               {func(*Host) {}, []Hold{throttled}, Held, time.Minute},
		"throttled despite a recent response":     {(*Host).Answered, []Hold{throttled}, Held, time.Minute},
		"peers cannot lift throttling":            {func(*Host) {}, []Hold{throttled, {Host: "a"}}, Held, time.Minute},
		"throttled outranks down":                 {func(*Host) {}, []Hold{throttled, down}, Held, time.Minute},
		"throttled after down":                    {func(*Host) {}, []Hold{down, throttled}, Held, time.Minute},
		"down is trusted briefly":                 {func(*Host) {}, []Hold{down}, Down, outcomes.MaxPeerBackoff},
		"down is ignored after a recent response": {(*Host).Answered, []Hold{down}, OK, 0},
		"down, and up again":                      {func(*Host) {}, []Hold{down, {Host: "a"}}, Down, 0},
		"a shorter delay is ignored":              {func(h *Host) { h.Refused(2*time.Minute, true, "") }, []Hold{throttled}, Held, 2 * time.Minute},
		"a report without an error is ignored":    {func(*Host) {}, []Hold{{Host: "a", State: Held, Left: time.Minute}}, OK, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := New(Config{})
			h := s.Host("a", Proxy)
			test.before(h)
			s.Learn(time.Now(), test.reports)
			if got := h.current(); got.State != test.want || got.Left != test.left {
				t.Errorf("%s: it is %v for %v, want %v for %v", name, got.State, got.Left, test.want, test.left)
			}
		})
	}
}

func TestFullHostTableKeepsProxiesAndThrottledHosts(t *testing.T) {
	t.Parallel()
	s := New(Config{})
	proxy, throttled := s.Host("proxy", Proxy), s.Host("held", Repository)
	throttled.Refused(time.Hour, true, "429")
	for i := range 2 * maxHosts {
		s.Host(fmt.Sprint("made-up-", i), Repository)
	}
	if got := len(s.all()); got > maxHosts {
		t.Errorf("%d hosts are kept, want at most %d", got, maxHosts)
	}
	if s.Host("PROXY", Repository) != proxy || s.Host("held", Repository) != throttled {
		t.Error("a proxy or throttled host was evicted")
	}
}

func TestFailingHostsAreReportedBeforeTheBusiestHosts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := New(Config{})
		for name, n := range map[string]int{"few": 2, "many": 20, "unused": 0, "down": 1} {
			h := s.Host(name, Proxy)
			for range n {
				wantTurn(t, h)
			}
		}
		markDown(s.Host("down", Proxy), &cacheapi.Error{Reason: cacheapi.Broken, Source: "down", Text: "refused"})
		var got []string
		for _, r := range s.Reports(2) {
			got = append(got, fmt.Sprintf("%s %v %d %.1f %q", r.Host, r.State, r.Requests, r.Rate, r.Trouble))
		}
		if got, want := strings.Join(got, "; "), `down down 1 0.1 "down: refused"; many ok 20 2.0 ""`; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	})
}

func TestRegionsInRemoteFetchModeShareATenthOfTheUpstreamLimits(t *testing.T) {
	t.Parallel()
	remote := func(id string) ring.Member { return ringtest.Node(id, id).WithFetch(ring.FetchRemote) }
	view := ringtest.View(t, ringtest.Node("a", "a"), ringtest.Node("b", "b").WithFetch(ring.FetchLocal), remote("c"), remote("d"))
	for id, want := range map[string]float64{"a": 0.45, "b": 0.45, "c": 0.05, "d": 0.05} {
		if got := Share(view, id); got != want {
			t.Errorf("share of %s: %v, want %v", id, got, want)
		}
	}
	if got := Share(ringtest.View(t, remote("c"), remote("d")), "c"); got != 0.5 {
		t.Errorf("share among remote regions only: %v, want 0.5", got)
	}
}

func TestUpstreamLimitsAreSplitByRegionAndThenByNodeWeight(t *testing.T) {
	t.Parallel()
	a1, a2, b1 := ringtest.Node("a1", "a"), ringtest.Node("a2", "a"), ringtest.Node("b1", "b")
	a2.Weight, b1.Weight = 3, 2
	view := ringtest.View(t, a1, a2, b1)
	for id, want := range map[string]float64{"a1": 0.125, "a2": 0.375, "b1": 0.5, "stranger": 1} {
		if got := Share(view, id); got != want {
			t.Errorf("share of %s: %v, want %v", id, got, want)
		}
	}
	if got := Share(nil, "a1"); got != 1 {
		t.Errorf("share without a view: %v", got)
	}
	if got := ShareOfGateway(view); got != 0.25 {
		t.Errorf("share of a gateway beside three nodes: %v", got)
	}
}

func TestHostGetsTheFallbackMetricLabelWhenTheLabelCountIsAtMaxInt32(t *testing.T) {
	t.Parallel()
	s := New(Config{})
	s.labels.Store(math.MaxInt32)
	h := &Host{set: s, name: "code.test", queue: &queue{}}
	h.Answered()
	if got := h.label(); got != otherHost {
		t.Errorf("got label %q beyond the limit, want %q", got, otherHost)
	}
}
