package audit

import (
	"context"
	"errors"
	"time"
)

const reportInterval = time.Second

// Progress is the progress of AuditNow.
type Progress struct {
	Looked, Total int    // versions checked so far, and the total to check
	Troubled      int    // checks that failed
	Trouble       string // error text of the last failed check
}

var (
	// ErrBusy is returned by AuditNow if another call is running on this node.
	ErrBusy = errors.New("an audit is already running on this node")
	// ErrOffline is returned by AuditNow if upstream is disabled.
	ErrOffline = errors.New("cannot audit: upstream is disabled (--offline or --upstream off)")
)

// AuditNow immediately checks the versions of the given modules (see Match) that this node is
// responsible for or has open findings about. It calls report at most once a second between checks,
// and once at the end. It stops if report returns an error or ctx is done.
func (a *Auditor) AuditNow(ctx context.Context, modules []string, report func(Progress) error) error {
	select {
	case a.busy <- struct{}{}:
		defer func() { <-a.busy }()
	default:
		return ErrBusy
	}
	if a.cfg.Upstream.Offline() {
		return ErrOffline
	}
	now := time.Now()
	names, err := a.due(ctx, now, maxManual, modules, now)
	if err != nil {
		return err
	}
	r, p, reported := a.newRound(manualDelay), Progress{Total: len(names)}, time.Time{}
	for _, name := range names {
		if time.Since(reported) >= reportInterval {
			if err := report(p); err != nil {
				return err
			}
			reported = time.Now()
		}
		v, err := r.check(ctx, name)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if p.Looked++; v == failed {
			p.Troubled, p.Trouble = p.Troubled+1, err.Error()
		}
		r.throttle(ctx)
	}
	return report(p)
}
