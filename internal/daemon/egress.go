package daemon

import (
	"context"
	"io"
	"net/url"
	"slices"
	"strings"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/cluster/egress"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/peer"
	"github.com/ringmod/ringmod/node/sumdb"
	"github.com/ringmod/ringmod/node/upstream"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// sources holds those from which a node gets missing objects: upstream and other nodes.
type sources struct {
	monitor  *egress.Monitor
	upstream Upstream // its requests are observed by monitor
	peers    *peer.Peers
}

func (b *base) newSources(services grpc.ServiceRegistrar, disk Disk) sources {
	monitor := egress.New(egress.Config{
		Self:       b.Membership.Entry(),
		Peers:      b.peers,
		Caller:     b.caller,
		SourceOf:   b.sourceOf,
		Probe:      b.probe,
		HasObjects: func() bool { return disk.Usage().Objects > 0 },
		CopiesAll:  b.copiesAll(),
		Tables:     disk.Tables(),
		Logger:     b.log,
	})
	ringmodv1.RegisterEgressServiceServer(services, monitor)
	others := peer.New(peer.Config{
		Egress:    monitor,
		Upstreams: b.upstreamHosts(),
		Self:      b.ID,
		Region:    b.Region,
		View:      b.members.View,
		Nodes:     b.conns,
		Logger:    b.log,
	})
	b.run(monitor.Run, others.Run)
	return sources{monitor, monitoredUpstream{b.upstream, monitor}, others}
}

// coordinates returns a function that reports whether this node is the first of a target's
// coordinators. It also returns true if there is no coordinator yet, as in a new cluster.
func coordinates(others *peer.Peers) func(t target.Target) bool {
	return func(t target.Target) bool {
		coordinators := others.Coordinators(t)
		return len(coordinators) == 0 || coordinators[0].Self
	}
}

// upstreamHosts returns the proxy and checksum database hosts, or nil if no proxy is used.
func (b *base) upstreamHosts() []string {
	hosts := b.upstream.Hosts()
	if len(hosts) == 0 || b.upstream.Offline() {
		return nil
	}
	for _, spec := range b.specs() {
		if hosts = append(hosts, spec.Name); spec.URL != nil {
			hosts = append(hosts, strings.ToLower(spec.URL.Host))
		}
	}
	return hosts
}

func (b *base) sourceOf(t target.Target) egress.Source {
	if t.Kind.Sumdb() {
		return egress.Database(t.DB)
	}
	return b.upstream.SourceOf(t.Path)
}

func (b *base) probe(ctx context.Context, source egress.Source, path string) error {
	if name, ok := source.Database(); ok {
		specs := b.specs()
		i := slices.IndexFunc(specs, func(s sumdb.Spec) bool { return s.Name == name })
		latest, err := target.ForSumdb(name, "latest")
		if i < 0 || err != nil {
			return &cache.Error{Reason: cache.NotCached, Text: "checksum database " + name + " is not served by this proxy"}
		}
		_, err = remoteDatabase{b.upstream, specs[i]}.Fetch(ctx, latest)
		return err
	}
	switch source {
	case egress.Public:
		path = egress.PublicProbe
	case egress.Private:
		path = egress.PrivateProbe
	}
	return requestList(ctx, b.upstream, path)
}

func requestList(ctx context.Context, source Upstream, path string) error {
	list, err := target.ForModule(path, target.List)
	if err != nil {
		return err
	}
	resp, err := source.Fetch(ctx, list, upstream.Validators{})
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// monitoredUpstream passes upstream requests through an egress.Monitor.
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
	if upstream.HasBundle(ctx) || u.Offline() { // an import, or offline mode: there is no network request to monitor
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
