package upstream_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
)

func TestRetryAfterHeaderAlsoBlocksLaterRequestsToTheHost(t *testing.T) {
	t.Parallel()
	s := upstreamtest.New(t, mods...)
	s.Fault(mod, upstreamtest.Fault{Status: 503, Body: "maintenance", Header: http.Header{"Retry-After": {"600"}}, Times: 1})
	other := upstreamtest.New(t, mods...)
	c := client(t, upstream.Config{List: s.URL + "|" + other.URL})
	single := client(t, upstream.Config{List: s.URL})
	_, err := read(t, single, mod)
	if e := checkError(t, err, cacheapi.Busy, "503 Service Unavailable: maintenance"); e.RetryAfter != 600*time.Second {
		t.Errorf("RetryAfter %v, want 10m", e.RetryAfter)
	}
	_, err = read(t, single, zip)
	if e := checkError(t, err, cacheapi.Busy, "503 Service Unavailable"); e.RetryAfter <= 550*time.Second || e.RetryAfter > 600*time.Second {
		t.Errorf("remembered RetryAfter %v, want a little under 10m", e.RetryAfter)
	}
	if got := len(s.Requests()); got != 1 {
		t.Errorf("%d requests, want 1", got)
	}
	if _, err := read(t, c, mod); err != nil {
		t.Errorf("another client, with a fallback: %v", err)
	}
}

func TestThrottledRequestIsSentAgainAfterTheDelay(t *testing.T) {
	t.Parallel()
	named := http.Header{"Retry-After": {"90"}}
	for want, faults := range map[time.Duration][]upstreamtest.Fault{
		time.Second:      {{Status: 429}},
		90 * time.Second: {{Status: 429, Header: named}, {Status: 403, Header: named}, {Status: 503, Header: named}},
	} {
		for _, fault := range faults {
			synctest.Test(t, func(t *testing.T) {
				s, dial := inMemory(t)
				fault.Times = 1
				s.Fault(zip, fault)
				start := time.Now()
				_, err := read(t, client(t, upstream.Config{List: s.URL, Dial: dial}), zip)
				if took := time.Since(start).Truncate(time.Second); err != nil || took != want || len(s.Requests()) != 2 {
					t.Errorf("status %d: got %v after %v and %d requests, want success after %v", fault.Status, err, took, len(s.Requests()), want)
				}
			})
		}
	}
}

func TestThrottledEntryIsAwaitedOnlyIfTheNextCannotAnswer(t *testing.T) {
	t.Parallel()
	for _, nextHasFile := range []bool{true, false} {
		first, next := upstreamtest.New(t, mods...), upstreamtest.New(t, mods...)
		first.Fault(mod, upstreamtest.Fault{Status: 429, Times: 1})
		want := 1
		if !nextHasFile {
			next.Fault(mod, upstreamtest.Fault{Status: 404})
			want = 2
		}
		_, err := read(t, client(t, upstream.Config{List: first.URL + "|" + next.URL}), mod)
		if got := len(first.Requests()); err != nil || got != want {
			t.Errorf("the next entry has the file: %v; got %v after %d requests to the first, want %d", nextHasFile, err, got, want)
		}
	}
}

func TestTransientFailuresAreRetried(t *testing.T) {
	t.Parallel()
	for _, fault := range []upstreamtest.Fault{{Drop: true}, {Status: 502}, {Status: 503}, {Status: 504}} {
		s := upstreamtest.New(t, mods...)
		fault.Times = 2
		s.Fault("", fault)
		if _, err := read(t, client(t, upstream.Config{List: s.URL}), mod); err != nil {
			t.Errorf("%+v: %v", fault, err)
		}
		if got := len(s.Requests()); got != 3 {
			t.Errorf("%+v: %d requests, want 3", fault, got)
		}
	}
}

