package upstream

import (
	"context"
	"crypto/sha256"
	"errors"
	"slices"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/config/authcmd"
	"github.com/ringmod/ringmod/internal/source/prober"
	"github.com/ringmod/ringmod/internal/target"
)

// This file describes proxies to the prober, and requests its samples.

// proxySource returns the proxy of e as a source.
func (c *Client) proxySource(e entry) prober.Source {
	return prober.Source{
		Host: e.sourceName(), Name: e.id, Route: string(e.route), Configured: true, HasEntry: true,
		Request: func(ctx context.Context, t target.Target) prober.Result { return c.requestSample(ctx, e, t) },
		// This omits --upstream-auth, whose command runs only after a rejection and may print a new token each time.
		Fingerprint: func(ctx context.Context, _ target.Target) [sha256.Size]byte {
			return sha256.Sum256([]byte(c.authorization(ctx, e.source)))
		},
	}
}

func (c *Client) zipSource(e entry) prober.Source {
	s := c.proxySource(e)
	s.Zips = true
	return s
}

// redirectSource returns a host to which e redirects as a source. Mirrors keep large zips in a store, which can fail on its own.
func (c *Client) redirectSource(e entry, host string) prober.Source {
	s := c.proxySource(e)
	s.Host, s.Route = host, ""
	return s
}

func (c *Client) noteSupplied(e entry, t target.Target, resp *Response) {
	if resp.redirectedTo != "" {
		c.cfg.Prober.Supplied(c.redirectSource(e, resp.redirectedTo), prober.Sample{Group: t.Path, File: t})
	}
	if t.Kind == target.Zip {
		c.cfg.Prober.Supplied(c.zipSource(e), prober.Sample{Group: t.Path, File: t})
		t, _ = t.Sibling(target.Mod)
	}
	c.cfg.Prober.Supplied(c.proxySource(e), prober.Sample{Group: t.Path, File: t})
}

func (c *Client) noteFailure(e entry, t target.Target, err *cacheapi.Error) {
	request, outcome := prober.Sample{Group: t.Path, File: t}, outcomeOf(err)
	c.cfg.Prober.Failed(c.proxySource(e), request, outcome)
	switch isRedirected := err.Source != "" && err.Source != e.sourceName(); {
	case isRedirected && !t.Kind.Sumdb():
		c.cfg.Prober.Failed(c.redirectSource(e, err.Source), request, outcome)
	case t.Kind == target.Zip:
		c.cfg.Prober.Failed(c.zipSource(e), request, outcome)
	}
}

// requestSample requests t from e, and reads no more of it than shows that it is the right kind of file.
func (c *Client) requestSample(ctx context.Context, e entry, t target.Target) prober.Result {
	if !slices.ContainsFunc(c.listFor(t.Path), func(other entry) bool { return other.source == e.source }) {
		return prober.Result{Outcome: prober.Obsolete}
	}
	resp, err := c.fetchEntry(ctx, e, t, Validators{}, cacheapi.Options{Purpose: purpose.Sample, SkipThrottled: true})
	if err != nil {
		return prober.Result{Outcome: outcomeOf(err), Detail: err.Text}
	}
	_ = resp.Body.Close()
	return prober.Result{Outcome: prober.Supplied}
}

func outcomeOf(err *cacheapi.Error) prober.Outcome {
	_, commandFailed := errors.AsType[*authcmd.Error](err)
	switch {
	case errors.Is(err, context.Canceled):
		return prober.Inconclusive
	case commandFailed, errors.Is(err, errUnauthorized):
		return prober.LoginRejected
	case errors.Is(err, errLoginForbidden):
		return prober.NoAccess
	case err.Reason == cacheapi.Denied:
		return prober.Refused
	case err.Reason.Missing():
		return prober.NotFound
	case err.Reason == cacheapi.Broken, err.Reason == cacheapi.Slow:
		return prober.Unavailable
	}
	return prober.Inconclusive
}
