package sourcecheck

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/modules/absence"
	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/source/hang"
	"github.com/ringmod/ringmod/internal/source/outcomes"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/lru"
	"github.com/ringmod/ringmod/node/direct"
)

const (
	// versionWait is how long a request for a version of a package path waits for version control. It could be
	// for a module that has been split off, with the same version as its parent.
	versionWait      = time.Second
	evidenceInterval = 100 * time.Millisecond
	// abandonedTimeout limits a request to version control for which nobody waits.
	abandonedTimeout = time.Minute
	maxAbandoned     = 256
	maxProxied       = 4096
)

// VCS keeps version control from delaying path lookups; see package pkgpath. The go command
// itself tries all prefixes at the proxies first, and so does not need the code host if a proxy has the module.
type VCS struct {
	*direct.Direct

	paths     func() pkgpath.Paths
	proxies   func() upstream.Source
	orders    *refresh.Orders
	log       *slog.Logger
	proxied   lru.Cache[string, bool] // by module: whether a proxy has it, or only version control
	abandoned atomic.Int32
}

// NewVCS returns a VCS. It gives a refresh order for a module that it finds after it has assumed its absence.
func NewVCS(d *direct.Direct, paths func() pkgpath.Paths, proxies func() upstream.Source, orders *refresh.Orders, log *slog.Logger) *VCS {
	return &VCS{Direct: d, paths: paths, orders: orders, log: log, proxies: proxies, proxied: lru.New[string, bool](maxProxied)}
}

// Fetch implements upstream.VCS.
func (v *VCS) Fetch(ctx context.Context, t target.Target, o cacheapi.Options) (*upstream.Response, error) {
	if o.ProxiesLack && pkgpath.Possible(t) {
		return v.fetchAfterProxies(ctx, t, o)
	}
	resp, err := v.Direct.Fetch(ctx, t, o)
	lookupUnreachable := errors.Is(err, egress.ErrUnreachable) && pkgpath.Possible(t)
	if lookupUnreachable && !v.HasLocation(ctx, t.Path) && v.paths().IsAboveModule(t) {
		e := cacheapi.Details(err) // a host that offers only SSH has no pages for these paths, so the route is not at fault
		e.Err = nil
		return nil, e
	}
	return resp, err
}

var errNoResponse = &cacheapi.Error{Reason: cacheapi.Slow, Source: "direct", Text: "the module's host does not respond"}

type result struct {
	resp *upstream.Response
	err  error
}

func (v *VCS) fetchAfterProxies(ctx context.Context, t target.Target, o cacheapi.Options) (*upstream.Response, error) {
	if v.KnownToHang(ctx, t.Path) {
		return nil, errNoResponse
	}
	start := time.Now()
	waiting, stop := hang.Until(ctx, v.log, func(ctx context.Context) bool { return v.isBlocked(ctx, t, start) })
	defer stop()
	results := v.start(waiting, t, o)
	delay := time.Duration(0)
	if t.Version != "" {
		delay = versionWait
	}
	for ; ; delay = max(evidenceInterval, time.Since(start)/4) { // the parent's zip may be arriving
		select {
		case r := <-results:
			return r.resp, r.err
		case <-waiting.Done():
			return nil, errNoResponse
		case <-time.After(delay):
		}
		if v.isOnlyInRepository(t.Path) {
			continue
		}
		e := absence.Evidence{Results: []error{errNoResponse}, Path: v.paths().Examine(waiting, t, v.isProxied)}
		if absence.Decide(e) == absence.Assumed {
			return nil, e.Err()
		}
	}
}

func (v *VCS) isOnlyInRepository(path string) bool {
	proxied, known := v.proxied.Get(path)
	return known && !proxied
}

// isProxied reports whether a proxy is known to have a module. Only then would the go command stop at the proxies.
func (v *VCS) isProxied(ctx context.Context, path string) bool {
	if proxied, known := v.proxied.Get(path); known {
		return proxied
	}
	list, err := target.ForModule(path, target.List)
	if err != nil {
		return false
	}
	resp, _, err := v.proxies().FetchListed(ctx, list, cacheapi.Options{})
	if resp != nil {
		_ = resp.Body.Close()
	}
	if err == nil || cacheapi.ReasonOf(err).Missing() {
		v.proxied.Add(path, resp != nil)
	}
	return resp != nil
}

// isBlocked reports whether a request that began at start should stop waiting for the host of t.
//
// The go command ignores the errors for paths above the module that it finds, so those do not wait for
// the verdict on a silent host. They hardly wait if another host hangs, because a firewall rarely blocks just one.
func (v *VCS) isBlocked(ctx context.Context, t target.Target, start time.Time) bool {
	pinging, cancel := context.WithTimeout(ctx, hang.Suspicion/2)
	defer cancel()
	if v.Hangs(pinging, t.Path) {
		return true
	}
	isSilent := pinging.Err() != nil && (v.AnyHostHangs() || time.Since(start) > outcomes.QuickPing)
	return isSilent && !v.isOnlyInRepository(t.Path) && v.paths().IsAboveModule(t)
}

// start fetches t, and delivers the result unless waiting has ended. The fetch then goes on for a while,
// so that the next request finds a new module.
func (v *VCS) start(waiting context.Context, t target.Target, o cacheapi.Options) <-chan result {
	ctx, cancel := context.WithCancel(context.WithoutCancel(waiting))
	context.AfterFunc(waiting, func() {
		defer cancel()
		defer v.abandoned.Add(-1)
		if v.abandoned.Add(1) <= maxAbandoned {
			_ = work.Sleep(ctx, abandonedTimeout)
		}
	})
	fetch := func() (r result) {
		defer cancel() // the body is in memory
		defer work.Recover(ctx, v.log, "fetching from version control", &r.err)
		r.resp, r.err = v.Direct.Fetch(ctx, t, o)
		return r
	}
	results := make(chan result)
	go func() {
		r := fetch()
		if r.err == nil {
			v.proxied.Add(t.Path, false)
		}
		if !work.Send(waiting, results, r) && r.err == nil {
			_, _ = v.orders.Give(refresh.Subject{Path: t.Path}) // or else the cached 404 expires
		}
	}()
	return results
}
