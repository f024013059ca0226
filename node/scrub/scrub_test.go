package scrub_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/node/scrub"
)

const day = 24 * time.Hour

// The test simulates 65 days. It also checks that objects stored together are not all checked on
// the same day.
func TestBackgroundScrubChecksEveryObjectEvery18To30Days(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		for i := range 30 {
			if err := w.disk.put(name(i), bytes.Repeat([]byte{byte(i)}, 3<<20), store.Proof{}); err != nil {
				t.Fatal(err)
			}
		}
		w.run(nil)
		const days = 65
		var busy time.Duration
		for range days {
			before := w.disk.timeSpentReading()
			time.Sleep(day)
			busy = max(busy, w.disk.timeSpentReading()-before)
			w.disk.mu.Lock()
			for name := range w.disk.entries {
				if at, ok := w.disk.checked[name]; ok && time.Since(at) > scrub.Period {
					t.Errorf("%s was checked %v ago", name, time.Since(at))
				}
			}
			w.disk.mu.Unlock()
		}
		reads := map[string]int{}
		for _, name := range w.disk.checkedNames() {
			reads[name]++
		}
		for i := range 30 {
			if n := reads[name(i)]; n < days/30 || n > days/18 {
				t.Errorf("%s was read %d times in %d days", name(i), n, days)
			}
		}
		if all := 30 * 3 * w.disk.readTime; busy > all*3/4 {
			t.Errorf("one day had %v of the %v of reads; checks are not spread out", busy, all)
		}
	})
}

func TestScrubNowReadsOnlyHalfOfTheTimeAndStaysWithinTheRateLimit(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name     string
		readTime time.Duration // per MiB
		rate     int64
		want     time.Duration
	}{
		{"sleeps as long as it reads", 40 * time.Millisecond, 0, 2 * 64 * 40 * time.Millisecond},
		{"slow disk", time.Second, 0, 2 * 64 * time.Second},
		{"fast disk is rate limited", time.Millisecond, 16 << 20, 4 * time.Second},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newTestEnv(t)
				w.disk.readTime = tt.readTime
				for i := range 8 {
					_ = w.disk.put(name(i), make([]byte, 8<<20), store.Proof{})
				}
				s := w.run(nil)
				time.Sleep(2 * day)
				start := time.Now()
				if err := s.ScrubNow(t.Context(), tt.rate, false, func(scrub.Progress) error { return nil }); err != nil {
					t.Fatal(err)
				}
				if took := time.Since(start); took < tt.want*95/100 || took > tt.want*115/100 {
					t.Errorf("64 MiB took %v, want about %v", took, tt.want)
				}
			})
		})
	}
}

// Half of the objects are corrupt, and peers have good copies of all but one of them.
func TestScrubNowReportsCorruptObjectsAndRepairsThemFromPeers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		reg := prometheus.NewRegistry()
		const count = 20
		for i := range count {
			data := fmt.Appendf(nil, "good %d", i)
			_ = w.disk.put(name(i), data, store.Proof{})
			if i != 4 {
				w.putOnPeer([]string{"n2", "n3"}[i%2], name(i), data)
			}
		}
		s := w.run(reg)
		time.Sleep(time.Minute)
		for i := 0; i < count; i += 2 {
			w.disk.corrupt(name(i))
		}
		var last scrub.Progress
		var findings []scrub.Finding
		report := func(p scrub.Progress) error {
			last = p
			findings = append(findings, p.Findings...)
			return nil
		}
		if err := s.ScrubNow(t.Context(), 0, true, report); err != nil {
			t.Fatal(err)
		}
		if last.Objects != count || last.TotalObjects != count || last.Bytes != last.TotalBytes || len(findings) != count/2 {
			t.Errorf("%+v, %d findings, want all of %d and %d", last, len(findings), count, count/2)
		}
		for _, f := range findings {
			if want := f.Name != name(4); f.Repaired != want || !strings.Contains(f.Text, "wrong checksum") {
				t.Errorf("%+v, want repaired %v", f, want)
			}
		}
		for i := range count {
			if i != 4 {
				w.wantStored(name(i), fmt.Appendf(nil, "good %d", i))
			}
		}
		if !slices.Equal(w.requests(), []string{name(4)}) {
			t.Errorf("requested %q from upstream, want only the object that no peer has", w.requests())
		}
		for want, labels := range map[float64]string{9: "peer", 1: "failed"} {
			if got := counterValue(t, reg, "ringmod_scrub_repairs_total", labels); got != want {
				t.Errorf("%v repairs from %s, want %v", got, labels, want)
			}
		}
		if got := counterValue(t, reg, "ringmod_scrub_objects_total", "bad"); got != count/2 {
			t.Errorf("%v bad objects are counted", got)
		}
		n := len(w.disk.checkedNames())
		if err := s.ScrubNow(t.Context(), 0, false, report); err != nil || len(w.disk.checkedNames()) != n {
			t.Errorf("%v, %d objects read again that were checked a moment ago", err, len(w.disk.checkedNames())-n)
		}
	})
}

