package outcomes_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/source/outcomes"
	"github.com/ringmod/ringmod/internal/work"
)

const forever = 100 * time.Hour

// host is a source with a variable delay.
type host struct {
	*outcomes.Watcher

	record       *outcomes.Record
	t            *testing.T
	delay, pings atomic.Int64
}

func withHost(t *testing.T, delay time.Duration, test func(*host)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		table := outcomes.NewTable()
		h := &host{record: table.Of("host"), Watcher: outcomes.NewWatcher(table, outcomes.PingTimeout, outcomes.QuickPing, slog.New(slog.DiscardHandler)), t: t}
		defer h.Stop()
		h.delay.Store(int64(delay))
		test(h)
	})
}

func (h *host) want(hangs bool, after time.Duration) {
	h.t.Helper()
	start := time.Now()
	got := h.Check(h.t.Context(), "host", true, func(ctx context.Context) bool {
		h.pings.Add(1)
		return work.Sleep(ctx, time.Duration(h.delay.Load())) != nil
	})
	if got != hangs || h.Known("host") != hangs || h.Any() != hangs || time.Since(start) != after {
		h.t.Errorf("got %v after %v, want %v after %v", got, time.Since(start), hangs, after)
	}
}

func TestOnlyTheFirstRequestWaitsForASourceThatHangs(t *testing.T) {
	t.Parallel()
	withHost(t, forever, func(h *host) {
		h.want(true, outcomes.PingTimeout)
		<-time.After(30 * time.Minute)
		h.want(true, 0)
		h.delay.Store(0)
		<-time.After(4 * time.Second)
		h.want(false, 0)
	})
}

func TestVerySlowSourceCountsAsHangingOnlyUntilItsFirstResponse(t *testing.T) {
	t.Parallel()
	const delay = 20 * time.Second
	withHost(t, delay, func(h *host) {
		h.want(true, outcomes.PingTimeout)
		<-time.After(time.Minute)
		h.want(false, delay)
		h.want(false, 0)
	})
}

func TestSourceThatNobodyNeedsIsNoLongerPinged(t *testing.T) {
	t.Parallel()
	withHost(t, forever, func(h *host) {
		h.want(true, outcomes.PingTimeout)
		<-time.After(2 * time.Hour)
		h.pings.Store(0)
		<-time.After(time.Hour)
		if n := h.pings.Load(); n > 0 {
			h.t.Errorf("got %d more pings", n)
		}
		h.want(true, outcomes.PingTimeout)
	})
}

func TestSourceThatTakesSecondsDoesNotHang(t *testing.T) {
	t.Parallel()
	withHost(t, 12*time.Second, func(h *host) { h.want(false, 12*time.Second) })
}

func TestResponseToAnyRequestOutweighsAnIgnoredPing(t *testing.T) {
	t.Parallel()
	withHost(t, forever, func(h *host) {
		time.AfterFunc(5*time.Second, h.record.Responded)
		h.want(false, 5*time.Second)
		<-time.After(time.Minute)
		h.want(true, outcomes.PingTimeout)
		h.record.Responded()
		synctest.Wait()
		h.want(false, 0)
	})
}

func TestManyHangingHostsDisplaceEachOtherButNotAConfiguredSource(t *testing.T) {
	t.Parallel()
	withHost(t, forever, func(h *host) {
		h.want(true, outcomes.PingTimeout)
		for i := range 150 {
			if !h.Check(h.t.Context(), fmt.Sprint("other", i), false, func(ctx context.Context) bool { return work.Sleep(ctx, forever) != nil }) {
				h.t.Fatalf("host %d does not count as hanging", i)
			}
		}
		if h.Known("other0") {
			h.t.Error("the oldest host is still watched")
		}
		h.want(true, 0)
	})
}
