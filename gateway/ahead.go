package gateway

import (
	"context"

	"github.com/cespare/xxhash/v2"

	"github.com/ringmod/ringmod/gateway/internal/authz"
	"github.com/ringmod/ringmod/gateway/readahead"
	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/telemetry/spans"
)

// follow tells package readahead of a request. Those that must not cause a fetch, and those for
// private modules, are not followed.
func (g *Gateway) follow(x *exchange, mode cache.Mode, held bool) *readahead.Question {
	if !g.ahead.Follows(x.target.Kind, held) || mode != cache.AllowFill || x.private || g.isPrivate(x.target) {
		return nil
	}
	q := g.ahead.Ask(clientOf(x), x.target, held)
	x.ahead = q != nil && q.Ahead
	return q
}

// clientOf tells go commands apart by address and token, behind a proxy by what that says.
func clientOf(x *exchange) readahead.Client {
	h := xxhash.New()
	_, _ = h.WriteString(x.remote())
	for _, name := range [...]string{"X-Forwarded-For", "Authorization"} {
		for _, value := range x.r.Header[name] {
			_, _ = h.WriteString("\n" + value)
		}
	}
	c := readahead.Client{ID: h.Sum64()}
	if x.r.ProtoMajor == 1 { // else requests side by side share a connection
		c.Conn = xxhash.Sum64String(x.r.RemoteAddr)
	}
	return c
}

// neverAhead reports whether t must not be prefetched because it is private, denied or in memory.
func (g *Gateway) neverAhead(t target.Target) bool {
	return g.isPrivate(t) ||
		g.authz.Authorize(context.Background(), &authz.Request{Action: authz.Prefetch, Object: t.String()}).Err != nil ||
		g.immutable.get(t.String()) != nil
}

// fetchAhead has the Cache fetch t after all that clients wait for. What is small is kept in
// memory; of a zip no byte comes here.
func (g *Gateway) fetchAhead(ctx context.Context, t target.Target) (readahead.Object, error) {
	req := cache.Request{Target: t, Mode: cache.AllowFill, Ahead: true, Whole: t.Kind == target.Zip, Refresh: g.cfg.Refreshes.Latest(t.Path).Number}
	ctx = spans.Off(ctx)
	if t.Kind == target.Zip {
		obj, err := g.cfg.Cache.Get(ctx, req)
		if err != nil {
			return readahead.Object{}, err
		}
		return readahead.Object{Size: obj.Size, Fetched: obj.Source == cache.Upstream || obj.Source == cache.Archive}, obj.Body.Close()
	}
	e, o, err := g.fly(ctx, req)
	if err != nil || e == nil {
		return readahead.Object{}, err
	}
	return readahead.Object{Text: e.body, Size: int64(len(e.body)), Fetched: o.outcome == miss}, nil
}
