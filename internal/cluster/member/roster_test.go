package member

import (
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/ring"
)

// notifications sends count signals, 100 ms apart, and returns when the roster notified its waiters.
func notifications(t *testing.T, count int, signal func(*roster) work.Signal) (times []time.Duration) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		k, start := newRoster(slog.New(slog.DiscardHandler)), time.Now()
		k.newView = func() (*ring.View, error) { return ring.NewView(ring.DefaultSpec(), &ring.Members{}) }
		changed := k.Changed()
		go k.publish(t.Context())
		go func() {
			for range count {
				signal(k).Notify()
				time.Sleep(100*time.Millisecond + time.Microsecond) // never at the same instant as a timer
			}
		}()
		for end := time.After(time.Minute); ; changed = k.Changed() {
			select {
			case <-changed:
				times = append(times, time.Since(start).Round(time.Millisecond))
			case <-end:
				return
			}
		}
	})
	return times
}

func TestSingleChangeIsPublishedPromptlyAndABurstInFewSteps(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	entries := func(k *roster) work.Signal { return k.entriesChanged }
	liveness := func(k *roster) work.Signal { return k.livenessChanged }
	for _, row := range []struct {
		name   string
		signal func(*roster) work.Signal
		count  int
		want   []time.Duration
	}{
		{"one entry", entries, 1, []time.Duration{250 * ms}},
		{"entries for 5 s", entries, 50, []time.Duration{2000 * ms, 4000 * ms, 5150 * ms}},
		{"one member up or down", liveness, 1, []time.Duration{0}},
		{"five members up or down", liveness, 5, []time.Duration{0, 250 * ms, 500 * ms}},
	} {
		if got := notifications(t, row.count, row.signal); !slices.Equal(got, row.want) {
			t.Errorf("%s: notified at %v, want %v", row.name, got, row.want)
		}
	}
}
