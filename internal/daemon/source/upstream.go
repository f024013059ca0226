// Package source checks a member's upstream requests: it applies the privacy guard, detects sources
// that hang and proxies that have lost their modules, and keeps version control from delaying path lookups.
//
// It also puts the route monitor and the archive in front of upstream. Packages upstream and direct send the requests.
package source

import (
	"context"
	"io"
	"net/url"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/call"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/cluster/egress"
	"github.com/ringmod/ringmod/internal/daemon/privateguard"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/audit"
	"github.com/ringmod/ringmod/node/upstream"
)

// Upstream is the source of modules and checksum database files. *upstream.Client implements it.
type Upstream interface {
	node.Source
	audit.Source

	// FetchSumdb tries the upstream proxies first. FetchSumdbFrom goes directly to url.
	FetchSumdb(ctx context.Context, t target.Target, url *url.URL, o call.Options) (*upstream.Response, error)
	FetchSumdbFrom(ctx context.Context, t target.Target, url *url.URL, o call.Options) (*upstream.Response, error)
	Entries() []string // the entries of --upstream, without credentials or paths
	Hosts() []string   // the hosts of all proxies, including private ones
	// SourceOf returns the first network source that a fetch of the module would use.
	SourceOf(path string) egress.Source
	// IsDirect reports whether a fetch of the module begins with version control.
	IsDirect(path string) bool
}

// Guarded is an Upstream that checks each module path first.
type Guarded struct {
	Upstream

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

func (g *Guarded) send(ctx context.Context, t target.Target, o call.Options, req request) (resp *upstream.Response, err error) {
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

// Fetch implements Upstream.
func (g *Guarded) Fetch(ctx context.Context, t target.Target, v upstream.Validators, o call.Options) (*upstream.Response, error) {
	resp, err := g.send(ctx, t, o, func(ctx context.Context) (*upstream.Response, error) { return g.Upstream.Fetch(ctx, t, v, o) })
	if g.Missing != nil && o.May(purpose.DiagnoseNotFound) && cacheapi.ReasonOf(err).Missing() {
		err = g.Missing.examine(ctx, t, err)
	}
	return resp, err
}

// FetchSumdb implements Upstream.
func (g *Guarded) FetchSumdb(ctx context.Context, t target.Target, base *url.URL, o call.Options) (*upstream.Response, error) {
	return g.send(ctx, t, o, func(ctx context.Context) (*upstream.Response, error) {
		return g.Upstream.FetchSumdb(ctx, t, base, o)
	})
}

// FetchSumdbFrom implements Upstream.
func (g *Guarded) FetchSumdbFrom(ctx context.Context, t target.Target, base *url.URL, o call.Options) (*upstream.Response, error) {
	return g.send(ctx, t, o, func(ctx context.Context) (*upstream.Response, error) {
		return g.Upstream.FetchSumdbFrom(ctx, t, base, o)
	})
}

// FetchListed implements Upstream.
func (g *Guarded) FetchListed(ctx context.Context, t target.Target, o call.Options) (resp *upstream.Response, vcs bool, err error) {
	if err := g.check(ctx, t.Path); err != nil {
		return nil, false, err
	}
	return g.Upstream.FetchListed(ctx, t, o)
}

// Refs implements Upstream.
func (g *Guarded) Refs(ctx context.Context, path, repository string, o call.Options) (map[string]string, error) {
	if err := g.check(ctx, path); err != nil {
		return nil, err
	}
	return g.Upstream.Refs(ctx, path, repository, o)
}

// RequestList requests the version list of a module, and discards it.
func RequestList(ctx context.Context, source Upstream, path string, o call.Options) error {
	list, err := target.ForModule(path, target.List)
	if err != nil {
		return err
	}
	resp, err := source.Fetch(ctx, list, upstream.Validators{}, o)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}
