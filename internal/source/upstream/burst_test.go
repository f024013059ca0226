package upstream_test

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/memconn"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

const (
	burstSize       = 600
	burstHost       = "127.0.0.1"
	spareSlots      = 3 // that one client cannot take
	defaultSlots    = hostlimit.DefaultAtOnce - spareSlots
	wideSlots       = 8*hostlimit.DefaultAtOnce - spareSlots
	defaultZipSlots = hostlimit.DefaultAtOnce * 3 / 4
)

// burstMirror is a slow proxy that has every file.
type burstMirror struct {
	header, body      time.Duration
	closesConnections bool             // after each response
	refuse            http.HandlerFunc // if set, it handles the requests beyond 64 concurrent ones

	mu                  sync.Mutex
	open, peak, refused int
}

func (m *burstMirror) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !m.admit() {
		m.refuse(w, r)
		return
	}
	time.Sleep(m.header)
	if name := target.MustParse(r.URL.Path[1:]); name.Kind == target.Zip {
		_, _ = io.WriteString(w, "PK\x03\x04")
	} else {
		_, _ = io.WriteString(w, "module "+name.Path)
	}
	_ = http.NewResponseController(w).Flush()
	time.Sleep(m.body)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.open--
}

func (m *burstMirror) admit() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.refuse != nil && m.open >= 64 {
		m.refused++
		return false
	}
	m.open++
	m.peak = max(m.peak, m.open)
	return true
}

func (m *burstMirror) listen(t *testing.T) *memconn.Listener {
	t.Helper()
	l := memconn.Listen(1 << 12)
	server := &http.Server{Handler: m}
	server.SetKeepAlivesEnabled(!m.closesConnections)
	go func() { _ = server.Serve(l) }()
	t.Cleanup(func() { _ = server.Close() })
	return l
}

func (m *burstMirror) client(t *testing.T, hosts *hostlimit.Hosts) *upstream.Client {
	t.Helper()
	l := m.listen(t)
	return client(t, upstream.Config{
		List: "http://" + burstHost, Hosts: hosts, Logger: slog.New(slog.DiscardHandler),
		Dial: func(ctx context.Context, _, _ string) (net.Conn, error) { return l.DialContext(ctx) },
	})
}

// burst fetches one file of many modules at once, and returns the mirror's peak of concurrent requests and its refusals.
func (m *burstMirror) burst(ctx context.Context, t *testing.T, c *upstream.Client, ext string, o cacheapi.Options) (peak, refused int) {
	t.Helper()
	var wg sync.WaitGroup
	for i := range burstSize {
		wg.Go(func() {
			resp, err := c.Fetch(ctx, target.MustParse(fmt.Sprintf("example.com/m%d/@v/v1.0.0%s", i, ext)), upstream.Validators{}, o)
			if err == nil {
				_, err = io.Copy(io.Discard, resp.Body)
				resp.Body.Close()
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	m.mu.Lock()
	defer m.mu.Unlock()
	peak, refused, m.peak, m.refused = m.peak, m.refused, 0, 0
	return peak, refused
}

func awaited(t *testing.T) context.Context {
	t.Helper()
	ctx, _ := queuing.Start(t.Context(), queuing.ClientNamed("ci"), nil)
	return ctx
}

func TestOnlyAwaitedRequestsExceedTheLimitsAndOnlyTheDefaultOnes(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		cfg      hostlimit.Config
		prefetch bool
		noClient bool
		min, max int
	}{
		"clients":         {min: wideSlots, max: wideSlots},
		"few descriptors": {cfg: hostlimit.Config{WideLimit: 64}, min: 64 - spareSlots, max: 64},
		"background work": {noClient: true},
		"prefetches":      {prefetch: true},
		"--host-requests": {cfg: hostlimit.Config{AtOnce: hostlimit.DefaultAtOnce}},
		"--host-rate":     {cfg: hostlimit.Config{Rate: hostlimit.DefaultRate}},
		"--host-limits":   {cfg: hostlimit.Config{Hosts: map[string]hostlimit.Limits{burstHost: {Rate: 1000}}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				tt.cfg.WideLimit = cmp.Or(tt.cfg.WideLimit, 1000)
				m, ctx := &burstMirror{header: 100 * time.Millisecond}, awaited(t)
				if tt.noClient {
					ctx = t.Context()
				}
				var o cacheapi.Options
				if tt.prefetch {
					o = cacheapi.Options{Purpose: purpose.Prefetch, Demand: t.Context()}
				}
				peak, _ := m.burst(ctx, t, m.client(t, hostlimit.New(tt.cfg)), ".mod", o)
				if low, high := tt.min, cmp.Or(tt.max, hostlimit.DefaultAtOnce); peak < low || peak > high {
					t.Errorf("%d concurrent requests, want %d to %d", peak, low, high)
				}
			})
		})
	}
}

func TestZipsExceedTheDefaultLimitOnlyIfTheMirrorAndNotTheLinkIsSlow(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		header, body time.Duration
		wide         bool
	}{
		{header: 2 * time.Second, body: 4 * time.Millisecond, wide: true},
		{header: 2 * time.Second, body: 10 * time.Millisecond},
		{header: 50 * time.Millisecond, body: 10 * time.Millisecond},
		{header: 50 * time.Millisecond, body: 5 * time.Second},
		{header: 2 * time.Second, body: 200 * time.Millisecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := &burstMirror{header: tt.header, body: tt.body}
			peak, _ := m.burst(awaited(t), t, m.client(t, hostlimit.New(hostlimit.Config{WideLimit: 1000})), ".zip", cacheapi.Options{})
			if wide := peak > defaultZipSlots; wide != tt.wide || peak > wideSlots {
				t.Errorf("%+v: %d concurrent zips", tt, peak)
			}
		})
	}
}

