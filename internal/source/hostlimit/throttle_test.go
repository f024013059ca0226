package hostlimit

import (
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

// refuseOnce sends one request that the host refuses with the given delay.
func refuseOnce(t *testing.T, h *Host, account, module string, delay time.Duration) {
	t.Helper()
	o := cacheapi.Options{Account: account, Group: module, SkipThrottled: true}
	if err := sendWith(t.Context(), h, o, func() (time.Duration, bool) { return delay, true }); !errors.Is(err, errGaveUp) {
		t.Fatalf("%s: got %v, want a refusal by the host", module, err)
	}
}

// waitOf returns how long a client's request waits before it is sent.
func waitOf(t *testing.T, h *Host, account, module string) time.Duration {
	t.Helper()
	start, sent := time.Now(), time.Time{}
	err := sendWith(t.Context(), h, cacheapi.Options{Account: account, Group: module}, func() (time.Duration, bool) {
		sent = time.Now()
		return accepts()
	})
	if err != nil {
		t.Fatalf("%s: %v", module, err)
	}
	return sent.Sub(start)
}

func TestNamedDelayHoldsOnlyTheRefusedModule(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := New(Config{AtOnce: 1}).Host("a", Proxy)
		refuseOnce(t, h, "", "a.test/x", 100*time.Second)
		held := make(chan time.Duration)
		go func() { held <- waitOf(t, h, "", "a.test/x") }()
		synctest.Wait()
		for range 20 { // more than resume within a second after a pause
			if wait := waitOf(t, h, "", "a.test/y"); wait != 0 {
				t.Fatalf("another module waited %v", wait)
			}
		}
		if r := h.report(); r.State != OK || !strings.Contains(r.Trouble, "a.test/x") {
			t.Errorf("got the report %+v, want a working host and the refused module", r)
		}
		if wait := <-held; wait != 100*time.Second {
			t.Errorf("the refused module waited %v, want 100s", wait)
		}
	})
}

func TestNamedDelayDoesNotStopReadahead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := New(Config{}).Host("a", Proxy)
		for _, module := range []string{"a.test/before", "a.test/after"} {
			leave, err := h.Enter(t.Context(), false, time.Now(), cacheapi.Options{Group: module, Purpose: purpose.Prefetch, Demand: t.Context()})
			if err != nil {
				t.Fatalf("prefetch of %s: %v", module, err)
			}
			leave()
			refuseOnce(t, h, "", module+"/x", time.Hour)
		}
	})
}

func TestOnlyAnUnrelatedRefusalBeforeAnySuccessPausesTheHost(t *testing.T) {
	t.Parallel()
	const success = ""
	for name, tt := range map[string]struct {
		requests    []string
		delay, want time.Duration
	}{
		"unrelated":            {[]string{"a.test/x", "a.test/y"}, 20 * time.Second, 20 * time.Second},
		"unrelated, long":      {[]string{"a.test/x", "a.test/y"}, time.Hour, time.Minute},
		"success between":      {[]string{"a.test/x", success, "a.test/y"}, time.Hour, 0},
		"paths above":          {[]string{"a.test/x/p/q", "a.test/x", "a.test/x/p"}, time.Hour, 0},
		"siblings, with owner": {[]string{"a.test/x", "a.test", "a.test/y"}, time.Hour, time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := New(Config{}).Host("a", Proxy)
			for _, module := range tt.requests {
				if module == success {
					waitOf(t, h, "", "b.test/ok")
					continue
				}
				refuseOnce(t, h, "", module, tt.delay)
			}
			if got := waitOf(t, h, "", "b.test/other"); got != tt.want {
				t.Errorf("%s: another module waited %v, want %v", name, got, tt.want)
			}
		})
	}
}

func TestErrorOfAPauseNamesNoModule(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := New(Config{}).Host("a", Proxy)
		refuseOnce(t, h, "", "a.test/secret1", time.Hour)
		refuseOnce(t, h, "", "a.test/secret2", time.Hour)
		err := sendWith(t.Context(), h, cacheapi.Options{Group: "a.test/y", SkipThrottled: true}, accepts)
		if e := cacheapi.Details(err); e.Reason != cacheapi.Busy || e.ModuleOnly || strings.Contains(e.Error(), "secret") {
			t.Errorf("got %#v, want the host's pause without a module", e)
		}
	})
}

func TestPauseOfACodeHostStopsOnlyOneAccount(t *testing.T) {
	t.Parallel()
	for _, paused := range []string{"", "a.test/team1"} {
		synctest.Test(t, func(t *testing.T) {
			h, other := New(Config{}).Host("a.test", Repository), &Keeper{cfg: KeeperConfig{Hosts: New(Config{})}}
			refuseOnce(t, h, paused, "a.test/team1/x", time.Hour)
			refuseOnce(t, h, paused, "a.test/team1/y", time.Hour)
			hosts, accounts := encodeAll([]*Host{h})
			if len(hosts) != 0 {
				t.Errorf("account %q: an older node would get %v", paused, hosts)
			}
			other.learnAccounts(time.Now(), accounts)
			for _, h := range []*Host{h, other.cfg.Hosts.Host("a.test", Repository)} {
				if wait := waitOf(t, h, "a.test/team2", "a.test/team2/z"); wait != 0 {
					t.Errorf("account %q: another account waited %v", paused, wait)
				}
				err := sendWith(t.Context(), h, cacheapi.Options{Account: paused, Group: "a.test/team1/z", SkipThrottled: true}, accepts)
				if !errors.Is(err, ErrLeftAlone) {
					t.Errorf("account %q: got %v, want its pause", paused, err)
				}
			}
		})
	}
}

