package main

import (
	"context"
	"fmt"
	"os"
	"path"
	"slices"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/sync/errgroup"
)

const (
	neighbourZips = 400 // so many that the other client has all before
	neighbourSize = 1e6 // bytes of each
)

// neighbourRow is about a client that wants zips of an upstream host, one after the
// other, while readahead asks the same host on behalf of another client. Nothing can be
// predicted of its zips. The other client asks for the same in all runs: only the time at
// which that is fetched differs.
func neighbourRow(ctx context.Context, b *bench) ([]contest, error) {
	return b.travel(ctx, prom, nearDelay, func(ctx context.Context, j *journey) ([]contest, error) {
		zips, err := j.stockNeighbour()
		if err != nil {
			return nil, err
		}
		other, err := newErrand(ctx, j.from.mirror, j.main.mod)
		if err != nil {
			return nil, err
		}
		c := contest{metrics: []metric{
			{name: fmt.Sprintf("%d zips of 1 MB", neighbourZips), unit: "s", atMost: 1.05},
			{name: "one of them, p50", unit: "ms"},
			{name: "one of them, p99", unit: "ms"},
			{name: "the other client's download", unit: "s"},
			{name: "server CPU", unit: "s"},
		}}
		err = c.play(j.rules(j.runs), readaheadOff, readaheadOn, func(s side, _ int) ([]float64, error) {
			return j.neighbours(ctx, s, other, zips)
		})
		return []contest{c}, err
	})
}

// Sides that differ by one flag.
var (
	readaheadOff = side{name: "readahead off", flags: []string{"--readahead", "off"}}
	readaheadOn  = side{name: "readahead on", flags: []string{"--readahead", "on"}}
)

// stockNeighbour writes what the neighbour wants, and what readahead may want of it.
func (j *journey) stockNeighbour() (zips []string, err error) {
	j.from.made, err = os.MkdirTemp(j.dir, "neighbour-")
	if err != nil {
		return nil, err
	}
	if zips, err = stockZipsOf(j.from.made, neighbourZips, neighbourSize); err != nil {
		return nil, err
	}
	dir := path.Dir(zips[0]) + "/"
	_, err = put(j.from.made, dir, ".mod", neighbourZips, func(string) []byte {
		return goMod(module.Version{Path: "bench.example/large"})
	})
	if err == nil {
		_, err = put(j.from.made, dir, ".info", neighbourZips, func(version string) []byte {
			return fmt.Appendf(nil, `{"Version":%q,"Time":"2026-01-02T03:04:05Z"}`, version)
		})
	}
	return zips, err
}

// neighbours runs both clients.
func (j *journey) neighbours(ctx context.Context, s side, other errand, zips []string) ([]float64, error) {
	servers, err := j.launch(ctx, s, "off")
	if err != nil {
		return nil, err
	}
	defer servers.stop()
	var all, lasted time.Duration
	var each []float64
	spent, err := servers.metered(func() error {
		start := time.Now()
		group, ctx := errgroup.WithContext(ctx)
		group.Go(func() error {
			err := other.run(ctx, newClientAt(servers[0].addr, 1))
			lasted = time.Since(start)
			return err
		})
		group.Go(func() (err error) {
			each, err = newClientAt(servers[0].addr, 2).visit(ctx, newLap(zips...), 1)
			all = time.Since(start)
			return err
		})
		return group.Wait()
	})
	if err != nil {
		return nil, err
	}
	slices.Sort(each)
	return []float64{all.Seconds(), 1000 * each[len(each)/2], 1000 * each[len(each)*99/100], lasted.Seconds(), spent.cpu}, nil
}
