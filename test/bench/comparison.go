package main

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"slices"
	"time"
)

// metric describes one value that is measured for both ringmod and the baseline.
type metric struct {
	name string
	unit string
	// atLeast and atMost are goals for ringmod's value divided by the baseline's. Zero means no
	// goal.
	atLeast, atMost float64
	strict          bool // every run must meet the goal, not just the median
	mustBeZero      bool // ringmod's value must be 0 in every run
	// ceiling is the maximum for ringmod's value in every run. Zero means no limit.
	ceiling float64
}

// side is one of the two configurations in a comparison.
type side struct {
	name string
	proc *process // the server to measure; may be nil
	node *process // the node behind proc, if proc is a separate gateway

	flags []string // extra flags for the server that clients connect to, used by projectBench.launch
	mTLS  bool     // whether a cluster from projectBench.launch uses cluster keys
}

// comparison holds the results of alternating runs of two sides.
type comparison struct {
	base, ours string
	metrics    []metric
	pairs      []pair
}

// pair holds the metric values of two adjacent runs, one for each side.
type pair struct {
	base, ours []float64
	// otherWork is the share of the machine's CPU time, from 0 to 1, that unrelated processes used
	// in the busier of the two runs.
	otherWork float64
}

// maxOtherWork is the largest CPU share that unrelated processes may use during a pair of runs.
// Above it, the pair counts as noisy and may be repeated.
const maxOtherWork = 0.12

// usage is a server's resource usage during a run. The fields are NaN if there was no server.
type usage struct {
	cpu float64 // seconds, user and system
	rss float64 // peak resident memory in MB, summed over its processes
	// zipMemory is the size in MB of the memory files that hold zips at the end of the run. They are
	// not part of rss.
	zipMemory float64
}

// runPolicy determines how many pairs of runs a comparison measures.
type runPolicy struct {
	runs     int       // desired number of pairs with little unrelated load (see maxOtherWork)
	attempts int       // maximum number of pairs, including noisy ones; the effective limit is max(attempts, runs)
	until    time.Time // after this time, no extra pairs are started to replace noisy ones
}

// repeatBudget is how long after the benchmark starts it may repeat runs that other load disturbed.
const repeatBudget = 4 * time.Minute

// policy returns a runPolicy that aims for the given number of pairs of runs with little unrelated
// load (see maxOtherWork), in at most twice as many attempts.
func (b *bench) policy(runs int) runPolicy {
	return runPolicy{runs: runs, attempts: 2 * runs, until: b.start.Add(repeatBudget)}
}

// run measures pairs of runs as r allows, and keeps the r.runs pairs with the least unrelated load.
// The sides take turns going first, so that drift in the machine's performance favors neither.
func (c *comparison) run(r runPolicy, base, ours side, measure func(s side, run int) ([]float64, error)) error {
	c.base, c.ours = base.name, ours.name
	var pairs []pair
	defer func() { c.pairs = quietest(pairs, r.runs) }() // keeps the completed pairs after an error
	for i, quietPairs := 0, 0; quietPairs < r.runs && r.allow(i, time.Now()); i++ {
		var p pair
		turns := []func() error{
			func() (err error) { p.base, err = p.runSide(base, i, measure); return err },
			func() (err error) { p.ours, err = p.runSide(ours, i, measure); return err },
		}
		for k := range turns {
			if err := turns[(i+k)%2](); err != nil {
				return err
			}
		}
		if pairs = append(pairs, p); p.otherWork <= maxOtherWork {
			quietPairs++
		}
	}
	return nil
}

// allow reports whether another pair of runs may start, given the number of completed pairs.
func (r runPolicy) allow(completed int, now time.Time) bool {
	return completed < r.runs || completed < r.attempts && now.Before(r.until)
}

// quietest returns the n pairs during which unrelated processes used the least CPU.
func quietest(pairs []pair, n int) []pair {
	slices.SortStableFunc(pairs, func(a, b pair) int { return cmp.Compare(a.otherWork, b.otherWork) })
	return pairs[:min(n, len(pairs))]
}

func (p *pair) runSide(s side, run int, measure func(side, int) ([]float64, error)) ([]float64, error) {
	watch, err := watchOtherWork()
	if err != nil {
		return nil, err
	}
	values, err := measure(s, run)
	if err != nil {
		return nil, fmt.Errorf("measuring %s, run %d: %w", s.name, run+1, err)
	}
	share, err := watch()
	p.otherWork = max(p.otherWork, share)
	return values, err
}

// metered calls f and returns the resource usage of p and its descendants during the call. p may be
// nil.
func metered(p *process, f func() error) (usage, error) {
	if p == nil {
		return usage{math.NaN(), math.NaN(), math.NaN()}, f()
	}
	resetPeaks(p.pid())
	before, err := readTree(p.pid())
	if err != nil {
		return usage{}, err
	}
	if err := f(); err != nil {
		return usage{}, fmt.Errorf("%w\n%s", err, p.logTail())
	}
	after, err := readTree(p.pid())
	if err != nil {
		return usage{}, err
	}
	zips, err := readZipMemory(p.pid())
	return usage{cpu: after.cpu - before.cpu, rss: after.rss, zipMemory: float64(zips) / 1e6}, err
}

// watchOtherWork starts measuring unrelated load. The returned function reports the share of the
// machine's CPU capacity used since then by processes other than this one and its descendants.
func watchOtherWork() (func() (float64, error), error) {
	busy, tree, err := readCPUTimes()
	if err != nil {
		return nil, err
	}
	start := time.Now()
	return func() (float64, error) {
		busy2, tree2, err := readCPUTimes()
		elapsed := time.Since(start).Seconds()
		return max(0, (busy2.busy-busy.busy)-(tree2.cpu-tree.cpu)) / (elapsed * float64(busy.cpus)), err
	}, nil
}

func readCPUTimes() (machine, usage, error) {
	m, err := readMachine()
	if err != nil {
		return m, usage{}, err
	}
	u, err := readTree(os.Getpid())
	return m, u, err
}
