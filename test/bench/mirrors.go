package main

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/test/internal/workday"
)

const (
	developerPeriod   = 9 * time.Second
	mirrorConcurrency = 64
	mirrorRate        = 50   // requests per second
	linkRate          = 12e6 // bytes per second
)

// limitedMirror is a way in which a mirror limits its clients.
type limitedMirror struct {
	name string
	// admit, if set, is called with the number of open requests. It responds itself unless it returns true.
	admit    func(w http.ResponseWriter, r *http.Request, open int) bool
	slowLink bool
	zipTime  time.Duration
	// stopsAfter, if set, is when the mirror stops. A second one follows it in --upstream.
	stopsAfter time.Duration
	// vsDirect compares with clients that use the mirror directly, instead of the baseline.
	vsDirect bool
}

type connKey struct{}

func limitedMirrors() []limitedMirror {
	refusing := func(refuse func(http.ResponseWriter, *http.Request)) func(http.ResponseWriter, *http.Request, int) bool {
		return func(w http.ResponseWriter, r *http.Request, open int) bool {
			if open > mirrorConcurrency {
				refuse(w, r)
			}
			return open <= mirrorConcurrency
		}
	}
	status := func(code int) func(http.ResponseWriter, *http.Request) {
		return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }
	}
	hangUp := func(_ http.ResponseWriter, r *http.Request) { _ = r.Context().Value(connKey{}).(net.Conn).Close() }
	quota := rate.NewLimiter(mirrorRate, mirrorRate)
	const slow = 1500 * time.Millisecond
	return []limitedMirror{
		{name: "open", zipTime: slow},
		{name: "429", zipTime: slow, admit: refusing(status(http.StatusTooManyRequests))},
		{name: "503", zipTime: slow, admit: refusing(status(http.StatusServiceUnavailable))},
		{name: "closing", zipTime: slow, admit: refusing(hangUp)},
		{name: "quota", zipTime: slow, admit: func(w http.ResponseWriter, _ *http.Request, _ int) bool {
			ok := quota.Allow()
			if !ok {
				w.WriteHeader(http.StatusTooManyRequests)
			}
			return ok
		}},
		{name: "stopping", zipTime: slow, stopsAfter: 3 * time.Second},
		{name: "link", slowLink: true},
		{name: "link-late", slowLink: true, zipTime: slow},
		{name: "slowing", zipTime: slow, vsDirect: true, admit: func(_ http.ResponseWriter, r *http.Request, open int) bool {
			return work.Sleep(r.Context(), time.Duration(open)*5*time.Millisecond) == nil
		}},
	}
}

// mirrorsRow runs a burst of jobs with large zips at each limited mirror, through -baseline and -ringmod.
func mirrorsRow(ctx context.Context, b *bench) (done []comparison, failed error) {
	if b.baseline == "" {
		return nil, fmt.Errorf("%w: it needs -baseline", errSkipped)
	}
	for _, m := range limitedMirrors() {
		if !b.only.MatchString("mirrors/"+m.name) || ctx.Err() != nil {
			continue
		}
		base, burstGoal, developerGoal := side{name: "baseline"}, 1.1, 1.1
		if m.vsDirect {
			base, burstGoal, developerGoal = directSide, 0, 1
		}
		c := comparison{metrics: []metric{
			{name: m.name + ", failed requests", mustBeZero: true},
			{name: m.name + ", burst", unit: "s", atMost: burstGoal},
			{name: m.name + ", developer", unit: "s", atMost: developerGoal},
			{name: m.name + ", peak RSS", unit: "MB"},
			{name: m.name + ", peak open files"},
			{name: m.name + ", refusals"},
		}}
		err := c.run(b.policy(b.runs), base, ringmodSide, func(s side, _ int) ([]float64, error) { return b.runAtMirror(ctx, m, s) })
		done, failed = append(done, c), errors.Join(failed, err)
	}
	return done, failed
}

