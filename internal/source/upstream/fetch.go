package upstream

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/modules/absence"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/target"
)

// Fetch requests the module file t from the entries of the GOPROXY list, in order. v holds the
// validators of an earlier response for t, or is zero.
//
// If every entry that was tried reports t as absent, the error's reason is NotFound, or Gone if any
// returned 410. NotCached means that "off" was reached before any request was sent. Prefetches of immutable files
// and requests with purpose.Probe may not use "direct". On reaching it, they
// also fail with NotCached, except that a probe returns an earlier entry's error if there is one.
func (c *Client) Fetch(ctx context.Context, t target.Target, v Validators, o cacheapi.Options) (*Response, error) {
	if t.Kind.Sumdb() || t.Path == "" {
		return nil, &cacheapi.Error{Reason: cacheapi.Malformed, Text: "not a module file: " + t.String()}
	}
	if b := o.Import; b != nil {
		return fetchImported(ctx, b, t)
	}
	if c.Offline() {
		return nil, offError()
	}
	resp, skipped, err := c.fetchOnce(ctx, t, v, o, true)
	if err != nil && skipped && ctx.Err() == nil { // no later entry has the file
		resp, _, err = c.fetchOnce(ctx, t, v, o, false)
	}
	return resp, err
}

// fetchOnce tries the entries of the list, including "direct". See walk for maySkip and skipped.
func (c *Client) fetchOnce(ctx context.Context, t target.Target, v Validators, o cacheapi.Options, maySkip bool) (_ *Response, skipped bool, err error) {
	w := c.walk(ctx, t, v, o, maySkip)
	switch {
	case w.vcs && !o.May(purpose.UseRepository):
		return nil, false, cmp.Or(w.err, offError())
	case w.vcs && !o.May(purpose.ReadRepository) && t.Kind.Immutable():
		return nil, false, &cacheapi.Error{Reason: cacheapi.NotCached, Text: "modules are not prefetched from version control"}
	case w.vcs:
		w.resp, err = c.fromVCS(ctx, w.err, t, o)
	case w.err != nil:
		err = w.err
	}
	return w.resp, w.skipped, err
}

// FetchListed is like Fetch, but stops at the "direct" entry. If it gets that far, vcs is true and
// err is the error from the preceding entries, or nil if "direct" is the first entry.
func (c *Client) FetchListed(ctx context.Context, t target.Target, o cacheapi.Options) (resp *Response, vcs bool, err error) {
	if c.Offline() {
		return nil, false, offError()
	}
	w := c.walk(ctx, t, Validators{}, o, true)
	if w.err != nil && w.skipped && ctx.Err() == nil {
		w = c.walk(ctx, t, Validators{}, o, false)
	}
	if w.err != nil {
		err = w.err
	}
	return w.resp, w.vcs, err
}

func (c *Client) listFor(path string) []entry {
	switch {
	case path == egress.PublicProbe:
		return c.entries
	case path == egress.PrivateProbe, c.isUnproxied(path):
		return c.private
	case privacy.Patterns(c.cfg.Private).Match(path) && slices.ContainsFunc(c.entries, entry.isPublic):
		return append(slices.DeleteFunc(slices.Clone(c.entries), entry.isPublic), entry{kind: directEntry, name: "direct"})
	default:
		return c.entries
	}
}

// SourceOf returns the first network source that a fetch of the module would use.
func (c *Client) SourceOf(path string) egress.Source {
	entries := c.listFor(path)
	i := slices.IndexFunc(entries, func(e entry) bool { return e.kind != fileEntry })
	switch {
	case i >= 0 && entries[i].kind == directEntry:
		return egress.Repository(path)
	case c.isUnproxied(path):
		return egress.Private
	}
	return egress.Public
}

// IsDirect reports whether a fetch of the module begins with version control.
func (c *Client) IsDirect(path string) bool {
	entries := c.listFor(path)
	return len(entries) > 0 && entries[0].kind == directEntry
}

func (c *Client) isUnproxied(path string) bool {
	if c.cfg.Unproxied != nil {
		return c.cfg.Unproxied(path)
	}
	return privacy.Patterns(c.cfg.Private).Match(path)
}

// walked is the result of walk.
type walked struct {
	resp    *Response
	err     *cacheapi.Error // the most relevant one
	vcs     bool            // it has reached "direct"
	skipped bool            // it has not waited for a throttled entry
}

// walk tries the GOPROXY entries in order until one returns the file or ends the search. If maySkip
// is set, it does not wait for a throttled entry that is followed by "|".
func (c *Client) walk(ctx context.Context, t target.Target, v Validators, o cacheapi.Options, maySkip bool) (w walked) {
	entries := c.listFor(t.Path)
	hasOtherEntry := len(entries) > 1 && entries[1].kind != directEntry
	if v.ETag != "" || hasOtherEntry {
		v.LastModified = "" // omit Last-Modified if an ETag makes it redundant, or if the value may come from another GOPROXY entry and match by accident
	}
	for i, e := range entries {
		if e.kind == directEntry {
			w.vcs = true
			return w
		}
		if e.kind == offEntry {
			break
		}
		if o.Delegated {
			continue
		}
		isPrefetch, attempt := o.IsPrefetch(), o
		hasNext := hasAlternative(entries, i)
		attempt.SkipThrottled = maySkip && hasNext
		if t.Kind == target.Zip { // other files are read to their end before they are returned
			e.rest = entries[i:]
		}
		resp, err := c.fetchRecorded(ctx, e, hasNext, t, v, attempt)
		if err == nil {
			return walked{resp: resp}
		}
		if isPrefetch && err.Reason == cacheapi.Busy { // the entry may serve a client, whose request would not reach the next one
			return walked{err: err, skipped: attempt.SkipThrottled && !o.IsPrefetch()}
		}
		w.err = worse(w.err, err)
		w.skipped = w.skipped || (attempt.SkipThrottled && err.Reason == cacheapi.Busy && o.May(purpose.WaitForThrottled))
		if !e.fallsThrough(err) || ctx.Err() != nil {
			return w
		}
	}
	w.err = cmp.Or(w.err, offError())
	return w
}

