package gateway

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/ringmod/ringmod/gateway/internal/authz"
	"github.com/ringmod/ringmod/gateway/readahead"
	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/telemetry/spans"
	"github.com/ringmod/ringmod/internal/work"
)

const downloadAgent = "ringmod-download/"

// trackRequest reports a request to package readahead. It returns nil if readahead ignores the
// request, as for a private module. hit is the memory entry that serves the request, or nil.
func (g *Gateway) trackRequest(x *exchange, mode cache.Mode, hit *entry) *readahead.Question {
	// Readahead ignores repeated memory hits while it tracks no clients. The first hit on a
	// prefetched entry must always be reported, so it is not treated as a repeat.
	repeat := hit != nil && !hit.claim()
	if !g.prefetcher.Follows(x.target.Kind, repeat) {
		return nil
	}
	predicts := mode == cache.AllowFill && !isBulkDownload(x.r)
	if repeat && !predicts || x.private || g.isPrivate(x.target) {
		return nil
	}
	var client readahead.Client
	if predicts {
		client = clientOf(x)
	}
	q := g.prefetcher.Ask(client, x.target, hit != nil)
	x.prefetched = q != nil && q.Ahead
	return q
}

// isBulkDownload reports whether r is from 'ringmod download'. That command requests its files
// concurrently, and so gains nothing from readahead.
func isBulkDownload(r *http.Request) bool {
	agent := r.Header["User-Agent"]
	return len(agent) > 0 && strings.HasPrefix(agent[0], downloadAgent)
}

// startedFetch reports whether the request that returned obj caused its fetch from upstream or the
// archive. Requests that only joined the fetch, on any gateway, see a different Source.
func startedFetch(obj *cache.Object) bool {
	return obj.Source == cache.Upstream || obj.Source == cache.Archive
}

// countFetch credits obj's size to the budget that limits prefetching if this request caused a
// fetch that did not fail, even if the client left. Call it after the response has ended.
func countFetch(x *exchange, q *readahead.Question, obj *cache.Object) {
	_, failed := errors.AsType[*cache.Error](x.err)
	if startedFetch(obj) && !failed {
		q.Answer(nil, max(obj.Size, x.bytes), true)
	}
}

// clientOf identifies a go command by its remote address, X-Forwarded-For header and credentials.
func clientOf(x *exchange) readahead.Client {
	h := xxhash.New()
	_, _ = h.WriteString(x.remote())
	for _, name := range [...]string{"X-Forwarded-For", "Authorization"} {
		for _, value := range x.r.Header[name] {
			_, _ = h.WriteString("\n" + value)
		}
	}
	c := readahead.Client{ID: h.Sum64()}
	if x.r.ProtoMajor == 1 { // Conn must identify a connection that carries one request at a time
		c.Conn = xxhash.Sum64String(x.r.RemoteAddr)
	}
	return c
}

func (g *Gateway) skipPrefetch(t target.Target) bool {
	return g.isPrivate(t) ||
		g.authz.Authorize(context.Background(), &authz.Request{Action: authz.Prefetch, Object: t.String()}).Err != nil ||
		g.immutable.get(t.String()) != nil
}

// prefetch requests t at low priority. It keeps small verified files, but no zips, in memory.
func (g *Gateway) prefetch(ctx context.Context, t target.Target) (_ readahead.Object, err error) {
	defer work.Recover(ctx, g.log, "prefetching", &err)
	if !g.cfg.Policy.ConfirmPrefetch(ctx, t.String()) {
		return readahead.Object{}, nil // an error would pause the client's other prefetches
	}
	req := cache.Request{Target: t, Mode: cache.AllowFill, Ahead: true, Whole: t.Kind == target.Zip, Refresh: g.cfg.Refreshes.Latest(t.Path).Number}
	obj, err := g.cfg.Cache.Get(spans.Untraced(ctx), req)
	if err != nil {
		return readahead.Object{}, err
	}
	defer obj.Body.Close()
	result := readahead.Object{Size: max(obj.Size, 0), Fetched: startedFetch(obj)}
	if t.Kind == target.Zip {
		return result, nil
	}
	e, err := g.readSmall(t, obj)
	if e == nil {
		return result, err
	}
	if !e.unverified {
		e.unclaimed = new(atomic.Bool)
		e.unclaimed.Store(result.Fetched)
		g.immutable.put(e)
	}
	result.Text, result.Size = e.body, int64(len(e.body))
	return result, nil
}
