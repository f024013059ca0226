package audit

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/work"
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
	if !work.TrySend(a.busy, struct{}{}) {
		return ErrBusy
	}
	defer func() { <-a.busy }()
	if a.cfg.Source.Offline() {
		return ErrOffline
	}
	now := time.Now()
	r, p, reported := a.newRound(manualDelay, cacheapi.Options{}), Progress{}, now
	maybeReport := func() error {
		if time.Since(reported) < reportInterval {
			return nil
		}
		defer func() { reported = time.Now() }()
		return report(p)
	}
	open := a.openFindings(ctx, modules, now)
	var pacer work.Pacer
	err := a.eachDue(ctx, modules, open, now, func(names []string) error {
		p.Total += len(names)
		return cmp.Or(maybeReport(), pacer.Pause(ctx))
	})
	if err != nil {
		return err
	}
	reported = time.Time{}
	err = a.eachDue(ctx, modules, open, now, func(names []string) error {
		for _, name := range names {
			if err := maybeReport(); err != nil {
				return err
			}
			v, err := r.check(ctx, name)
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			p.Looked++
			if v == failed {
				p.Troubled, p.Trouble = p.Troubled+1, err.Error()
			}
			r.throttle(ctx)
		}
		return maybeReport()
	})
	if err != nil {
		return err
	}
	p.Total = p.Looked // versions may have been evicted meanwhile
	return report(p)
}

// eachDue visits the sorted names in open, and then pages of this node's other versions of the
// given modules that were last checked before a time.
func (a *Auditor) eachDue(ctx context.Context, modules, open []string, before time.Time, visit func(names []string) error) error {
	err := visit(open)
	for _, prefix := range prefixesOf(modules) {
		if err != nil {
			break
		}
		err = a.times.Each(ctx, prefix, before, func(page []store.Stale) error {
			return visit(slices.DeleteFunc(a.mine(page, modules), func(name string) bool {
				_, visited := slices.BinarySearch(open, name)
				return visited
			}))
		})
	}
	return err
}

// prefixesOf returns the prefixes of the objects of the given modules (see Match).
func prefixesOf(modules []string) modname.Prefixes {
	if len(modules) == 0 {
		return modname.NewPrefixes("")
	}
	var prefixes []string
	for _, m := range modules {
		if dir, below := strings.CutSuffix(m, "/..."); below {
			prefixes = append(prefixes, dir+"/")
		} else {
			prefixes = append(prefixes, dir+"/@v/")
		}
	}
	return modname.NewPrefixes(prefixes...)
}