func TestRefusalOfABurstFailsNothingAndRestoresTheDefaultLimitsForHours(t *testing.T) {
	t.Parallel()
	status := func(code int) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }
	}
	for name, refuse := range map[string]http.HandlerFunc{
		"429": status(http.StatusTooManyRequests),
		"500": status(http.StatusInternalServerError),
		"503": status(http.StatusServiceUnavailable),
		"429 with a delay": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Retry-After", "3")
			w.WriteHeader(http.StatusTooManyRequests)
		},
		"closed connection": func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"broken body": func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Length", strconv.Itoa(len("module "+target.MustParse(r.URL.Path[1:]).Path)))
			_, _ = io.WriteString(w, "mod")
		},
		"timeout": hang,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				m, hosts := &burstMirror{header: time.Second, refuse: refuse}, hostlimit.New(hostlimit.Config{WideLimit: 1000})
				c := m.client(t, hosts)
				if _, refused := m.burst(awaited(t), t, c, ".mod", cacheapi.Options{}); refused == 0 || refused > burstSize {
					t.Errorf("%d refusals of %d requests, want some, and none twice", refused, burstSize)
				}
				if r := hosts.Reports(1)[0]; r.State != hostlimit.OK || r.Trouble != "" || r.Queue.Active != 0 {
					t.Errorf("report after the burst: %+v", r)
				}
				time.Sleep(5 * time.Hour)
				if peak, _ := m.burst(awaited(t), t, c, ".mod", cacheapi.Options{}); peak != defaultSlots {
					t.Errorf("%d concurrent requests after 5 hours, want the default", peak)
				}
				time.Sleep(time.Hour)
				if peak, _ := m.burst(awaited(t), t, c, ".mod", cacheapi.Options{}); peak <= hostlimit.DefaultAtOnce {
					t.Errorf("%d concurrent requests after 6 hours, want more than the default", peak)
				}
			})
		})
	}
}

func TestLongDelayForABurstEndsOnceTheMirrorAcceptsLaterRequests(t *testing.T) {
	t.Parallel()
	took := map[string]time.Duration{}
	for _, delay := range []string{"1", "50", "600"} {
		synctest.Test(t, func(t *testing.T) {
			m := &burstMirror{header: time.Second, refuse: func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Retry-After", delay)
				w.WriteHeader(http.StatusTooManyRequests)
			}}
			start := time.Now()
			m.burst(awaited(t), t, m.client(t, hostlimit.New(hostlimit.Config{WideLimit: 1000})), ".mod", cacheapi.Options{})
			took[delay] = time.Since(start)
		})
		if took[delay] > took["1"]+2*time.Second {
			t.Errorf("the burst took %v with Retry-After: %s, and %v with 1", took[delay], delay, took["1"])
		}
	}
}

func TestLightClientsGetNoExtraZipsFromAMirrorThatHasRefusedABurst(t *testing.T) {
	t.Parallel()
	for _, hasRefused := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			m := &burstMirror{body: 5 * time.Second}
			m.refuse = func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) }
			c := m.client(t, hostlimit.New(hostlimit.Config{WideLimit: 1000}))
			if hasRefused {
				m.burst(awaited(t), t, c, ".mod", cacheapi.Options{})
			}
			var wg sync.WaitGroup
			for job, zips := range append(slices.Repeat([]int{20}, 16), 1, 1, 1) {
				ctx, _ := queuing.Start(t.Context(), queuing.ClientNamed(strconv.Itoa(job)), nil)
				for i := range zips {
					wg.Go(func() { _, _ = readCtx(ctx, t, c, fmt.Sprintf("example.com/j%d/m%d/@v/v1.0.0.zip", job, i)) })
				}
				time.Sleep(100 * time.Millisecond)
			}
			wg.Wait()
			if extra := m.peak > defaultZipSlots; extra == hasRefused {
				t.Errorf("has refused: %v: %d concurrent zips", hasRefused, m.peak)
			}
		})
	}
}

