package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/modules/modgraph"
)

// manyClients is how many go.mod files are downloaded for at the same time.
const manyClients = 50

// clientsRow is about many clients at once, each with a go.mod of its own. What
// readahead is off for is exactly what they want.
func clientsRow(ctx context.Context, b *bench) ([]contest, error) {
	return b.travel(ctx, prom, nearDelay, func(ctx context.Context, j *journey) ([]contest, error) {
		all, err := j.errands(ctx, manyClients)
		if err != nil {
			return nil, err
		}
		c := contest{metrics: []metric{
			{name: fmt.Sprintf("%d different go.mod files", manyClients), unit: "s", atMost: 1},
			{name: "from upstream", unit: "MB", atMost: 1.05, strict: true},
			{name: "requests to upstream", unit: ""},
			{name: "of them for the same again", unit: "", never: true},
			{name: "server CPU", unit: "s"},
			{name: "server peak RSS", unit: "MB"},
		}}
		err = c.play(j.rules(j.runs), readaheadOff, readaheadOn, func(s side, _ int) ([]float64, error) {
			return j.together(ctx, s, all)
		})
		return []contest{c}, err
	})
}

// errands makes go.mod files, each of which lists another part of what the workload does.
func (j *journey) errands(ctx context.Context, n int) (all []errand, err error) {
	main, err := modgraph.Parse(j.main.mod)
	if err != nil {
		return nil, err
	}
	random := rand.New(rand.NewPCG(1, 2))
	for range n {
		e, err := newErrand(ctx, j.from.mirror, partOf(random, main.Require))
		if err != nil {
			return nil, err
		}
		all = append(all, e)
	}
	return all, nil
}

// partOf returns a go.mod that requires 10 to 79 of all.
func partOf(random *rand.Rand, all []module.Version) []byte {
	text := []byte("module bench.example/client\n\ngo 1.26\n\n")
	for _, i := range random.Perm(len(all))[:min(len(all), 10+random.IntN(70))] {
		text = fmt.Appendf(text, "require %s %s\n", all[i].Path, all[i].Version)
	}
	return text
}

// together runs all errands at once.
func (j *journey) together(ctx context.Context, s side, all []errand) ([]float64, error) {
	servers, err := j.launch(ctx, s, "off")
	if err != nil {
		return nil, err
	}
	defer servers.stop()
	j.from.reset()
	var lasted time.Duration
	var asked tally
	spent, err := servers.metered(func() error {
		start := time.Now()
		err := together(ctx, len(all), func(ctx context.Context, i int) error {
			return all[i].run(ctx, newClientAt(servers[0].addr, i+1))
		})
		lasted = time.Since(start)
		if err == nil {
			asked, err = j.from.settled(ctx)
		}
		return err
	})
	return []float64{
		lasted.Seconds(), float64(asked.bytes) / 1e6, float64(asked.requests), float64(asked.repeated), spent.cpu, spent.rss,
	}, err
}
