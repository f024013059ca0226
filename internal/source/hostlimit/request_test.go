package hostlimit

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

var errGaveUp = errors.New("the request was not queued again")

// request sends one request for a repository. The host responds after 10 ms, and names the delay if it refuses.
func request(ctx context.Context, h *Host, repository string, refuses func() (delay time.Duration, refused bool)) error {
	return sendWith(ctx, h, cacheapi.Options{Group: repository}, refuses)
}

func sendWith(ctx context.Context, h *Host, o cacheapi.Options, refuses func() (delay time.Duration, refused bool)) error {
	r := h.NewRequest(false, o)
	defer r.Leave()
	for {
		if err := r.Turn(ctx); err != nil {
			return err
		}
		delay, refused := refuses()
		time.Sleep(10 * time.Millisecond)
		if !refused {
			r.Accepted(h)
			return nil
		}
		r.Refused(h, delay, "429")
		if !r.Requeue(ctx, h) {
			return errGaveUp
		}
	}
}

func accepts() (time.Duration, bool) { return 0, false }
func refuses() (time.Duration, bool) { return 0, true }

func TestRequestWaitsOutALimitUnlessItLastsTooLong(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		lasts, named, min, max time.Duration
		fails                  bool
	}{
		"one refusal":         {lasts: time.Millisecond, min: time.Second, max: 2 * time.Second},
		"named":               {lasts: 4 * time.Minute, named: 4 * time.Minute, min: 4 * time.Minute, max: 241 * time.Second},
		"not named":           {lasts: 4 * time.Minute, min: 4 * time.Minute, max: 257 * time.Second},
		"named, too long":     {lasts: time.Hour, named: 6 * time.Minute, max: time.Second, fails: true},
		"named again":         {lasts: time.Hour, named: 2 * time.Minute, min: maxThrottleWait, max: 301 * time.Second, fails: true},
		"not named, too long": {lasts: time.Hour, min: maxThrottleWait, max: 317 * time.Second, fails: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			h, start := New(Config{}).Host("a", Proxy), time.Now()
			ctx, op := queuing.Start(t.Context(), 1, nil)
			err := request(ctx, h, "x", func() (time.Duration, bool) { return tt.named, time.Since(start) < tt.lasts })
			if took := time.Since(start); (err != nil) != tt.fails || took < tt.min || took > tt.max {
				t.Errorf("%s: got %v after %v, want failure %v after %v to %v", name, err, took, tt.fails, tt.min, tt.max)
			}
			if active := time.Since(start) - op.QueueTime(); active > time.Second {
				t.Errorf("%s: %v did not count as queued", name, active)
			}
			if isMarked, isLong := op.ThrottledBy() == "a", tt.lasts > briefPause; isMarked != isLong && tt.min > 0 {
				t.Errorf("%s: marked as throttled: %v, want %v", name, isMarked, isLong)
			}
			if tt.fails && tt.named > 0 { // a named delay concerns the host only once another module is refused too
				_ = sendWith(ctx, h, cacheapi.Options{Group: "y", SkipThrottled: true}, func() (time.Duration, bool) { return 6 * time.Minute, true })
			}
			if got := h.report().WaitExceeded; got != tt.fails {
				t.Errorf("%s: WaitExceeded is %v", name, got)
			}
		})
	}
}

func TestRefusalsOfOneBurstCountOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := New(Config{}).Host("a", Proxy)
		var burst []*Request
		for _, group := range []string{"x", "y", "z"} {
			r := h.NewRequest(false, cacheapi.Options{Group: group})
			if err := r.Turn(t.Context()); err != nil {
				t.Fatal(err)
			}
			burst = append(burst, r)
		}
		var pauses []time.Duration
		for _, r := range burst {
			time.Sleep(600 * time.Millisecond)
			pauses = append(pauses, r.Refused(h, 0, "429"))
		}
		if want := []time.Duration{time.Second, 400 * time.Millisecond, 0}; !slices.Equal(pauses, want) {
			t.Errorf("got the pauses %v, want %v", pauses, want)
		}
	})
}

func TestRepositoryThatIsAlwaysRefusedDoesNotStopItsHost(t *testing.T) {
	t.Parallel()
	for _, interval := range []time.Duration{7 * time.Second, maxThrottleWait + 500*time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			h := New(Config{AtOnce: 1}).Host("a", Repository)
			var refused sync.WaitGroup
			refused.Go(func() {
				for range 2 {
					if err := request(t.Context(), h, "limited", refuses); err == nil {
						t.Error("a refused request succeeded")
					}
				}
			})
			for start := time.Now(); time.Since(start) < 2*maxThrottleWait; {
				time.Sleep(interval)
				began := time.Now()
				if err := request(t.Context(), h, "other", accepts); err != nil || time.Since(began) > 2*time.Second {
					t.Errorf("another repository: got %v after %v", err, time.Since(began))
				}
			}
			refused.Wait()
		})
	}
}

func TestLongPauseMarksAndReportsAllQueuedRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, start := New(Config{AtOnce: 1}).Host("a", Proxy), time.Now()
		var ops []*queuing.Op
		var all sync.WaitGroup
		for range 5 {
			ctx, op := queuing.Start(t.Context(), 1, nil)
			ops = append(ops, op)
			all.Go(func() {
				if err := request(ctx, h, "", func() (time.Duration, bool) { return time.Minute, time.Since(start) < time.Minute }); err != nil {
					t.Error(err)
				}
			})
		}
		time.Sleep(time.Second)
		if slices.ContainsFunc(ops, func(op *queuing.Op) bool { return op.ThrottledBy() != "a" }) {
			t.Error("a queued request is not marked")
		}
		if r := h.report(); r.State != Held || r.Queue.Queued != len(ops) || r.Requests != 1 {
			t.Errorf("got the report %+v, want 1 request sent and all waiting", r)
		}
		all.Wait()
	})
}

func TestQueueIsReleasedOnceSeveralRepositoriesOfAHostHang(t *testing.T) {
	t.Parallel()
	for _, hanging := range [][]string{{"x", "x", "y"}, {"x", "y", "z"}} {
		synctest.Test(t, func(t *testing.T) {
			h, began := New(Config{AtOnce: 1}).Host("a", Repository), time.Now()
			first := h.NewRequest(false, cacheapi.Options{})
			if err := first.Turn(t.Context()); err != nil {
				t.Fatal(err)
			}
			time.AfterFunc(2*time.Minute, func() {
				for _, repository := range hanging {
					h.Failed(repository, began, true, &cacheapi.Error{Reason: cacheapi.Slow})
				}
				first.Leave()
			})
			err := request(t.Context(), h, "other", accepts)
			if released, want := errors.Is(err, ErrLeftAlone), hanging[2] == "z"; released != want {
				t.Errorf("after timeouts of %v: got %v", hanging, err)
			}
		})
	}
}
