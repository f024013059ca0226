package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"time"

	"github.com/ringmod/ringmod/test/internal/workday"
)

// busyMetrics returns the metrics of busyRow. Only ringmod has goals.
func busyMetrics(s side) []metric {
	metrics := []metric{
		{name: "failed jobs", mustBeZero: true},
		{name: "failed requests", mustBeZero: true},
		{name: "burst", unit: "s"},
		{name: "developer beside the bot ÷ alone", ceiling: 2},
		{name: "developer in the burst ÷ alone"},
		{name: "p99 of hits in the burst", unit: "ms"},
		{name: "p99 of hits in the burst ÷ an idle server's", ceiling: 3},
	}
	if s.name == goproxySide.name {
		for i, m := range metrics {
			metrics[i] = metric{name: m.name, unit: m.unit}
		}
	}
	return metrics
}

func busyValues(r workday.Result) []float64 {
	return []float64{
		float64(r.FailedJobs),
		float64(len(r.Failures)),
		r.Burst.Seconds(),
		r.BesideBot.Seconds() / r.Alone.Seconds(),
		r.InBurst.Seconds() / r.Alone.Seconds(),
		r.BurstHits.Seconds() * 1000,
		r.BurstHits.Seconds() / r.IdleProxyHits.Seconds(),
	}
}

// busyRow runs a company's day directly, and through each server that -only selects.
func busyRow(ctx context.Context, b *bench) (done []comparison, failed error) {
	measure := func(s side, _ int) ([]float64, error) { return b.runBusyDay(ctx, s) }
	var direct pair
	var err error
	if direct.base, err = direct.runSide(directSide, 0, measure); err != nil {
		return nil, err
	}
	for _, s := range []side{goproxySide, ringmodSide, clusterSide, balancedSide} {
		if !b.only.MatchString("busy/"+s.name) || ctx.Err() != nil {
			continue
		}
		p := direct
		if p.ours, err = p.runSide(s, 0, measure); err != nil {
			failed = errors.Join(failed, err)
			continue
		}
		done = append(done, comparison{base: directSide.name, ours: s.name, metrics: busyMetrics(s), pairs: []pair{p}})
	}
	return done, failed
}

func (b *bench) runBusyDay(ctx context.Context, s side) ([]float64, error) {
	day := workday.Full().WithJobs(b.jobs)
	day.ListTime, day.ZipTime = day.ListTime/2, day.ZipTime/2 // real time is expensive
	day.ReadInterval = 10 * time.Millisecond
	source, err := workday.NewSource(ctx, day)
	if err != nil {
		return nil, err
	}
	public, private := httptest.NewServer(source), httptest.NewServer(source) // two hosts, with separate limits
	defer public.Close()
	defer private.Close()

	tokens := filepath.Join(b.dir, "busy-tokens")
	if err := os.WriteFile(tokens, []byte("anyone - *\n"), 0o600); err != nil {
		return nil, err
	}
	launcher := *b
	launcher.env = []string{"RINGMOD_PRIVATE=" + workday.PrivateHost, "RINGMOD_PRIVATE_UPSTREAM=" + private.URL, "RINGMOD_VULNDB=off", "RINGMOD_AUTH_FILE=" + tokens}
	// The idle server shares the CPUs with the clients too, so the ratio shows only what the burst costs inside the busy one.
	idle, err := launcher.startCold(ctx, ringmodSide, public, source.SumdbKey)
	if err != nil {
		return nil, err
	}
	defer idle.stop()
	addr := public.Listener.Addr().String()
	if s.name != directSide.name {
		servers, err := launcher.startCold(ctx, s, public, source.SumdbKey)
		if err != nil {
			return nil, err
		}
		defer servers.stop()
		addr = servers[0].addr
	}
	r := day.Run(ctx, workday.Network{Dial: dialerFor(addr), DialIdle: dialerFor(idle[0].addr)})
	if len(r.Failures) > 0 {
		fmt.Fprintf(b.out, "busy/%s: first failure: %s: %v\n", s.name, r.Failures[0].Target, r.Failures[0].Err)
	}
	return busyValues(r), ctx.Err()
}

// dialerFor gives each client its own address.
func dialerFor(addr string) func(context.Context, int) (net.Conn, error) {
	return func(ctx context.Context, client int) (net.Conn, error) {
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 1, byte(client>>8), byte(client))}}
		return dialer.DialContext(ctx, "tcp", addr)
	}
}
