package engine

import (
	"context"
	"errors"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// LicenseCheck makes a query apply license rules, which need the zips.
type LicenseCheck struct {
	// Select reports whether to check a version. If nil, all are checked.
	Select func(version string) bool
	// Peek is as in policy.LicenseQuery.
	Peek bool
	// Deadline, if not zero, is when the remaining versions become pending.
	Deadline time.Time
}

// checkLicenses applies the license rules to ev. A version whose licenses cannot be found out
// counts as a failed detection, so that it neither passes nor hides the other results.
func (e *Engine) checkLicenses(ctx context.Context, ev *evaluation, check *LicenseCheck) {
	var indexes []int
	for i, version := range ev.Versions {
		if needed, _ := ev.rules.NeedsLicenses(version, ev.base); !needed || ev.decisions[i].Denied {
			continue
		}
		if check.Select == nil || check.Select(version) {
			indexes = append(indexes, i)
		}
	}
	lookup := ctx
	if !check.Deadline.IsZero() {
		var cancel context.CancelFunc
		lookup, cancel = context.WithDeadline(ctx, check.Deadline)
		defer cancel()
	}
	work.Each(context.WithoutCancel(ctx), walkCalls, indexes, func(i int) { // every version needs a decision, even after ctx has ended
		resp, err := e.cfg.Licenses(lookup, policy.LicenseQuery{Path: ev.Path, Version: ev.Versions[i], CachedOnly: ev.CachedOnly, Peek: check.Peek})
		ev.decisions[i] = ev.rules.DecideLicenses(ev.Versions[i], ev.base, ev.decisions[i], licensesOf(resp, err))
	})
}

// checkZipLicenses applies the license rules to the download in ev. held is the hash of the zip if
// it is in memory. The response is nil if no rule needed it. The lookup's error is returned only if
// the rule is enforced.
func (e *Engine) checkZipLicenses(ctx context.Context, ev *evaluation, held string) (*ringmodv1.GetLicensesResponse, error) {
	d, version := &ev.decisions[0], ev.Versions[0]
	needed, enforced := ev.rules.NeedsLicenses(version, ev.base)
	if !needed || d.Denied {
		return nil, nil // no lookup
	}
	resp, err := e.cfg.Licenses(ctx, policy.LicenseQuery{Path: ev.Path, Version: version, CachedOnly: ev.CachedOnly, H1: held, NoWait: held != "" && !enforced})
	if err != nil && enforced {
		return nil, err
	}
	found := licensesOf(resp, err)
	if enforced || found.GetStatus() != licensescan.Pending { // a dry run reports the zip once the result has arrived
		*d = ev.rules.DecideLicenses(version, ev.base, *d, found)
	}
	if !licensescan.IsFinal(found.GetStatus()) {
		d.Recheck = policy.Earliest(d.Recheck, time.Now().Add(provisionalFor))
		return nil, nil // nothing is known about the content
	}
	return resp, nil
}

// licensesOf turns the error of a lookup into a result. It omits the cause, which may name nodes.
func licensesOf(resp *ringmodv1.GetLicensesResponse, err error) *ringmodv1.Licenses {
	switch reason := cacheapi.ReasonOf(err); {
	case err == nil:
		return resp.GetLicenses()
	case reason == cacheapi.NotCached:
		return licensescan.Failure("the cluster does not store the zip")
	case reason.Absent():
		return licensescan.Failure("the version does not exist or was purged")
	case errors.Is(err, fanout.ErrNoNode):
		return licensescan.Failure("no reachable node could examine the zip")
	default:
		return licensescan.Failure("the cluster could not fetch the zip; download it to see why")
	}
}
