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
	neighbourZips = 400 // zips that neighbourRow's second client downloads; enough to outlast the first client's download
	neighbourSize = 1e6 // bytes per zip
)

// neighbourRow measures how readahead for one client affects a second client, the neighbour, that
// uses the same upstream host. The neighbour downloads zips sequentially, and readahead cannot
// predict them. The first client requests the same files with and without readahead, so only the
// timing of its fetches differs.
func neighbourRow(ctx context.Context, b *bench) ([]comparison, error) {
	return b.withProject(ctx, prom, nearDelay, func(ctx context.Context, pb *projectBench) ([]comparison, error) {
		zips, err := pb.generateNeighbourModules()
		if err != nil {
			return nil, err
		}
		other, err := newDownloadPlan(ctx, pb.upstream.mirror, pb.main.mod)
		if err != nil {
			return nil, err
		}
		c := comparison{metrics: []metric{
			{name: fmt.Sprintf("%d zips of 1 MB", neighbourZips), unit: "s", atMost: 1.05},
			{name: "one of them, p50", unit: "ms"},
			{name: "one of them, p99", unit: "ms"},
			{name: "the other client's download", unit: "s"},
			{name: "server CPU", unit: "s"},
		}}
		err = c.run(pb.policy(pb.runs), readaheadOff, readaheadOn, func(s side, _ int) ([]float64, error) {
			return pb.runNeighbours(ctx, s, other, zips)
		})
		return []comparison{c}, err
	})
}

// The two ringmod configurations that neighbourRow and clientsRow compare.
var (
	readaheadOff = side{name: "readahead off", flags: []string{"--readahead", "off"}}
	readaheadOn  = side{name: "readahead on", flags: []string{"--readahead", "on"}}
)

// generateNeighbourModules creates the zips that the second client downloads (see neighbourRow),
// and the .mod and .info files that readahead may request for them.
func (pb *projectBench) generateNeighbourModules() (zips []string, err error) {
	pb.upstream.generatedDir, err = os.MkdirTemp(pb.dir, "neighbour-")
	if err != nil {
		return nil, err
	}
	if zips, err = generateZips(pb.upstream.generatedDir, neighbourZips, neighbourSize); err != nil {
		return nil, err
	}
	dir := path.Dir(zips[0]) + "/"
	_, err = writeVersions(pb.upstream.generatedDir, dir, ".mod", neighbourZips, func(string) []byte {
		return goMod(module.Version{Path: "bench.example/large"})
	})
	if err == nil {
		_, err = writeVersions(pb.upstream.generatedDir, dir, ".info", neighbourZips, func(version string) []byte {
			return fmt.Appendf(nil, `{"Version":%q,"Time":"2026-01-02T03:04:05Z"}`, version)
		})
	}
	return zips, err
}

// runNeighbours starts the servers of configuration s, runs the two clients described at
// neighbourRow concurrently, and returns the values of that row's metrics.
func (pb *projectBench) runNeighbours(ctx context.Context, s side, other downloadPlan, zips []string) ([]float64, error) {
	servers, err := pb.launch(ctx, s, "off")
	if err != nil {
		return nil, err
	}
	defer servers.stop()
	var zipsTook, otherTook time.Duration
	var latencies []float64
	spent, err := servers.metered(func() error {
		start := time.Now()
		group, ctx := errgroup.WithContext(ctx)
		group.Go(func() error {
			err := other.run(ctx, newClientAt(servers[0].addr, 1))
			otherTook = time.Since(start)
			return err
		})
		group.Go(func() (err error) {
			latencies, err = newClientAt(servers[0].addr, 2).requestAll(ctx, newSinglePass(zips...), 1)
			zipsTook = time.Since(start)
			return err
		})
		return group.Wait()
	})
	if err != nil {
		return nil, err
	}
	slices.Sort(latencies)
	return []float64{zipsTook.Seconds(), 1000 * latencies[len(latencies)/2], 1000 * latencies[len(latencies)*99/100], otherTook.Seconds(), spent.cpu}, nil
}