// After three requests fail to connect, further requests fail immediately, except for an occasional
// one that probes the host.
func TestClientBacksOffFromADownHostUntilItRecovers(t *testing.T) {
	t.Parallel()
	s := upstreamtest.New(t, mods...)
	var down atomic.Bool
	var dials atomic.Int32
	c := client(t, upstream.Config{List: s.URL, Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
		dials.Add(1)
		if down.Load() {
			return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ECONNREFUSED}
		}
		return upstreamtest.Dial(ctx, network, addr)
	}})
	down.Store(true)
	for range 10 {
		for _, name := range []string{mod, zip, list} {
			_, err := read(t, c, name)
			checkError(t, err, cacheapi.Broken, "connection refused")
		}
	}
	if got := dials.Load(); got > 3*4+2 {
		t.Errorf("%d dials, want 4 for each of 3 requests plus at most 2 probes", got)
	}
	down.Store(false)
	waitFor(t, "the host to recover", func() bool {
		_, err := read(t, c, mod)
		return err == nil
	})
	s.Fault("", upstreamtest.Fault{Drop: true, Times: 1})
	if _, err := read(t, c, mod); err != nil {
		t.Errorf("retries did not resume after recovery: %v", err)
	}
}

// waitFor polls until ok returns true, and fails the test after 20 seconds.
func waitFor(t *testing.T, what string, ok func() bool) {
	t.Helper()
	ticker := time.NewTicker(time.Millisecond)
	defer ticker.Stop()
	deadline := time.After(20 * time.Second)
	for !ok() {
		select {
		case <-ticker.C:
		case <-deadline:
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

func TestConcurrentRequestsPerHostAreLimited(t *testing.T) {
	t.Parallel()
	others := make([]upstreamtest.Module, 20) // one module would get only half of the slots
	for i := range others {
		others[i] = upstreamtest.Module{Path: fmt.Sprint("example.com/other", i), Version: "v1.0.0"}
	}
	s := upstreamtest.New(t, slices.Concat(mods, others)...)
	var active, peak atomic.Int32
	base := serve(t, func(w http.ResponseWriter, r *http.Request) {
		n := active.Add(1)
		defer active.Add(-1)
		for m := peak.Load(); n > m && !peak.CompareAndSwap(m, n); m = peak.Load() {
		}
		s.ServeHTTP(w, r)
	})
	block := make(chan struct{})
	s.Fault(".zip", upstreamtest.Fault{Block: block})
	c := client(t, upstream.Config{List: base, PerHost: 3, Timeouts: upstream.Timeouts{Header: time.Minute}})
	var wg sync.WaitGroup
	for _, m := range others {
		wg.Go(func() {
			if _, err := read(t, c, m.Path+"/@v/v1.0.0.zip"); err != nil {
				t.Error(err)
			}
		})
	}
	waitFor(t, "two zips", func() bool { return active.Load() == 2 })
	if _, err := read(t, c, mod); err != nil { // zips may take only 2 of the 3 slots, so this request still gets one
		t.Error(err)
	}
	if got := peak.Load(); got != 3 {
		t.Errorf("%d concurrent requests, want 2 zips and the mod", got)
	}
	close(block)
	wg.Wait()
	if got := peak.Load(); got > 3 {
		t.Errorf("%d concurrent requests, want at most 3", got)
	}
}

func TestContextDeadlineEndsTheWaitForAHostConcurrencySlot(t *testing.T) {
	t.Parallel()
	s := upstreamtest.New(t, mods...)
	s.Fault(zip, upstreamtest.Fault{StallAfter: 100})
	c := client(t, upstream.Config{List: s.URL, PerHost: 1, Timeouts: upstream.Timeouts{Stall: time.Minute}})
	holder, err := c.Fetch(t.Context(), target.MustParse(zip), upstream.Validators{}, cacheapi.Options{})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{mod, zip} {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		_, err = readCtx(ctx, t, c, name)
		cancel()
		checkError(t, err, cacheapi.Slow, "deadline")
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%v does not match context.DeadlineExceeded", err)
		}
	}
	holder.Body.Close()
	s.Heal()
	for _, name := range []string{zip, mod, zip} {
		if _, err := read(t, c, name); err != nil {
			t.Errorf("a slot was lost: %v", err)
		}
	}
}

func TestContextDeadlineEndsTheWaitForAHeaderARetryOrABody(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]upstreamtest.Fault{
		"header": {DelayHeader: time.Hour}, "backoff": {Status: 503}, "body": {StallAfter: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s, dial := inMemory(t)
				s.Fault("", fault)
				c := client(t, upstream.Config{List: s.URL + "|" + s.URL, Dial: dial, Timeouts: upstream.Timeouts{Retry: time.Hour}})
				ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
				defer cancel()
				_, err := readCtx(ctx, t, c, zip)
				checkError(t, err, cacheapi.Slow, "no response before the request deadline")
				if got := len(s.Requests()); got != 1 {
					t.Errorf("%d requests, want 1", got)
				}
			})
		})
	}
}

