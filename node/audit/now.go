package audit

import (
	"context"
	"errors"
	"time"
)

// reportPause is how often progress is reported.
const reportInterval = time.Second

// Progress is how far an operator's audit has come.
type Progress struct {
	Looked, Total int    // versions
	Troubled      int    // of those looked at, that upstream could not be asked about
	Trouble       string // why, of the last of them
}

var (
	// ErrBusy says that another operator's audit runs here.
	ErrBusy = errors.New("an audit is already running on this node")
	// ErrOffline says that there is no upstream to ask.
	ErrOffline = errors.New("cannot audit: upstream is disabled (--offline or --upstream off)")
)

// AuditNow looks at once at the versions of modules that are this node's to look at, all of
// them without modules, and at what it has findings about. See Match. It calls
// report every second while it works and at the end; an error of report ends it, as ctx does.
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
