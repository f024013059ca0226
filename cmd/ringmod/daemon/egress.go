package daemon

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/source/prober"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/direct"
	"github.com/ringmod/ringmod/node/peer"
	"github.com/ringmod/ringmod/node/sourcecheck"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// sources holds those from which a node gets missing objects: upstream and other nodes.
type sources struct {
	monitor  *egress.Monitor
	upstream Upstream // its requests are observed by monitor
	peers    *peer.Peers
	hangs    *sourcecheck.Hangs
}

func (b *base) newSources(services grpc.ServiceRegistrar, disk Disk, vcs *direct.Direct, paths func() pkgpath.Paths) sources {
	monitor := egress.New(egress.Config{
		Self:       b.Membership.Entry(),
		Peers:      b.peers,
		Caller:     b.caller,
		Outcomes:   b.hosts.Outcomes(),
		SourceOf:   b.sourceOf,
		Probe:      b.probe,
		IsPaused:   b.isPaused,
		Proxies:    sliceutil.Unique(b.upstreamHosts()),
		HasObjects: func() bool { return disk.Usage().Objects > 0 },
		CopiesAll:  b.CopiesAll(),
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
		AvoidsUpstream: func() bool {
			return b.upstream.Offline() || slices.ContainsFunc(b.hosts.Holds(), func(h hostlimit.Hold) bool { return slices.Contains(b.upstreamHosts(), h.Host) })
		},
	})
	b.run("routes", monitor.Run)
	b.run("peer-history", others.Run)
	monitored := *b.upstream
	monitored.Monitor = monitor
	monitored.Missing = &sourcecheck.Missing{SeemsEmpty: b.prober.SeemsEmpty, Paths: paths}
	hangs := sourcecheck.NewHangs(b.upstream, b.hosts.Outcomes(), vcs, b.peers, b.log)
	ringmodv1.RegisterSourceServiceServer(services, sourcecheck.Service{Hangs: hangs, Prober: b.prober})
	b.run("source-pings", hangs.Run)
	return sources{monitor, &monitored, others, hangs}
}

// openProber sets b.prober.
func (b *base) openProber(disk Disk, paths func() pkgpath.Paths) {
	b.prober = prober.New(prober.Config{
		Tables:       disk.Tables(),
		Peers:        b.peers,
		IsPathLookup: func(t target.Target) bool { return sourcecheck.IsPathLookup(paths(), t) },
		IsStored:     func(path string) bool { return paths().IsStored(path) },
		CheckPath:    func(ctx context.Context, path string) error { return b.upstream.Guard.Check(ctx, path) },
		Logger:       b.log,
	})
	b.run("source-tests", b.prober.Run)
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
	for _, spec := range b.SumdbSpecs() {
		hosts = append(hosts, spec.Name)
		if spec.URL != nil {
			hosts = append(hosts, strings.ToLower(spec.URL.Host))
		}
	}
	return hosts
}

// isPaused reports whether a host of a source is rate limiting requests.
func (b *base) isPaused(source egress.Source) bool {
	name, isDatabase := source.Database()
	if isDatabase { // the public proxies may relay it
		source = egress.Public
	}
	return slices.ContainsFunc(b.hosts.Holds(), func(h hostlimit.Hold) bool {
		return h.State == hostlimit.Held && ((isDatabase && h.Host == name) || b.servesSource(h.Host, source))
	})
}

func (b *base) sourceOf(t target.Target) egress.Source {
	if t.Kind.Sumdb() {
		return egress.Database(t.DB)
	}
	return b.upstream.SourceOf(t.Path)
}

func (b *base) probe(ctx context.Context, from egress.Source, path string, o cacheapi.Options) error {
	if name, ok := from.Database(); ok {
		specs := b.SumdbSpecs()
		i := slices.IndexFunc(specs, func(s sumdb.Spec) bool { return s.Name == name })
		latest, err := target.ForSumdb(name, "latest")
		if i < 0 || err != nil {
			return &cacheapi.Error{Reason: cacheapi.NotCached, Text: "checksum database " + name + " is not served by this proxy"}
		}
		_, err = sumdb.Remote{Upstream: b.upstream, Spec: specs[i]}.Read(ctx, latest, o)
		return err
	}
	switch from {
	case egress.Public:
		path = egress.PublicProbe
	case egress.Private:
		path = egress.PrivateProbe
	}
	return upstream.RequestList(ctx, b.upstream, path, o)
}
