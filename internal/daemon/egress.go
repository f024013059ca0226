package daemon

import (
	"context"
	"io"
	"net/url"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/egress"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/sumdb"
	"github.com/ringmod/ringmod/node/upstream"
)

// monitorUpstream sets up the measurement of this node's routes, and returns an upstream whose
// requests it observes.
func (n *NodeRole) monitorUpstream() Upstream {
	n.egress = egress.New(egress.Config{
		Self: n.Membership.Entry(), View: n.members.View, Changed: n.members.Changed, Nodes: n.conns, Caller: n.caller,
		SourceOf: n.sourceOf, Probe: n.probe,
		HasObjects: func() bool { return n.disk.Usage().Objects > 0 }, Tables: n.disk.Tables(), Logger: n.log,
	})
	n.tasks = append(n.tasks, n.egress.Run)
	return monitoredUpstream{n.upstream, n.egress}
}

// upstreamHosts returns the hosts of this node's proxies and checksum databases, or nil without a proxy.
func (n *NodeRole) upstreamHosts() []string {
	hosts := n.upstream.Hosts()
	if len(hosts) == 0 || n.upstream.Offline() {
		return nil
	}
	for _, spec := range n.specs() {
		if hosts = append(hosts, spec.Name); spec.URL != nil {
			hosts = append(hosts, strings.ToLower(spec.URL.Host))
		}
	}
	return hosts
}

func (n *NodeRole) sourceOf(t target.Target) egress.Source {
	client, isClient := n.upstream.(*upstream.Client)
	switch {
	case t.Kind.Sumdb():
		return egress.Database(t.DB)
	case isClient:
		return client.SourceOf(t.Path)
	case module.MatchPrefixPatterns(n.Private, t.Path):
		return egress.Private
	}
	return egress.Public
}

// probe requests the tree head of a checksum database, or else a version list.
func (n *NodeRole) probe(ctx context.Context, source egress.Source, path string) error {
	if name, ok := source.Database(); ok {
		specs := n.specs()
		i := slices.IndexFunc(specs, func(s sumdb.Spec) bool { return s.Name == name })
		latest, err := target.ForSumdb(name, "latest")
		if i < 0 || err != nil {
			return &cache.Error{Reason: cache.NotCached, Text: "checksum database " + name + " is not served by this proxy"}
		}
		_, err = remoteDatabase{n.upstream, specs[i]}.Fetch(ctx, latest)
		return err
	}
	switch source {
	case egress.Public:
		path = egress.PublicProbe
	case egress.Private:
		path = egress.PrivateProbe
	}
	list, err := target.ForModule(path, target.List)
	if err != nil {
		return err
	}
	resp, err := n.upstream.Fetch(ctx, list, upstream.Validators{})
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// monitoredUpstream passes the requests of fills through an egress.Monitor.
type monitoredUpstream struct {
	Upstream

	monitor *egress.Monitor
}

func (u monitoredUpstream) Fetch(ctx context.Context, t target.Target, v upstream.Validators) (*upstream.Response, error) {
	return u.observe(ctx, t, func(ctx context.Context) (*upstream.Response, error) { return u.Upstream.Fetch(ctx, t, v) })
}

func (u monitoredUpstream) FetchSumdb(ctx context.Context, t target.Target, base *url.URL) (*upstream.Response, error) {
	return u.observe(ctx, t, func(ctx context.Context) (*upstream.Response, error) { return u.Upstream.FetchSumdb(ctx, t, base) })
}

func (u monitoredUpstream) FetchSumdbFrom(ctx context.Context, t target.Target, base *url.URL) (*upstream.Response, error) {
	return u.observe(ctx, t, func(ctx context.Context) (*upstream.Response, error) { return u.Upstream.FetchSumdbFrom(ctx, t, base) })
}

func (u monitoredUpstream) observe(ctx context.Context, t target.Target, fetch func(context.Context) (*upstream.Response, error)) (*upstream.Response, error) {
	if upstream.HasBundle(ctx) || u.Offline() { // no network is involved
		return fetch(ctx)
	}
	var resp *upstream.Response
	body, err := u.monitor.Fetch(ctx, t, func(ctx context.Context) (_ io.ReadCloser, err error) {
		if resp, err = fetch(ctx); err != nil {
			return nil, err
		}
		return resp.Body, nil
	})
	if err != nil {
		return nil, err
	}
	resp.Body = body
	return resp, nil
}
