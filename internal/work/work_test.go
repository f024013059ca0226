package work

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
)

func TestSleepReturnsTheCauseWhenCanceled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		start, stop := time.Now(), errors.New("stop")
		ctx, cancel := context.WithCancelCause(t.Context())
		if err := Sleep(ctx, time.Hour); err != nil || time.Since(start) != time.Hour {
			t.Errorf("%v after %v, want nil after an hour", err, time.Since(start))
		}
		time.AfterFunc(time.Minute, func() { cancel(stop) })
		if err := Sleep(ctx, time.Hour); !errors.Is(err, stop) || time.Since(start) != time.Hour+time.Minute {
			t.Errorf("%v after %v, want %v a minute later", err, time.Since(start), stop)
		}
		if err := Sleep(ctx, 0); !errors.Is(err, stop) {
			t.Errorf("%v when the context had ended, want %v", err, stop)
		}
	})
}

func TestRecoverLogsAPanicAndReturnsAnInternalError(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	log := slog.New(slog.NewTextHandler(&out, nil))
	task := func(fail bool) (err error) {
		defer Recover(t.Context(), log, "counting", &err, "peer", "n1")
		if fail {
			panic("seven")
		}
		return nil
	}
	if err := task(false); err != nil || out.Len() != 0 {
		t.Errorf("without a panic: %v, %q", err, out.String())
	}
	err := task(true)
	if e, ok := errors.AsType[*cacheapi.Error](err); !ok || e.Reason != cacheapi.Internal || e.Text != "the cache failed while counting" {
		t.Errorf("got %v, want an internal error", err)
	}
	for _, want := range []string{`"panic while counting"`, "peer=n1", "err=seven", "work_test.go"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("log %q lacks %q", out.String(), want)
		}
	}
}

func TestResultThatArrivesAfterTheTimeLimitIsPassedToTheCallback(t *testing.T) {
	t.Parallel()
	for _, took := range []time.Duration{time.Second, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			late := 0
			got, err := Within(2*time.Second, func() (int, error) {
				time.Sleep(took)
				return 1, nil
			}, func(n int, _ error) { late += n })
			time.Sleep(time.Hour)
			synctest.Wait()
			if inTime := took == time.Second; (err == nil) != inTime || got+late != 1 || (got == 1) != inTime {
				t.Errorf("after %v: got %d, %v, and %d late", took, got, err, late)
			}
		})
	}
}
