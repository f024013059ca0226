package upstream

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/source/prober"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work/gate"
)

// decisionTTL is how long FetchSumdb caches its choice of source for a checksum database.
const decisionTTL = 10 * time.Minute

// failedDecisionTTL replaces it once a request to that source has failed, or if an earlier source has failed without a timeout.
// After a timeout, another try would cost clients as long again.
const failedDecisionTTL = 10 * time.Second

type sumdbSource struct {
	lock  *gate.Gate // one caller finds the route while the others are queued
	route atomic.Pointer[sumdbRoute]
}

// sumdbRoute is a choice of source for a checksum database.
type sumdbRoute struct {
	via    entry // the GOPROXY entry that serves the database's files, or the database itself
	chosen time.Time
	failed atomic.Bool // see failedDecisionTTL
}

// newRoute chooses via. earlier is the failure of an entry before it, if any.
func newRoute(via entry, earlier *cacheapi.Error) *sumdbRoute {
	r := &sumdbRoute{via: via, chosen: time.Now()}
	r.failed.Store(earlier != nil && earlier.Reason != cacheapi.Slow)
	return r
}

// current returns the chosen route, or nil if there is none or it has expired.
func (d *sumdbSource) current() *sumdbRoute {
	r := d.route.Load()
	if r == nil || time.Since(r.chosen) >= decisionTTL || (r.failed.Load() && time.Since(r.chosen) >= failedDecisionTTL) {
		return nil
	}
	return r
}

func (c *Client) databaseEntry(base *url.URL) entry {
	s := c.newSource(base)
	return entry{kind: sumdbEntry, source: s, name: s.host.Name()}
}

// FetchSumdb fetches the checksum database file t. As in the go command (go/modfetch/sumdb.go,
// initBase), it uses the first GOPROXY entry that returns 200 for "supported". If all return 404 or
// 410, it contacts the database at the URL in the direct parameter (default https://<t.DB>). This
// choice is cached for 10 minutes, unless it fails. An entry that refuses the request is skipped
// only in favor of a later one. If an entry fails in another way, FetchSumdb returns the error,
// or tries the next entry if the separator is "|", also after the choice.
//
// If t.Kind is SumdbSupported, FetchSumdb only chooses the source, and the response is empty.
func (c *Client) FetchSumdb(ctx context.Context, t target.Target, direct *url.URL, o cacheapi.Options) (*Response, error) {
	if direct == nil {
		direct = &url.URL{Scheme: "https", Host: t.DB}
	}
	if !c.hasAlternatives() {
		return c.fetchRouted(ctx, t, direct, o)
	}
	impatient := o
	impatient.SkipThrottled = true
	resp, err := c.fetchRouted(ctx, t, direct, impatient)
	if cacheapi.ReasonOf(err) != cacheapi.Busy || !o.May(purpose.WaitForThrottled) {
		return resp, err
	}
	return c.fetchRouted(ctx, t, direct, o) // no source has replaced the throttled one
}

// hasAlternatives reports whether Config.List has a "|" before another source.
func (c *Client) hasAlternatives() bool {
	for i := range c.entries {
		if hasAlternative(c.entries, i) {
			return true
		}
	}
	return false
}

// fetchRouted fetches t from the source that routeTo chooses, or else from one after a "|".
func (c *Client) fetchRouted(ctx context.Context, t target.Target, direct *url.URL, o cacheapi.Options) (*Response, error) {
	return c.fetchSumdb(ctx, t, o, func() (resp *Response, err *cacheapi.Error) {
		route, err := c.routeTo(ctx, t.DB, direct, o)
		for isFallback := false; err == nil; isFallback = true {
			resp, err = c.fetchVia(ctx, route.via, t, o)
			isAnswered := err == nil || err.Reason.Absent()
			if isAnswered && isFallback && !route.failed.Load() {
				c.sumdbSource(t.DB).route.Store(route)
			}
			canceled := ctx.Err() != nil && !errors.Is(context.Cause(ctx), context.DeadlineExceeded)
			if isAnswered || canceled {
				break
			}
			route.failed.Store(true)
			i := slices.IndexFunc(c.entries, func(e entry) bool { return e.id == route.via.id })
			isRefusedPrefetch := o.IsPrefetch() && err.Reason == cacheapi.Busy
			if i < 0 || !hasAlternative(c.entries, i) || isRefusedPrefetch || ctx.Err() != nil {
				break
			}
			route, err = c.findRoute(ctx, t.DB, direct, c.entries[i+1:], err, o)
		}
		return resp, err
	})
}

// FetchSumdbFrom fetches t directly from the checksum database at base, bypassing the upstream
// proxies, as the go command does with GOSUMDB="KEY URL" (go/modfetch/sumdb.go, initBase).
func (c *Client) FetchSumdbFrom(ctx context.Context, t target.Target, base *url.URL, o cacheapi.Options) (*Response, error) {
	return c.fetchSumdb(ctx, t, o, func() (*Response, *cacheapi.Error) { return c.fetchVia(ctx, c.databaseEntry(base), t, o) })
}

