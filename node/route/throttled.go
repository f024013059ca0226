package route

import (
	"context"
	"errors"
	"slices"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/source/hang"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

// This file moves a request from a throttled proxy to a region that uses another. A host's rate limit is for the
// whole cluster, so the request never moves to a coordinator that may use the same host.

// tryUnlessThrottled calls try for c. If one of c's proxies refuses or delays the request and another coordinator
// can avoid it, it ends the attempt and returns that host. The error is then hang.ErrHangs if c was still waiting.
func (a *attempts) tryUnlessThrottled(ctx context.Context, c Coordinator, try Attempt) (host string, err error) {
	regions := a.otherRegions()
	if regions == nil || a.IsAwaited == nil {
		return "", try(ctx, c)
	}
	// Another goroutine calls canAvoid, and may do so after try has returned. It must not read fields that change.
	known := slices.Clone(a.throttling)
	others := sliceutil.Filter(a.list, func(other Coordinator) bool { return !other.Failing && !a.wasTried(other) })
	canAvoid := func(host string) bool {
		isProxy := host != "" && slices.Contains(regions.Proxies(c), host)
		return isProxy && a.isAwaited() && slices.ContainsFunc(others, func(other Coordinator) bool {
			return a.avoidsProxies(other, slices.Concat(known, []string{host}))
		})
	}
	op := queuing.From(ctx)
	err = hang.Run(ctx, a.Log, func(context.Context) bool { return canAvoid(op.ThrottledBy()) }, func(ctx context.Context) error { return try(ctx, c) })
	switch e := cacheapi.Details(err); {
	case ctx.Err() != nil:
	case errors.Is(err, hang.ErrHangs):
		return op.ThrottledBy(), err
	case e.Reason != cacheapi.Busy || e.SourceIsNode:
	case canAvoid(e.Source), len(a.waiting) > 0: // an earlier proxy may accept the request sooner
		return e.Source, err
	}
	return "", err
}

// avoidsProxies reports whether c is known to use none of the hosts.
func (f Failover) avoidsProxies(c Coordinator, hosts []string) bool {
	if len(hosts) == 0 {
		return true
	}
	regions := f.otherRegions()
	if regions == nil {
		return false
	}
	own := regions.Proxies(c)
	return len(own) > 0 && !slices.ContainsFunc(own, func(host string) bool { return slices.Contains(hosts, host) })
}

// avoid records that the attempt at c has ended with err, because host is throttled.
func (a *attempts) avoid(ctx context.Context, c Coordinator, host string, err error) {
	a.throttling = append(a.throttling, host)
	if errors.Is(err, hang.ErrHangs) {
		a.waiting = append(a.waiting, c)
		return
	}
	a.record(ctx, c, throttled, err)
}
