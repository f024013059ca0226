package daemon

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/godefaults"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/consistency/treelink"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/version"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/privateguard"
	"github.com/ringmod/ringmod/node/sourcecheck"
)

// openUpstream sets b.upstream. vcs is nil without a node, because git clones need a disk.
func (b *base) openUpstream(ctx context.Context, vcs upstream.VCS) error {
	b.upstream = &sourcecheck.Guarded{Guard: privateguard.Guard{Private: b.private, Patterns: b.patterns, CheckNode: b.handover.Check}}
	if b.machine.Upstream != nil {
		b.upstream.Source = b.machine.Upstream
		return nil
	}
	warnIfNetrcMissing(b.log)
	tlsConfig, err := upstreamTLSConfig(b.log)
	if err != nil {
		return err
	}
	cfg := upstream.Config{
		TLS:         tlsConfig,
		VCS:         vcs,
		Prober:      b.prober,
		Private:     b.private.Own(),
		PrivateList: b.PrivateUpstream,
		Netrc:       config.NetrcFile(),
		GOAUTH:      b.UpstreamAuth,
		Contact:     b.Contact,
		Version:     version.String(),
		Via:         b.via,
		Hosts:       b.hosts,
		PerHost:     min(b.HighestHostRequests(), b.MaxFills()),
		Observer:    b.nodeMetrics.UpstreamRequest,
		Received:    b.meter.AddUpstream,
		Logger:      b.log,
	}
	if connect := b.machine.ConnectUpstream; connect != nil {
		connect(&cfg)
	}

	choice := godefaults.Upstream{
		List:          b.Upstream,
		ListFromGo:    b.UpstreamFromGo,
		Private:       b.private.Own(),
		PrivateFromGo: b.PrivateFromGo,
		HTTPAddr:      b.HTTPAddr,
		Self:          b.gatewayAddrs(),
		PublicURL:     b.Public,
		Logger:        b.log,
	}
	if b.Node && b.Gateway {
		choice.DataDir = b.DataDir
	}
	if err := choice.Choose(ctx, &cfg); err != nil {
		return err
	}
	b.Sumdbs = slices.Clone(b.Sumdbs) // the members of 'ringmod dev' share the original slice
	for i, spec := range b.Sumdbs {
		key, url, _ := strings.Cut(spec, " ")
		if _, dropped := choice.DropSelf(url); len(dropped) > 0 { // GOSUMDB names this gateway
			b.Sumdbs[i] = key
		}
	}
	client, err := upstream.New(cfg)
	if err != nil {
		return settings.Usagef("--upstream: %w", err)
	}
	b.run("upstream-probe", client.Run)
	b.upstream.Source = client
	return nil
}

// gatewayAddrs returns the addresses at which an upstream entry would point back to this gateway.
// Without an HTTP listener it uses HTTPAddr, if that has a nonzero port.
func (b *base) gatewayAddrs() (self []netip.AddrPort) {
	if b.Listeners.HTTP != nil {
		if tcp, ok := b.Listeners.HTTP.Addr().(*net.TCPAddr); ok {
			self = append(self, tcp.AddrPort())
		}
	} else if tcp, err := net.ResolveTCPAddr("tcp", b.HTTPAddr); err == nil && tcp.Port != 0 {
		if tcp.IP == nil {
			tcp.IP = net.IPv6unspecified
		}
		self = append(self, tcp.AddrPort())
	}
	return self
}

// openDatabases opens the databases of --sumdb, which also consult other nodes and the archive.
func (b *base) openDatabases(r sources, a nodeArchive, files *node.ChecksumFiles, later *lateComponents) ([]*sumdb.DB, error) {
	var dbs []*sumdb.DB
	for _, spec := range b.SumdbSpecs() {
		db, err := sumdb.New(sumdb.Config{
			Spec:             spec,
			Fetch:            r.peers.CopiesBefore(sourcecheck.WithArchive(sumdb.Remote{Upstream: r.upstream, Spec: spec}.Read, a.keeper)),
			FetchFromMembers: r.peers.FetchLookup,
			HeadFromMembers:  func(ctx context.Context) []byte { return treelink.NewestHead(ctx, b.peers, spec.Name) },
			Files:            files,
			Heads:            files,
			Refused:          func(why string) { b.nodeMetrics.SumdbRefused(spec.Name, why) },
			Logger:           b.log,
			Advanced:         func(size int64) { later.records.OrZero().Observe(spec.Key, size) },
		})
		if err != nil {
			return nil, settings.Usagef("--sumdb: %w", err)
		}
		b.nodeMetrics.SumdbServed(spec.Name, sumdb.Forked, sumdb.Altered, sumdb.Older)
		dbs = append(dbs, db)
		b.run("sumdb-probe", db.Run)
	}
	return dbs, nil
}

// warnIfNetrcMissing warns if $NETRC names a missing file. That is not an error, because the file
// may appear later.
func warnIfNetrcMissing(log *slog.Logger) {
	file := os.Getenv("NETRC")
	if file == "" {
		return
	}
	if _, err := os.Stat(file); err != nil {
		log.Warn("cannot read the NETRC file, sending no credentials to upstreams", "path", file, "err", err)
	}
}