// fetchSumdb calls fetch, unless t is imported or must not be requested.
func (c *Client) fetchSumdb(ctx context.Context, t target.Target, o cacheapi.Options, fetch func() (*Response, *cacheapi.Error)) (*Response, error) {
	if b := o.Import; b != nil {
		if resp, err := fetchImported(ctx, b, t); c.Offline() || !errors.Is(err, ErrNotBrought) {
			return resp, err
		}
	}
	switch {
	case !t.Kind.Sumdb():
		return nil, &cacheapi.Error{Reason: cacheapi.Malformed, Text: "not a checksum database request: " + t.String()}
	case c.Offline():
		return nil, offError()
	case t.Path != "" && privacy.Patterns(c.cfg.Private).Match(t.Path):
		return nil, &cacheapi.Error{Reason: cacheapi.Denied, Text: t.Path + " is private, so it is not looked up in a checksum database"}
	}
	resp, err := fetch()
	if err != nil { // name the database, because the error's source is often a proxy
		e := *err
		e.Text = "checksum database " + t.DB + ": " + e.Text
		return nil, &e
	}
	return resp, nil
}

// fetchVia fetches t from a source that is known to serve the database.
func (c *Client) fetchVia(ctx context.Context, route entry, t target.Target, o cacheapi.Options) (*Response, *cacheapi.Error) {
	if t.Kind == target.SumdbSupported {
		return &Response{Body: http.NoBody, Source: route.name}, nil
	}
	return c.fetchChecksumFile(ctx, route, t, o)
}

// fetchChecksumFile has a proxy tested if it fails, so that its outage is not taken for one of the database.
func (c *Client) fetchChecksumFile(ctx context.Context, e entry, t target.Target, o cacheapi.Options) (*Response, *cacheapi.Error) {
	resp, err := c.fetchEntry(ctx, e, t, Validators{}, o)
	if err != nil && e.kind == proxyEntry && o.May(purpose.RaiseAlarm) && outcomeOf(err) == prober.Unavailable {
		c.noteFailure(e, t, err)
	}
	return resp, err
}

func (c *Client) sumdbSource(db string) *sumdbSource {
	c.mu.Lock()
	defer c.mu.Unlock()
	d := c.dbs[db]
	if d == nil {
		d = &sumdbSource{lock: gate.Fixed(gate.Limits{Slots: 1})}
		c.dbs[db] = d
	}
	return d
}

func (c *Client) routeTo(ctx context.Context, db string, direct *url.URL, o cacheapi.Options) (*sumdbRoute, *cacheapi.Error) {
	d := c.sumdbSource(db)
	if route := d.current(); route != nil {
		return route, nil
	}
	leave, err := d.lock.Enter(ctx, false, cacheapi.Options{})
	if err != nil {
		return nil, contextError(ctx, db)
	}
	defer leave()
	if route := d.current(); route != nil {
		return route, nil
	}
	route, routeErr := c.findRoute(ctx, db, direct, c.entries, nil, o.Promoted()) // clients may be waiting for the lock
	if routeErr == nil {
		d.route.Store(route)
	}
	return route, routeErr
}

// findRoute chooses the source of db's files among entries. routeErr is the failure of an entry before them, if any.
func (c *Client) findRoute(
	ctx context.Context, db string, direct *url.URL, entries []entry, routeErr *cacheapi.Error, o cacheapi.Options,
) (*sumdbRoute, *cacheapi.Error) {
	supported, err := target.ForSumdb(db, "supported")
	if err != nil {
		return nil, &cacheapi.Error{Reason: cacheapi.Malformed, Text: err.Error(), Err: err}
	}
	var refusal *cacheapi.Error
	for _, e := range entries {
		if e.kind == directEntry {
			return newRoute(c.databaseEntry(direct), routeErr), nil
		}
		if e.kind == offEntry {
			break
		}
		resp, err := c.fetchChecksumFile(ctx, e, supported, o)
		if err == nil {
			_ = resp.Body.Close()
			return newRoute(e, routeErr), nil
		}
		if err.Reason == cacheapi.Denied { // as from a repository manager that does not proxy the database
			refusal = new(*err)
			refusal.Text += "; if this proxy does not serve the database, set --sumdb '" + db + " " + direct.Redacted() + "' to use it directly, keeping any +KEY after its name"
		} else if !err.Reason.Absent() {
			routeErr = err
			if !e.fallsThrough(err) || ctx.Err() != nil {
				return nil, err
			}
		}
	}
	if routeErr = cmp.Or(routeErr, refusal); routeErr != nil { // without "direct", no name may bypass a proxy that refuses
		return nil, routeErr
	}
	return newRoute(c.databaseEntry(direct), nil), nil
}