// counterValue returns the named counter's value in the series whose first label value is label.
func counterValue(t *testing.T, reg *prometheus.Registry, name, label string) float64 {
	t.Helper()
	all, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range all {
		for _, m := range family.GetMetric() {
			if family.GetName() == name && m.GetLabel()[0].GetValue() == label {
				return m.GetCounter().GetValue()
			}
		}
	}
	return 0
}

var errReportFailed = errors.New("the caller has left")

func TestScrubNowFailsOnACallbackErrorATimeoutOrAConcurrentScrub(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		for i := range 10 {
			_ = w.disk.put(name(i), make([]byte, 1<<20), store.Proof{})
		}
		w.disk.readTime = time.Second
		s := w.run(nil)
		time.Sleep(time.Second)
		if err := s.ScrubNow(t.Context(), 0, true, func(scrub.Progress) error { return errReportFailed }); !errors.Is(err, errReportFailed) {
			t.Errorf("failing report: %v", err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if err := s.ScrubNow(ctx, 0, true, func(scrub.Progress) error { return nil }); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("expired context: %v", err)
		}
		ctx, cancel = context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- s.ScrubNow(ctx, 0, true, func(scrub.Progress) error { return nil }) }()
		time.Sleep(time.Second)
		if err := s.ScrubNow(t.Context(), 0, true, func(scrub.Progress) error { return nil }); !errors.Is(err, scrub.ErrBusy) {
			t.Errorf("concurrent scrub: %v, want %v", err, scrub.ErrBusy)
		}
		cancel()
		<-done
	})
}

// The test stores more objects than fit in one scrub batch. In the first scrub, the disk cannot
// save check times. In the second, one object cannot be opened.
func TestScrubNowFailsIfObjectsRemainUnchecked(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		for i := range 4100 {
			_ = w.disk.put(name(i), []byte("x"), store.Proof{})
		}
		w.disk.setFaults(errors.New("disk full"))
		s := w.run(nil)
		time.Sleep(time.Second)
		err := s.ScrubNow(t.Context(), 0, true, func(scrub.Progress) error { return nil })
		if checked := len(w.disk.checkedNames()); err != nil || checked != 4100 {
			t.Errorf("scrub of a full disk returned %v after %d objects, want all of them checked", err, checked)
		}
		w.disk.setFaults(nil, name(1))
		var last scrub.Progress
		err = s.ScrubNow(t.Context(), 0, true, func(p scrub.Progress) error { last = p; return nil })
		if err == nil || last.Objects != 4099 {
			t.Errorf("%v after %d objects, want an error for the one that cannot be opened and the others checked", err, last.Objects)
		}
	})
}

func TestUnreadableObjectDoesNotCauseABusyRetryLoop(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		_ = w.disk.put(name(1), []byte("x"), store.Proof{})
		w.disk.setFaults(nil, name(1))
		w.run(nil)
		time.Sleep(25 * day)
		if tries := len(w.disk.checkedNames()); tries == 0 || tries > 7*24 {
			t.Errorf("%d attempts in 25 days", tries)
		}
	})
}

// Unverified hashes occur, for example, when a file is added to the data directory manually.
func TestScrubChecksOnlyUnverifiedHashesAgainstTheSumdb(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.confirmed = map[string]bool{hash([]byte("good")): true}
		_ = w.disk.put(name(1), []byte("good"), store.Proof{H1: hash([]byte("good"))})
		_ = w.disk.put(name(2), []byte("evil"), store.Proof{H1: hash([]byte("evil"))})
		_ = w.disk.put(name(3), []byte("past"), store.Proof{H1: hash([]byte("past")), Verified: true})
		s := w.run(nil)
		time.Sleep(time.Second)
		var findings []scrub.Finding
		err := s.ScrubNow(t.Context(), 0, true, func(p scrub.Progress) error { findings = append(findings, p.Findings...); return nil })
		if err != nil || len(findings) != 1 || findings[0].Name != name(2) {
			t.Errorf("%+v, %v, want one finding", findings, err)
		}
		w.wantStored(name(1), []byte("good"))
		w.wantStored(name(2), nil)
		w.wantStored(name(3), []byte("past"))
	})
}

func TestObjectReportedAsSuspectIsCheckedAndRepairedPromptly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		_ = w.disk.put(name(1), []byte("good"), store.Proof{})
		w.putOnPeer("n2", name(1), []byte("good"))
		s := w.run(nil)
		w.disk.corrupt(name(1))
		s.Suspect(name(1))
		settle()
		w.wantStored(name(1), []byte("good"))
	})
}
