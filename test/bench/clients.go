package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/modules/modgraph"
)

// manyClients is the number of concurrent clients in the "clients" benchmark.
const manyClients = 50

// clientsRow compares readahead on and off for many concurrent clients, each with a different
// go.mod. Readahead off is the baseline, because it fetches only the files that clients request.
func clientsRow(ctx context.Context, b *bench) ([]comparison, error) {
	return b.withProject(ctx, prom, nearDelay, func(ctx context.Context, pb *projectBench) ([]comparison, error) {
		plans, err := pb.downloadPlans(ctx, manyClients)
		if err != nil {
			return nil, err
		}
		c := comparison{metrics: []metric{
			{name: fmt.Sprintf("%d different go.mod files", manyClients), unit: "s", atMost: 1},
			{name: "from upstream", unit: "MB", atMost: 1.05, strict: true},
			{name: "requests to upstream", unit: ""},
			{name: "of them for the same again", unit: "", mustBeZero: true},
			{name: "server CPU", unit: "s"},
			{name: "server peak RSS", unit: "MB"},
		}}
		err = c.run(pb.policy(pb.runs), readaheadOff, readaheadOn, func(s side, _ int) ([]float64, error) {
			return pb.runClients(ctx, s, plans)
		})
		return []comparison{c}, err
	})
}

// downloadPlans generates n go.mod files, each with a random subset of the project's requirements,
// and returns the requests that the go command would send for each.
func (pb *projectBench) downloadPlans(ctx context.Context, n int) (plans []downloadPlan, err error) {
	main, err := modgraph.Parse(pb.main.mod)
	if err != nil {
		return nil, err
	}
	random := rand.New(rand.NewPCG(1, 2))
	for range n {
		plan, err := newDownloadPlan(ctx, pb.upstream.mirror, randomGoMod(random, main.Require))
		if err != nil {
			return nil, err
		}
		plans = append(plans, plan)
	}
	return plans, nil
}

// randomGoMod returns a go.mod that requires between 10 and 79 of the given modules, at random.
func randomGoMod(random *rand.Rand, all []module.Version) []byte {
	text := []byte("module bench.example/client\n\ngo 1.26\n\n")
	for _, i := range random.Perm(len(all))[:min(len(all), 10+random.IntN(70))] {
		text = fmt.Appendf(text, "require %s %s\n", all[i].Path, all[i].Version)
	}
	return text
}

// runClients starts the servers of configuration s, runs all plans against them concurrently, and
// returns the values of clientsRow's metrics.
func (pb *projectBench) runClients(ctx context.Context, s side, plans []downloadPlan) ([]float64, error) {
	servers, err := pb.launch(ctx, s, "off")
	if err != nil {
		return nil, err
	}
	defer servers.stop()
	pb.upstream.reset()
	var elapsed time.Duration
	var counts tally
	spent, err := servers.metered(func() error {
		start := time.Now()
		err := runConcurrently(ctx, len(plans), func(ctx context.Context, i int) error {
			return plans[i].run(ctx, newClientAt(servers[0].addr, i+1))
		})
		elapsed = time.Since(start)
		if err == nil {
			counts, err = pb.upstream.settled(ctx)
		}
		return err
	})
	return []float64{
		elapsed.Seconds(), float64(counts.bytes) / 1e6, float64(counts.requests), float64(counts.repeated), spent.cpu, spent.rss,
	}, err
}
