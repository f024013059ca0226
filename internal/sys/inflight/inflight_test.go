package inflight_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/sys/inflight"
)

func TestServerStopsWhenNoSlowRequestRunsAndEachRequestHasItsTime(t *testing.T) {
	t.Parallel()
	const limit = 30 * time.Second
	type request struct{ start, length int } // in seconds after the signal
	for name, row := range map[string]struct {
		requests     []request
		stop, cutOff int
	}{
		"idle":                       {nil, 0, 30},
		"slow":                       {[]request{{0, 20}}, 20, 50},
		"another began meanwhile":    {[]request{{0, 10}, {5, 20}}, 25, 55},
		"one began before the limit": {[]request{{0, 29}, {28, 20}}, 30, 60},
		"too slow":                   {[]request{{0, 100}}, 30, 30},
		"too slow, and a recent one": {[]request{{0, 100}, {28, 7}}, 30, 35},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := inflight.New(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
			for _, r := range row.requests {
				time.AfterFunc(time.Duration(r.start)*time.Second, func() {
					ctx, cancel := context.WithTimeout(t.Context(), time.Duration(r.length)*time.Second)
					defer cancel()
					h.ServeHTTP(nil, httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil))
				})
			}
			start := time.Now()
			endOf := func(ctx context.Context, cancel context.CancelFunc) int {
				defer cancel()
				<-ctx.Done()
				return int(time.Since(start).Seconds())
			}
			signal, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			defer cancel()
			stop := endOf(h.Postpone(signal, t.Context(), limit))
			drain, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			if cutOff := endOf(h.UntilOnlyOverdue(drain)); stop != row.stop || cutOff != row.cutOff {
				t.Errorf("%s: stopped after %d s and would cut off after %d s, want %d and %d", name, stop, cutOff, row.stop, row.cutOff)
			}
		})
	}
}