func TestFailureWithinTheDefaultLimitsKeepsTheWideOnes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := &burstMirror{header: time.Second, open: 64}
		m.refuse = func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusInternalServerError) }
		c := m.client(t, hostlimit.New(hostlimit.Config{WideLimit: 1000}))
		if _, err := readCtx(awaited(t), t, c, mod); cacheapi.ReasonOf(err) != cacheapi.Broken {
			t.Errorf("got %v, want the mirror's failure", err)
		}
		m.mu.Lock()
		m.open, m.refuse = 0, nil
		m.mu.Unlock()
		if peak, _ := m.burst(awaited(t), t, c, ".mod", cacheapi.Options{}); peak != wideSlots {
			t.Errorf("%d concurrent requests, want %d", peak, wideSlots)
		}
	})
}

// fetchMods fetches the .mod files of 200 modules concurrently, and passes each result to check.
func fetchMods(t *testing.T, c *upstream.Client, check func(took time.Duration, err error)) {
	t.Helper()
	start := time.Now()
	var wg sync.WaitGroup
	for i := range 200 {
		wg.Go(func() {
			_, err := readCtx(awaited(t), t, c, fmt.Sprintf("example.com/m%d/@v/v1.0.0.mod", i))
			check(time.Since(start), err)
		})
	}
	wg.Wait()
}

// fallbackClient returns a client that tries next after any failure of first.
func fallbackClient(t *testing.T, cfg hostlimit.Config, first, next func(context.Context) (net.Conn, error)) *upstream.Client {
	t.Helper()
	return client(t, upstream.Config{
		List: "http://127.0.0.1|http://127.0.0.2", Hosts: hostlimit.New(cfg), Logger: slog.New(slog.DiscardHandler),
		Dial: func(ctx context.Context, _, addr string) (net.Conn, error) {
			if addr == "127.0.0.2:80" {
				return next(ctx)
			}
			return first(ctx)
		},
	})
}

func TestBurstAtAHangingMirrorFailsAfterOneTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := &burstMirror{open: 64, refuse: hang}
		hosts := hostlimit.New(hostlimit.Config{WideLimit: 1000})
		fetchMods(t, m.client(t, hosts), func(took time.Duration, err error) {
			if cacheapi.ReasonOf(err) != cacheapi.Slow || took != testTimeouts.Header {
				t.Errorf("got %v after %v, want a timeout after %v", err, took, testTimeouts.Header)
			}
		})
		if hosts.Reports(1)[0].Trouble == "" {
			t.Error("the host's report has no error")
		}
	})
}

func TestBurstGoesToTheNextMirrorAfterOneTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		first, next := &burstMirror{open: 63, header: time.Second, refuse: hang}, &burstMirror{}
		c := fallbackClient(t, hostlimit.Config{WideLimit: 1000}, first.listen(t).DialContext, next.listen(t).DialContext)
		fetchMods(t, c, func(took time.Duration, err error) {
			if err != nil || took >= 2*testTimeouts.Header {
				t.Errorf("got %v after %v, with a timeout of %v", err, took, testTimeouts.Header)
			}
		})
	})
}

func TestQueueWaitsForAStoppedMirrorOnlyIfTheNextOneLacksTheFiles(t *testing.T) {
	t.Parallel()
	const stopsAfter, returnsAfter = 3 * time.Second, 18 * time.Second
	for name, tt := range map[string]struct {
		next  *burstMirror
		waits bool
	}{
		"has them":   {next: &burstMirror{}},
		"lacks them": {next: &burstMirror{open: 64, refuse: http.NotFound}, waits: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				first, start := &burstMirror{header: time.Second, closesConnections: true}, time.Now()
				l := first.listen(t)
				dial := func(ctx context.Context) (net.Conn, error) {
					if age := time.Since(start); age >= stopsAfter && age < returnsAfter {
						return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
					}
					return l.DialContext(ctx)
				}
				var late atomic.Int32
				fetchMods(t, fallbackClient(t, hostlimit.Config{AtOnce: 8}, dial, tt.next.listen(t).DialContext), func(took time.Duration, err error) {
					if err == nil && took >= returnsAfter {
						late.Add(1)
					}
					if err != nil && !tt.waits {
						t.Error(err)
					}
				})
				if n := late.Load(); (tt.waits && n < 150) || (!tt.waits && n > 0) {
					t.Errorf("%d requests succeeded after the mirror had returned", n)
				}
			})
		})
	}
}

func hang(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }
