package main

import (
	"context"
	"errors"
)

// measurements collects the outcome of a row whose tasks share scenarios.
type measurements struct {
	bench    *bench
	all      results
	measured map[string]bool
	done     []comparison
	failed   error
}

func (b *bench) newMeasurements() (*measurements, error) {
	all, err := readResults(b.results)
	return &measurements{bench: b, all: all, measured: map[string]bool{}}, err
}

// measureOnce measures a scenario if -only selects it and the row has not measured it yet.
func (m *measurements) measureOnce(ctx context.Context, name string, run func() (result, error)) {
	if m.bench.only.MatchString(name) && !m.measured[name] && ctx.Err() == nil {
		m.measured[name] = true
		m.failed = errors.Join(m.failed, m.bench.measure(m.all, name, run))
	}
}

// compareWithDirect compares the durations of two scenarios, if both have a result.
func (m *measurements) compareWithDirect(s side, name, directName string, atMost float64) {
	if base, ours := m.all[directName], m.all[name]; base.Seconds > 0 && ours.Seconds > 0 {
		m.done = append(m.done, comparison{
			base: directSide.name, ours: s.name, metrics: []metric{{name: name, unit: "s", atMost: atMost}},
			pairs: []pair{{[]float64{base.Seconds}, []float64{ours.Seconds}, max(base.OtherWork, ours.OtherWork)}},
		})
	}
}