func (b *bench) runAtMirror(ctx context.Context, m limitedMirror, s side) ([]float64, error) {
	day := workday.Full().WithJobs(b.jobs)
	day.PublicOnly, day.ZipTime, day.ZipSize = true, m.zipTime, b.zipSize<<10
	source, err := workday.NewSource(ctx, day)
	if err != nil {
		return nil, err
	}
	var refusals atomic.Int64
	mirror := m.server(source, &refusals)
	defer mirror.Close()
	if s.name == directSide.name {
		mirror.Start()
		r := day.RunBurstWithDevelopers(ctx, workday.Network{Dial: dialerFor(mirror.Listener.Addr().String())}, developerPeriod)
		return []float64{float64(len(r.Failures)), r.Burst.Seconds(), r.InBurst.Seconds(), math.NaN(), math.NaN(), float64(refusals.Load())}, ctx.Err()
	}
	mirror.StartTLS()
	upstream := mirror.URL
	if m.stopsAfter > 0 {
		next := m.server(source, &refusals)
		next.StartTLS()
		defer next.Close()
		upstream += "|" + next.URL
	}
	launcher, roots := *b, filepath.Join(b.dir, "mirror.pem")
	if err := os.WriteFile(roots, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: mirror.Certificate().Raw}), 0o600); err != nil {
		return nil, err
	}
	launcher.env = []string{"SSL_CERT_FILE=" + roots, "RINGMOD_VULNDB=off"}
	if s.name != ringmodSide.name {
		launcher.ringmod = b.baseline
	}
	data := filepath.Join(b.cache, "mirrors") // the mirror must be the limit, not the disk
	defer os.RemoveAll(data)
	p, err := launcher.startRingmod(ctx, serveConfig{dataDir: data, upstream: upstream, sumdb: source.SumdbKey})
	if err != nil {
		return nil, err
	}
	defer p.stop()
	if m.stopsAfter > 0 {
		defer time.AfterFunc(m.stopsAfter, func() { _ = mirror.Config.Close() }).Stop()
	}
	peakFiles := watchOpenFiles(ctx, p.pid())
	r := day.RunBurstWithDevelopers(ctx, workday.Network{Dial: dialerFor(p.addr)}, developerPeriod)
	if len(r.Failures) > 0 {
		fmt.Fprintf(b.out, "mirrors/%s/%s: first failure: %s: %v\n", m.name, s.name, r.Failures[0].Target, r.Failures[0].Err)
	}
	used, err := readTree(p.pid())
	return []float64{float64(len(r.Failures)), r.Burst.Seconds(), r.InBurst.Seconds(), used.rss, float64(peakFiles()), float64(refusals.Load())}, errors.Join(err, ctx.Err())
}

// server returns an unstarted server that limits the requests to source, and counts those that it refuses.
func (m limitedMirror) server(source http.Handler, refusals *atomic.Int64) *httptest.Server {
	var open atomic.Int64
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer open.Add(-1)
		if n := open.Add(1); m.admit == nil || m.admit(w, r, int(n)) {
			source.ServeHTTP(w, r)
		} else {
			refusals.Add(1)
		}
	}))
	s.EnableHTTP2 = true
	s.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	s.Config.ConnContext = func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, connKey{}, c) }
	if m.slowLink {
		s.Listener = slowListener{s.Listener, rate.NewLimiter(linkRate, 256<<10)}
	}
	return s
}

// slowListener's connections share one rate of bytes.
type slowListener struct {
	net.Listener

	link *rate.Limiter
}

func (l slowListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return slowConn{c, l.link}, err
}

type slowConn struct {
	net.Conn

	link *rate.Limiter
}

// Write takes at most one TLS record.
func (c slowConn) Write(record []byte) (int, error) {
	time.Sleep(c.link.ReserveN(time.Now(), len(record)).Delay())
	return c.Conn.Write(record)
}

// watchOpenFiles samples the open files of a process, until stop returns their highest number.
func watchOpenFiles(ctx context.Context, pid int) (stop func() int) {
	ctx, cancel := context.WithCancel(ctx)
	peak := make(chan int)
	go func() {
		highest := 0
		for work.Sleep(ctx, 100*time.Millisecond) == nil {
			files, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid)) // readTree reports a process that is gone
			highest = max(highest, len(files))
		}
		peak <- highest
	}()
	return func() int {
		cancel()
		return <-peak
	}
}
