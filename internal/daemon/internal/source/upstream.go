// Package source puts the privacy guard, the route monitor and the archive in front of a member's upstream.
package source

import (
	"context"
	"io"
	"net/url"

	"github.com/ringmod/ringmod/internal/cache/call"
	"github.com/ringmod/ringmod/internal/cluster/egress"
	"github.com/ringmod/ringmod/internal/daemon/internal/privateguard"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/audit"
	"github.com/ringmod/ringmod/node/upstream"
)

// Upstream is the source of modules and checksum database files. *upstream.Client implements it.
type Upstream interface {
	node.Upstream
	audit.Upstream

	// FetchSumdb tries the upstream proxies first. FetchSumdbFrom goes directly to url.
	FetchSumdb(ctx context.Context, t target.Target, url *url.URL) (*upstream.Response, error)
	FetchSumdbFrom(ctx context.Context, t target.Target, url *url.URL) (*upstream.Response, error)
	upstreamNames
}

type upstreamNames interface {
	Entries() []string // the entries of --upstream, without credentials or paths
	Hosts() []string   // the hosts of all proxies, including private ones
	// SourceOf returns the first network source that a fetch of the module would use.
	SourceOf(path string) egress.Source
}

// Guarded is an Upstream that checks each module path first.
type Guarded struct {
	call.Scope
	Upstream

	Guard   privateguard.Guard
	Monitor *egress.Monitor // if set, it observes the requests for files
}

// begin checks path, and returns the wrapped Upstream with g's options.
func (g *Guarded) begin(ctx context.Context, path string) (_ context.Context, u Upstream, err error) {
	ctx, u = call.Pass(ctx, g.Upstream, call.Of(ctx, g))
	if !g.Offline() {
		err = g.Guard.Check(ctx, path)
	}
	return ctx, u, err
}

type request func(context.Context, Upstream) (*upstream.Response, error)

func (g *Guarded) send(ctx context.Context, t target.Target, req request) (resp *upstream.Response, err error) {
	importing, path := call.Of(ctx, g).Import != nil, t.Path
	if importing && !t.Kind.Sumdb() { // only a lookup can fall back to the network
		path = ""
	}
	fetch := func(ctx context.Context) (io.ReadCloser, error) {
		ctx, u, err := g.begin(ctx, path)
		if err == nil {
			resp, err = req(ctx, u)
		}
		if err != nil {
			return nil, err
		}
		return resp.Body, nil
	}
	if g.Monitor == nil || importing || g.Offline() {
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

// Fetch implements Upstream.
func (g *Guarded) Fetch(ctx context.Context, t target.Target, v upstream.Validators) (*upstream.Response, error) {
	return g.send(ctx, t, func(ctx context.Context, u Upstream) (*upstream.Response, error) { return u.Fetch(ctx, t, v) })
}

// FetchSumdb implements Upstream.
func (g *Guarded) FetchSumdb(ctx context.Context, t target.Target, base *url.URL) (*upstream.Response, error) {
	return g.send(ctx, t, func(ctx context.Context, u Upstream) (*upstream.Response, error) { return u.FetchSumdb(ctx, t, base) })
}

// FetchSumdbFrom implements Upstream.
func (g *Guarded) FetchSumdbFrom(ctx context.Context, t target.Target, base *url.URL) (*upstream.Response, error) {
	return g.send(ctx, t, func(ctx context.Context, u Upstream) (*upstream.Response, error) {
		return u.FetchSumdbFrom(ctx, t, base)
	})
}

// FetchListed implements Upstream.
func (g *Guarded) FetchListed(ctx context.Context, t target.Target) (resp *upstream.Response, vcs bool, err error) {
	ctx, u, err := g.begin(ctx, t.Path)
	if err != nil {
		return nil, false, err
	}
	return u.FetchListed(ctx, t)
}

// Refs implements Upstream.
func (g *Guarded) Refs(ctx context.Context, path, repository string) (map[string]string, error) {
	ctx, u, err := g.begin(ctx, path)
	if err != nil {
		return nil, err
	}
	return u.Refs(ctx, path, repository)
}

// RequestList requests the version list of a module, and discards it.
func RequestList(ctx context.Context, source Upstream, path string, o call.Options) error {
	list, err := target.ForModule(path, target.List)
	if err != nil {
		return err
	}
	ctx, source = call.Pass(ctx, source, o)
	resp, err := source.Fetch(ctx, list, upstream.Validators{})
	if err != nil {
		return err
	}
	return resp.Body.Close()
}