func TestOnlyARequestForWhichAClientWaitsIsRepeated(t *testing.T) {
	t.Parallel()
	join := func(op *queuing.Op, client queuing.Client) (leave func()) {
		ctx, _ := queuing.Start(t.Context(), client, nil)
		return op.Join(ctx)
	}
	for name, tt := range map[string]struct {
		options cacheapi.Options
		prepare func(*queuing.Op)
		want    int
	}{
		"client":            {cacheapi.Options{}, func(op *queuing.Op) { join(op, 1) }, 2},
		"client left":       {cacheapi.Options{}, func(op *queuing.Op) { join(op, 1)() }, 1},
		"client leaves":     {cacheapi.Options{}, func(op *queuing.Op) { time.AfterFunc(time.Second, join(op, 1)) }, 1},
		"background":        {cacheapi.Options{Purpose: purpose.Completion}, func(op *queuing.Op) { join(op, 0) }, 1},
		"joined background": {cacheapi.Options{Purpose: purpose.Completion}, func(op *queuing.Op) { join(op, 0); join(op, 1) }, 2},
		"prefetch":          {cacheapi.Options{}, func(op *queuing.Op) { join(op, 1); op.MarkPrefetch(func() bool { return true }) }, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, op := queuing.Share(t.Context(), nil)
			defer op.Cancel(nil)
			op.Keep()
			tt.prepare(op)
			sent := 0
			tt.options.Group = "a.test/x"
			_ = sendWith(ctx, New(Config{}).Host("a", Proxy), tt.options, func() (time.Duration, bool) {
				sent++
				return 30 * time.Second, sent == 1
			})
			if sent != tt.want {
				t.Errorf("%s: sent %d times, want %d", name, sent, tt.want)
			}
		})
	}
}

func TestRequestsFailWithoutWaitingOnceALongDelayHasOutlastedAPause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, other := New(Config{}).Host("a", Proxy), New(Config{})
		refuseOnce(t, h, "", "a.test/x", time.Hour)
		refuseOnce(t, h, "", "a.test/y", time.Hour)
		for round, want := range []time.Duration{time.Minute, 0} {
			holds, _ := encodeAll([]*Host{h})
			other.Host("a", Proxy).learn(time.Now(), "", decode(holds, false)[0])
			var clients sync.WaitGroup
			for _, h := range []*Host{h, other.Host("a", Proxy)} {
				clients.Go(func() {
					start := time.Now()
					err := request(t.Context(), h, fmt.Sprint("a.test/z", round), func() (time.Duration, bool) { return time.Hour, true })
					if took := time.Since(start).Truncate(time.Second); err == nil || took != want {
						t.Errorf("pause %d: got %v after %v, want an error after %v", round, err, took, want)
					}
				})
			}
			clients.Wait()
		}
	})
}

func TestLongRefusalsAreReportedUntilARequestSucceeds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := New(Config{}).Host("a", Proxy)
		refuseOnce(t, h, "", "a.test/x", time.Hour)
		refuseOnce(t, h, "", "a.test/y", time.Hour)
		time.Sleep(10 * time.Minute)
		if got := h.report().RefusedModules; !slices.Equal(got, []string{"a.test/y", "a.test/x"}) {
			t.Errorf("after the pause: got %q, want both modules", got)
		}
		waitOf(t, h, "", "a.test/z")
		if got := h.report().RefusedModules; len(got) > 0 {
			t.Errorf("after a success: got %q", got)
		}
	})
}

func TestDistrustedCertificateStartsNoBackoffOnOtherNodes(t *testing.T) {
	t.Parallel()
	for cause, want := range map[error]int{&tls.CertificateVerificationError{Err: errors.New("unknown CA")}: 0, errors.New("refused"): 1} {
		synctest.Test(t, func(t *testing.T) {
			h := New(Config{}).Host("a", Proxy)
			for i := 0; !h.IsDown() && i < 10; i++ {
				h.Failed(fmt.Sprint("file", i), time.Now(), false, &cacheapi.Error{Reason: cacheapi.Broken, Err: cause})
			}
			if holds, _ := encodeAll([]*Host{h}); !h.IsDown() || len(holds) != want {
				t.Errorf("%v: down: %v; other nodes get %v, want %d holds", cause, h.IsDown(), holds, want)
			}
		})
	}
}

func TestClientsTakeTurnsWhileRequestsResume(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := New(Config{}).Host("a", Proxy)
		refuseOnce(t, h, "", "a.test/x", 0)
		var mu sync.Mutex
		var order []queuing.Client
		var requests sync.WaitGroup
		const heavy, light = 1, 2
		for i, client := range slices.Concat(slices.Repeat([]queuing.Client{heavy}, 24), slices.Repeat([]queuing.Client{light}, 4)) {
			requests.Go(func() {
				ctx, _ := queuing.Start(t.Context(), client, nil)
				err := sendWith(ctx, h, cacheapi.Options{Group: fmt.Sprint("a.test/m", i)}, func() (time.Duration, bool) {
					mu.Lock()
					defer mu.Unlock()
					order = append(order, client)
					return accepts()
				})
				if err != nil {
					t.Error(err)
				}
			})
			synctest.Wait()
		}
		requests.Wait()
		if slices.Contains(order[10:], light) {
			t.Errorf("got the order %v, want all requests of client %d among the first ten", order, light)
		}
	})
}
