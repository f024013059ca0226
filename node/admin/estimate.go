package admin

import (
	"context"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	sampleInterval = time.Second
	// The rate is that of the last maxSamples changes of the progress: at least a tenth of the transfer.
	maxSamples = 100
	// An estimate is withdrawn if the progress stands still for minStall, and for stallFactor times as long as usual.
	minStall, stallFactor = 30 * time.Second, 5
)

type sample struct {
	at       time.Time
	perMille int
}

// Estimator wraps the reports of a node.
type Estimator struct {
	Inner func() *ringmodv1.MemberReport
	// Moved returns the progress in thousandths, and whether the node is joining or leaving.
	Moved func() (perMille int, moving bool)
	// Changed returns a channel that is closed when the node's state may have changed.
	Changed func() <-chan struct{}

	mu      sync.Mutex
	samples []sample // of increasing progress
}

// Run samples the progress until ctx ends.
func (r *Estimator) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		changed := r.Changed()
		if r.sample() {
			_ = work.Sleep(ctx, sampleInterval)
			continue
		}
		work.Await(ctx, changed)
	}
	return nil
}

func (r *Estimator) sample() (moving bool) {
	perMille, moving := r.Moved()
	r.mu.Lock()
	defer r.mu.Unlock()
	switch n := len(r.samples); {
	case !moving || perMille == 0: // the node may still be counting
		r.samples = nil
	case n == 0 || perMille < r.samples[0].perMille: // another change of the cluster has added work
		r.samples = []sample{{time.Now(), perMille}}
	case perMille > r.samples[n-1].perMille:
		r.samples = append(r.samples[max(0, n-maxSamples):], sample{time.Now(), perMille})
	}
	return moving
}

// Report returns the node's report with the estimate, if there is one.
func (r *Estimator) Report() *ringmodv1.MemberReport {
	report := r.Inner()
	r.mu.Lock()
	defer r.mu.Unlock()
	steps := len(r.samples) - 1
	if steps < 1 || report.MovedPerMille == nil {
		return report
	}
	first, last := r.samples[0], r.samples[steps]
	elapsed := last.at.Sub(first.at)
	if last.perMille < 1000 && time.Since(last.at) <= max(minStall, stallFactor*elapsed/time.Duration(steps)) {
		report.TimeLeft = durationpb.New((elapsed / time.Duration(last.perMille-first.perMille) * time.Duration(1000-last.perMille)).Round(time.Second))
	}
	return report
}
