// Package sourcecheck checks a member's upstream requests: it applies the privacy guard, detects sources
// that hang and proxies that have lost their modules, and keeps version control from delaying path lookups.
//
// It also puts the route monitor and the archive in front of upstream. Packages upstream and direct send the requests.
package sourcecheck

import (
	"context"
	"io"
	"net/url"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/privateguard"
)

// Guarded is an upstream.Source that checks each module path first.
type Guarded struct {
	upstream.Source

	Guard   privateguard.Guard
	Monitor *egress.Monitor // if set, it observes the requests for files
	Missing *Missing        // may be nil
}

// check fails if path must not be sent upstream.
func (g *Guarded) check(ctx context.Context, path string) error {
	if g.Offline() {
		return nil
	}
	return g.Guard.Check(ctx, path)
}

type request func(context.Context) (*upstream.Response, error)

func (g *Guarded) send(ctx context.Context, t target.Target, o cacheapi.Options, req request) (resp *upstream.Response, err error) {
	path := t.Path
	if o.Import != nil && !t.Kind.Sumdb() { // only a lookup can fall back to the network
		path = ""
	}
	fetch := func(ctx context.Context) (io.ReadCloser, error) {
		err := g.check(ctx, path)
		if err == nil {
			resp, err = req(ctx)
		}
		if err != nil {
			return nil, err
		}
		return resp.Body, nil
	}
	if g.Monitor == nil || !o.May(purpose.MeasureRoute) || g.Offline() {
		_, err = fetch(ctx)
		return resp, err
	}
	body, err := g.Monitor.Fetch(ctx, t, fetch)
	if err != nil {
		return nil, err
	}
	resp.Body = body
	return resp, nil
}

// Fetch implements upstream.Source.
func (g *Guarded) Fetch(ctx context.Context, t target.Target, v upstream.Validators, o cacheapi.Options) (*upstream.Response, error) {
	resp, err := g.send(ctx, t, o, func(ctx context.Context) (*upstream.Response, error) { return g.Source.Fetch(ctx, t, v, o) })
	if g.Missing != nil && o.May(purpose.DiagnoseNotFound) && cacheapi.ReasonOf(err).Missing() {
		err = g.Missing.examine(ctx, t, err)
	}
	return resp, err
}

// FetchSumdb implements upstream.Source.
func (g *Guarded) FetchSumdb(ctx context.Context, t target.Target, base *url.URL, o cacheapi.Options) (*upstream.Response, error) {
	return g.send(ctx, t, o, func(ctx context.Context) (*upstream.Response, error) {
		return g.Source.FetchSumdb(ctx, t, base, o)
	})
}

// FetchSumdbFrom implements upstream.Source.
func (g *Guarded) FetchSumdbFrom(ctx context.Context, t target.Target, base *url.URL, o cacheapi.Options) (*upstream.Response, error) {
	return g.send(ctx, t, o, func(ctx context.Context) (*upstream.Response, error) {
		return g.Source.FetchSumdbFrom(ctx, t, base, o)
	})
}

// FetchListed implements upstream.Source.
func (g *Guarded) FetchListed(ctx context.Context, t target.Target, o cacheapi.Options) (resp *upstream.Response, vcs bool, err error) {
	if err := g.check(ctx, t.Path); err != nil {
		return nil, false, err
	}
	return g.Source.FetchListed(ctx, t, o)
}

// Refs implements upstream.Source.
func (g *Guarded) Refs(ctx context.Context, path, repository string, o cacheapi.Options) (map[string]string, error) {
	if err := g.check(ctx, path); err != nil {
		return nil, err
	}
	return g.Source.Refs(ctx, path, repository, o)
}
