package scrub

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/store"
)

const (
	recentCheckAge = 24 * time.Hour // what was checked since is left out
	reportInterval = time.Second
)

// Progress is how far a scrub has come.
type Progress struct {
	Objects, Bytes           int64     // checked so far
	TotalObjects, TotalBytes int64     // to be checked in all, as it looks now
	Findings                 []Finding // since the last report
}

// Finding is an object whose copy was bad.
type Finding struct {
	Name     string
	Text     string // what was wrong with it, and why it is not back
	Repaired bool
}

// ErrBusy says that another operator's scrub runs here.
var ErrBusy = errors.New("a scrub is already running on this node")

// ScrubNow checks at once what was not checked within a day, with all everything, and
// waits for the repair of what is bad, also of what readers have found. It reads at most rate bytes a second, 0 =
// Config.Rate. It calls report every second while it works and at the end; an error
// of report ends it, as ctx does. It needs Run.
func (s *Scrubber) ScrubNow(ctx context.Context, rate int64, all bool, report func(Progress) error) error {
	select {
	case s.busy <- struct{}{}:
		defer func() { <-s.busy }()
	default:
		return ErrBusy
	}
	if rate <= 0 {
		rate = s.cfg.Rate
	}
	before := time.Now()
	if !all {
		before = before.Add(-recentCheckAge)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	n := &onDemandScrub{pass: s.newPass(rate, onDemandSleepRatio), report: func(p Progress) {
		if err := report(p); err != nil {
			cancel(err)
		}
	}}
	n.pass.progress = n.maybeReport
	defer n.saveCheckTimes()
	err := errors.Join(n.run(ctx, before), n.addLosses(ctx))
	n.finish(ctx)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// now is an operator's scrub.
type onDemandScrub struct {
	*pass

	report     func(Progress)
	reported   time.Time
	progress   Progress
	unreported []*finding
}

// finding is one that was not reported yet.
type finding struct {
	Finding

	repair *repair // nil: there is none
}

func (n *onDemandScrub) run(ctx context.Context, before time.Time) error {
	for ctx.Err() == nil {
		b, err := n.cfg.Disk.Unchecked(ctx, before, batchSize)
		if err != nil {
			return err
		}
		n.progress.TotalObjects, n.progress.TotalBytes = n.progress.Objects+b.Objects, n.progress.Bytes+b.Bytes
		done := n.checkAll(ctx, b.Oldest)
		remaining, readOnly := b.Objects-done, n.cfg.Disk.ReadOnly()
		switch {
		case remaining == 0:
			return nil
		case readOnly != nil: // what is checked is not remembered
			return fmt.Errorf("%d objects were not checked: %w", remaining, readOnly)
		case int64(len(b.Oldest)) == b.Objects || done == 0:
			return fmt.Errorf("%d objects were not checked: %w", remaining, errUnreadable)
		}
	}
	return nil
}

var errUnreadable = errors.New("they cannot be opened; see the node's log")

// checkAll returns how many it could check.
func (n *onDemandScrub) checkAll(ctx context.Context, objects []store.Stale) (done int64) {
	defer n.saveCheckTimes()
	for _, o := range objects {
		v, cause := n.check(ctx, o)
		if ctx.Err() != nil {
			return done
		}
		if v == resultCorrupt {
			n.addFinding(o.Name, cause)
		}
		if n.bytes = 0; v != resultSkipped {
			done++
			n.progress.Objects++
			n.progress.Bytes += o.Size
		}
		n.maybeReport()
	}
	return done
}

func (n *onDemandScrub) addFinding(name string, cause error) {
	f := &finding{Finding: Finding{Name: name, Text: cause.Error()}}
	if l, err := n.cfg.Disk.Lost(name); err == nil {
		f.repair = n.enqueueRepair(l)
	} else if _, err := n.cfg.Disk.Stat(name); err == nil { // a request had it fetched already
		f.Repaired = true
	} else {
		f.Text += "; it will be fetched again on the next request"
	}
	n.unreported = append(n.unreported, f)
}

// addLosses has repaired, too, what readers have found bad.
func (n *onDemandScrub) addLosses(ctx context.Context) error {
	known := make(map[string]bool, len(n.unreported))
	for _, f := range n.unreported {
		known[f.Name] = true
	}
	return n.forEachLoss(ctx, func(l store.Loss) {
		if !known[l.Name] {
			n.unreported = append(n.unreported, &finding{Finding{Name: l.Name, Text: "found corrupt during a read"}, n.enqueueRepair(l)})
		}
	})
}

// tell reports, when it is time to.
func (n *onDemandScrub) maybeReport() {
	if time.Since(n.reported) >= reportInterval {
		n.sendReport()
	}
}

// tellNow reports, with the findings whose repair has ended.
func (n *onDemandScrub) sendReport() {
	p := n.progress
	p.Bytes += n.bytes
	var unreported []*finding
	for _, f := range n.unreported {
		if f.finalize() {
			p.Findings = append(p.Findings, f.Finding)
		} else {
			unreported = append(unreported, f)
		}
	}
	n.unreported, n.reported = unreported, time.Now()
	n.report(p)
}

// ended reports whether nothing more becomes of f, and notes what has.
func (f *finding) finalize() bool {
	if f.repair == nil {
		return true
	}
	select {
	case <-f.repair.done:
	default:
		return false
	}
	switch err := f.repair.err; {
	case err == nil:
		f.Repaired = true
	case cache.ReasonOf(err) == cache.NotCached:
		f.Text += "; no other node has a copy, and it was not fetched from upstream"
	default:
		f.Text += "; " + err.Error()
	}
	return true
}

// finish waits for repairs and reports for the last time.
func (n *onDemandScrub) finish(ctx context.Context) {
	for ctx.Err() == nil {
		if n.sendReport(); len(n.unreported) == 0 {
			return
		}
		_ = work.Sleep(ctx, reportInterval)
	}
}
