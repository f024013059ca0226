package scrub

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	recentCheckAge = 24 * time.Hour // by default, ScrubNow skips objects checked more recently than this
	reportInterval = time.Second
)

// Progress is a progress report from ScrubNow.
type Progress struct {
	Objects, Bytes           int64     // checked so far
	TotalObjects, TotalBytes int64     // current estimate for the whole scrub
	Findings                 []Finding // new since the last report
}

// Finding describes a corrupt object.
type Finding struct {
	Name     string
	Text     string // describes the corruption and, if it was not repaired, why not
	Repaired bool
}

// ErrBusy means that another call to ScrubNow is running.
var ErrBusy = errors.New("a scrub is already running on this node")

// ScrubNow immediately checks the objects that were not checked in the last day, or every object if
// all is true. It then waits for one repair attempt for each corrupt object, including those found
// by reads. rate limits the bytes read per second; 0 means Config.Rate.
//
// ScrubNow calls report about once a second and at the end. It stops if report returns an error or
// ctx is done. Repairs require Run to be running.
func (s *Scrubber) ScrubNow(ctx context.Context, rate int64, all bool, report func(Progress) error) error {
	if !work.TrySend(s.busy, struct{}{}) {
		return ErrBusy
	}
	defer func() { <-s.busy }()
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

type onDemandScrub struct {
	*pass

	report     func(Progress)
	reported   time.Time
	progress   Progress
	unreported []*finding
}

// finding is a Finding that has not been reported yet.
type finding struct {
	Finding

	repair *repair // nil if no repair was queued
}

// run counts the objects that were last checked before a time, and then checks them.
func (n *onDemandScrub) run(ctx context.Context, before time.Time) error {
	progress := func() { _ = n.pace(ctx, 0) } // Unchecked returns the error of ctx
	total, err := n.cfg.Disk.Unchecked(store.WithProgress(ctx, progress), before, 0)
	if err != nil {
		return err
	}
	n.progress.TotalObjects, n.progress.TotalBytes = total.Objects, total.Bytes
	var unreadable int64
	err = n.times.Each(ctx, "", before, func(due []store.Stale) error {
		unreadable += int64(len(due)) - n.checkAll(ctx, due)
		return n.pace(ctx, 0)
	})
	switch {
	case err != nil:
		return err
	case unreadable > 0:
		return fmt.Errorf("%d objects were not checked: %w", unreadable, errUnreadable)
	}
	n.progress.TotalObjects, n.progress.TotalBytes = n.progress.Objects, n.progress.Bytes // objects may have been evicted meanwhile
	return nil
}

var errUnreadable = errors.New("they cannot be opened; see the node's log")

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
		n.bytes = 0
		if v != resultSkipped {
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
	} else if _, err := n.cfg.Disk.Stat(name); err == nil { // a client request has already fetched it again
		f.Repaired = true
	} else {
		f.Text += "; it will be fetched again on the next request"
	}
	n.unreported = append(n.unreported, f)
}

// addLosses queues a repair and adds a finding for each corrupt object found outside this scrub.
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

func (n *onDemandScrub) maybeReport() {
	if time.Since(n.reported) >= reportInterval {
		n.sendReport()
	}
}

// sendReport reports the progress and those findings that are not waiting for a repair.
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

// finalize reports whether f is ready to be reported. It adds the outcome of a finished repair to
// f, so do not call it again after it returns true.
func (f *finding) finalize() bool {
	if f.repair == nil {
		return true
	}
	if !work.IsClosed(f.repair.done) {
		return false
	}
	switch err := f.repair.err; {
	case err == nil:
		f.Repaired = true
	case cacheapi.ReasonOf(err) == cacheapi.NotCached:
		f.Text += "; no other node has a copy, and it was not fetched from upstream"
	default:
		f.Text += "; " + err.Error()
	}
	return true
}

// finish keeps reporting until all repairs have finished or ctx is done.
func (n *onDemandScrub) finish(ctx context.Context) {
	for ctx.Err() == nil {
		n.sendReport()
		if len(n.unreported) == 0 {
			return
		}
		_ = work.Sleep(ctx, reportInterval)
	}
}
