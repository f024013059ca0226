package gateway

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/gateway/authz"
	"github.com/ringmod/ringmod/gateway/readahead"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/telemetry/spans"
	"github.com/ringmod/ringmod/internal/work"
)

const downloadAgent = "ringmod-download/"

func (g *Gateway) newPrefetcher() *readahead.Reader {
	return readahead.New(readahead.Config{
		Fetch: g.prefetch, Skip: g.skipPrefetch, Metrics: g.cfg.Metrics, MayRead: g.mayRead, Open: g.openCached,
		IsPrivate: func(path string) bool { return g.isPrivate(target.Target{Path: path}) },
		Cached: func(t target.Target) []byte {
			if e := g.immutable.get(t.String()); e != nil {
				return e.body
			}
			return nil
		},
	})
}

// trackRequest reports a request to package readahead. It returns nil if readahead ignores the
// request, as for a file of a private module. hit is the memory entry that serves the request, or nil.
func (g *Gateway) trackRequest(x *exchange, mode cacheapi.Mode, hit *entry) *readahead.Question {
	t := x.target
	if t.Kind == target.Mod && g.prefetcher != nil && predicts(x, mode) {
		private := x.private || (hit != nil && hit.private)
		g.prefetcher.NoteMod(x.readaheadClient(), t, private, x.start)
	}
	// Readahead ignores repeated memory hits while it tracks no clients. The first hit on a
	// prefetched entry must always be reported, so it is not treated as a repeat.
	repeat := hit != nil && !hit.claim()
	if !g.prefetcher.Follows(t.Kind, repeat) {
		return nil
	}
	if t.Kind.Immutable() && (x.private || g.isPrivate(t)) {
		return nil
	}
	var client readahead.Client
	if predicts(x, mode) {
		client = x.readaheadClient()
	} else if repeat {
		return nil
	}
	q := g.prefetcher.Ask(client, t, hit != nil)
	x.prefetched = q != nil && q.Ahead
	return q
}

func predicts(x *exchange, mode cacheapi.Mode) bool {
	return mode == cacheapi.AllowFill && !isBulkDownload(x.r)
}

func (g *Gateway) mayRead(ctx context.Context, c readahead.Client, path string) bool {
	sender := authz.Client{Header: http.Header{}, Local: c.Local}
	if c.Credentials != "" {
		sender.Header.Set("Authorization", c.Credentials)
	}
	return g.authz.Authorize(ctx, &authz.Request{Action: authz.Read, Client: sender, Module: path}).Err == nil
}

func (g *Gateway) openCached(ctx context.Context, t target.Target) (_ io.ReadCloser, err error) {
	defer work.Recover(ctx, g.log, "prefetching", &err)
	obj, err := g.cfg.Cache.Get(spans.Untraced(ctx), cacheapi.Request{Target: t, Mode: cacheapi.OnlyIfCached, Whole: true})
	if err != nil {
		return nil, err
	}
	return obj.Body, nil
}

// trackResponse reports the result of a request for t, which is not a zip, to package readahead.
func trackResponse(q *readahead.Question, t target.Target, e *entry, o origin, err error) {
	switch {
	case err == nil && t.Kind.Immutable():
		q.Answer(e.body, o.fetchedBytes, o.fetched())
	case err == nil:
		q.Answer(e.body, 0, o.outcome == miss || o.far) // the budget for lists counts requests, so count each fetch once
	case o.fetchedBytes > 0: // the fetch has succeeded after the client left
		q.Answer(nil, o.fetchedBytes, true)
	case pkgpath.Possible(t) && cacheapi.ReasonOf(err).Missing():
		q.Absent(isNewAbsence(err))
	default:
		q.Failed()
	}
}

// isNewAbsence reports whether a "not found" has come from upstream. One from a node's cache states its remaining lifetime.
func isNewAbsence(err error) bool { return cacheapi.Details(err).RetryAfter == 0 }

// isBulkDownload reports whether r is from 'ringmod download'. That command requests its files
// concurrently, and so gains nothing from readahead.
func isBulkDownload(r *http.Request) bool {
	agent := r.Header["User-Agent"]
	return len(agent) > 0 && strings.HasPrefix(agent[0], downloadAgent)
}

// startedFetch reports whether the request that returned obj caused its fetch from upstream, the
// archive or another region. Requests that only joined the fetch, on any gateway, see a different Source.
func startedFetch(obj *cacheapi.Object) bool {
	return obj.Source == cacheapi.Upstream || obj.Source == cacheapi.Archive || obj.Source == cacheapi.Region
}

// countFetch credits obj's size to the budget that limits prefetching if this request caused a
// fetch that did not fail, even if the client left. Call it after the response has ended.
func countFetch(x *exchange, q *readahead.Question, obj *cacheapi.Object) {
	_, failed := errors.AsType[*cacheapi.Error](x.err)
	if startedFetch(obj) && !failed {
		q.Answer(nil, max(obj.Size, x.bytes), true)
	}
}

func (g *Gateway) skipPrefetch(t target.Target) bool {
	if t.Kind.Immutable() && g.isPrivate(t) {
		return true // fetching a private version would pin a tag that its author may still move
	}
	denied := g.authz.Authorize(context.Background(), &authz.Request{Action: authz.Prefetch, Object: t.String()}).Err != nil
	return denied || g.freshEntry(t.String(), time.Now()) != nil
}

// prefetch requests t at low priority. It keeps small verified files in memory. Zips and lists stay on the nodes.
func (g *Gateway) prefetch(ctx context.Context, t target.Target) (_ readahead.Object, err error) {
	defer work.Recover(ctx, g.log, "prefetching", &err)
	if !g.cfg.Policy.ConfirmPrefetch(ctx, t.String()) {
		return readahead.Object{}, nil // an error would pause the client's other prefetches
	}
	req := cacheapi.Request{Target: t, Purpose: purpose.Prefetch, Mode: cacheapi.AllowFill, Whole: t.Kind == target.Zip, Refresh: g.cfg.Refreshes.Latest(t.Path).Number}
	obj, err := g.cfg.Cache.Get(spans.Untraced(ctx), req)
	if !t.Kind.Immutable() && cacheapi.ReasonOf(err).Missing() {
		return readahead.Object{Absent: true, Fetched: isNewAbsence(err)}, nil
	}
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
	if t.Kind.Immutable() && !e.unverified {
		e.unclaimed = new(atomic.Bool)
		e.unclaimed.Store(result.Fetched)
		g.immutable.put(e)
	}
	result.Text, result.Size = e.body, int64(len(e.body))
	return result, nil
}