// hasAlternative reports whether another source is tried after any failure of entries[i].
func hasAlternative(entries []entry, i int) bool {
	return entries[i].onError && i+1 < len(entries) && entries[i+1].kind != offEntry
}

// fallsThrough reports whether the next entry is tried after e has failed with err.
func (e entry) fallsThrough(err *cacheapi.Error) bool {
	return e.onError || isNotFoundStatus(err)
}

// isNotFoundStatus reports whether err is a 404 or 410, including one whose body reports a failure.
func isNotFoundStatus(err *cacheapi.Error) bool {
	return err.Reason.Absent() || errors.Is(err, errFalseNotFound)
}

// fetchEntry fetches t from e. Unless e is a sumdbEntry, it rejects implausible content.
func (c *Client) fetchEntry(ctx context.Context, e entry, t target.Target, v Validators, o cacheapi.Options) (*Response, *cacheapi.Error) {
	var resp *Response
	var err *cacheapi.Error
	o.Group, o.Urgent = cmp.Or(t.Path, t.String()), t.Kind.Sumdb() && t.Kind != target.SumdbLookup
	switch e.kind {
	case fileEntry:
		if resp, err = openFile(e, t, v); err == nil {
			resp.Body = countedBody{resp.Body, c.cfg.Received}
		}
	case sumdbEntry:
		return c.get(ctx, request{src: e.source, kind: t.Kind, name: t.Rest, options: o}, v)
	default:
		resp, err = c.get(ctx, request{src: e.source, kind: t.Kind, name: t.String(), options: o, rest: e.rest}, v)
	}
	if err == nil {
		resp, err = checkContent(t, resp)
	}
	if err == nil || t.Kind != target.Latest || ctx.Err() != nil {
		return resp, err
	}
	// Fall back to the version list if @latest is not found or returned another major version.
	if _, wrongMajor := errors.AsType[*module.ModuleError](err); !wrongMajor && !isNotFoundStatus(err) {
		return nil, err
	}
	return c.latestFromList(ctx, e, t.Path, err, o)
}

// get fetches r. It holds one of the host's concurrency slots until the body ends or is closed.
func (c *Client) get(ctx context.Context, r request, v Validators) (*Response, *cacheapi.Error) {
	r.queue = r.src.host.NewRequest(r.kind == target.Zip, r.options)
	header := http.Header{}
	if v.ETag != "" {
		header.Set("If-None-Match", v.ETag)
	}
	if v.LastModified != "" {
		header.Set("If-Modified-Since", v.LastModified)
	}
	resp, err := c.send(ctx, r, header)
	if err != nil {
		r.queue.Leave()
		return nil, asError(err)
	}
	result := &Response{
		Size:       resp.ContentLength,
		Source:     r.src.host.Name(),
		Validators: Validators{ETag: resp.Header.Get("ETag"), LastModified: resp.Header.Get("Last-Modified")},
	}
	if host := resp.Request.URL.Host; host != r.src.base.Host {
		result.redirectedTo = c.cfg.Hosts.Host(host, hostlimit.Repository).Name()
	}
	if resp.StatusCode == http.StatusNotModified {
		_ = resp.Body.Close()
		r.queue.Leave()
		result.NotModified, result.Size, result.Body = true, 0, http.NoBody
		return result, nil
	}
	result.Body = &body{request: r, c: c, ctx: ctx, rc: resp.Body, size: resp.ContentLength, validator: rangeValidator(resp)}
	return result, nil
}

// worse returns the error for the earlier entries of the list, which may be nil, and one more.
func worse(best, err *cacheapi.Error) *cacheapi.Error {
	if best == nil {
		return err
	}
	return absence.Combine(err, best)
}

func offError() *cacheapi.Error {
	return &cacheapi.Error{Reason: cacheapi.NotCached, Text: "upstream is off"}
}

func asError(err error) *cacheapi.Error {
	if e, ok := err.(*cacheapi.Error); ok { //nolint:errorlint // only the outermost error is of interest
		return e
	}
	return &cacheapi.Error{Reason: cacheapi.Internal, Err: err}
}

// ErrNotBrought is wrapped by a bundle's error for a checksum database file that it does not
// contain. A Client that is not offline then requests the file from the database.
var ErrNotBrought = errors.New("not included in the bundle")

func fetchImported(ctx context.Context, from *cacheapi.Import, t target.Target) (*Response, error) {
	body, size, err := from.Open(ctx, t)
	if err != nil {
		return nil, err
	}
	return &Response{Body: body, Size: size, Source: "bundle"}, nil
}