func TestHungConnectionAttemptTimesOut(t *testing.T) {
	t.Parallel()
	hang := func(ctx context.Context, _, _ string) (net.Conn, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	c := client(t, upstream.Config{List: "https://a.test", Dial: hang, Timeouts: upstream.Timeouts{Connect: 50 * time.Millisecond, Retry: 300 * time.Millisecond}})
	_, err := read(t, c, mod)
	checkError(t, err, cacheapi.Slow, "failed to connect within 50ms")
}

func TestSlowTLSHandshakeTimesOut(t *testing.T) {
	t.Parallel()
	block := make(chan struct{})
	t.Cleanup(func() { close(block) })
	addr := listenAndHold(t, block)
	c := client(t, upstream.Config{List: "https://" + addr, Timeouts: upstream.Timeouts{TLS: 50 * time.Millisecond, Retry: 300 * time.Millisecond}})
	_, err := read(t, c, mod)
	checkError(t, err, cacheapi.Slow, "TLS handshake did not complete within 50ms")
}

func TestObserverReceivesTheStatusOfEachRequestAttempt(t *testing.T) {
	t.Parallel()
	s := upstreamtest.New(t, mods...)
	s.Fault("", upstreamtest.Fault{Drop: true, Times: 1})
	s.Fault("", upstreamtest.Fault{Status: 502, Times: 1})
	var mu sync.Mutex
	var got []int
	c := client(t, upstream.Config{List: s.URL, Observer: func(_ string, status int, d time.Duration) {
		mu.Lock()
		defer mu.Unlock()
		if d > 0 {
			got = append(got, status)
		}
	}})
	if _, err := read(t, c, mod); err != nil {
		t.Fatal(err)
	}
	if len(got) != 3 || got[0] != 0 || got[1] != 502 || got[2] != 200 {
		t.Errorf("observed %v, want [0 502 200]", got)
	}
}

func TestThrottlingResponseBodyIsNotRepeatedForOtherModules(t *testing.T) {
	t.Parallel()
	const private = "corp.example/hush"
	for _, status := range []int{http.StatusTooManyRequests, http.StatusServiceUnavailable} {
		s := upstreamtest.New(t, mods...)
		s.Fault("", upstreamtest.Fault{Status: status, Body: "cannot fetch " + private, Header: http.Header{"Retry-After": {"600"}}})
		c := client(t, upstream.Config{List: s.URL})
		_, err := read(t, c, private+"/@v/list")
		_ = checkError(t, err, cacheapi.Busy, private)
		_, _ = read(t, c, "corp.example/second/@v/list") // pauses the host
		_, err = c.Fetch(t.Context(), target.MustParse(mod), upstream.Validators{}, cacheapi.Options{Purpose: purpose.Probe})
		if e := checkError(t, err, cacheapi.Busy, http.StatusText(status)); strings.Contains(e.Error(), private) {
			t.Errorf("the error names another module: %v", e)
		}
	}
}
