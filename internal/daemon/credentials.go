package daemon

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/config/gossipkey"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/daemon/internal/localaddr"
	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// resolveKey applies the defaults that come with a cluster key: the cluster's name, and the ports of
// seeds. A gateway's key does not allow gossip, so the gateway follows the nodes in --join instead.
func (o *Options) resolveKey() error {
	if o.ClusterKeyFile == "" {
		return nil
	}
	key, err := clusterkey.Read(o.ClusterKeyFile)
	if err != nil {
		return settings.Usagef("--cluster-key-file: %w", err)
	}
	if o.Cluster == "" {
		o.Cluster = key.Cluster
	}
	o.Join, o.ViewFrom = settings.WithPort(o.Join, settings.GossipPort), settings.WithPort(o.ViewFrom, settings.GRPCPort)
	if o.Node || len(o.ViewFrom) > 0 {
		return nil
	}
	if len(o.Join) == 0 {
		return settings.Usagef("a gateway with --cluster-key-file needs --join with the host name of a node")
	}
	o.followsJoin = true
	for _, seed := range o.Join {
		if host, isDefault := strings.CutSuffix(seed, ":"+settings.GossipPort); isDefault {
			seed = host + ":" + settings.GRPCPort
		}
		o.ViewFrom = append(o.ViewFrom, seed)
	}
	return nil
}

// findAdvertiseAddr sets AdvertiseAddr for a node with a cluster key that listens on all addresses.
func (b *base) findAdvertiseAddr(ctx context.Context, log *slog.Logger) error {
	if !b.Node || b.ClusterKeyFile == "" || b.AdvertiseAddr != "" {
		return nil
	}
	grpcAddr, _ := netip.ParseAddrPort(b.Listeners.GRPC.Addr().String())
	specific := slices.DeleteFunc([]netip.Addr{grpcAddr.Addr(), b.Listeners.Gossip.Addr().Addr()}, netip.Addr.IsUnspecified)
	if len(specific) == 1 {
		b.AdvertiseAddr = specific[0].String()
	}
	if len(specific) > 0 {
		return nil
	}
	var hosts []string
	for _, seed := range b.Join {
		host, _, _ := net.SplitHostPort(seed) // checkSeeds has validated it
		hosts = append(hosts, host)
	}
	addr, reason, err := localaddr.System().Find(ctx, hosts)
	if err != nil {
		return settings.Usagef("cannot choose the address at which other members reach this node: %w; set --advertise-addr", err)
	}
	b.AdvertiseAddr = addr.String()
	log.InfoContext(ctx, "advertising this address to other members; --advertise-addr overrides it", "addr", b.AdvertiseAddr, "from", reason)
	return nil
}

// openMTLS loads the cluster key or mTLS certificate of the process, if one is configured.
func (b *base) openMTLS(ctx context.Context, log *slog.Logger) (err error) {
	if b.PeerCert == "" && b.ClusterKeyFile == "" {
		return nil
	}
	cfg := identity.Config{
		Cert: b.PeerCert, Key: b.PeerKey, CA: b.PeerCA, KeyFile: b.ClusterKeyFile,
		Self:      identity.Identity{Cluster: b.Cluster, Role: identity.Gateway, ID: b.NodeID},
		DefaultID: b.identity,
		Lifetime:  b.machine.CertificateLifetime,
		Logger:    log,
	}
	if b.Node {
		cfg.Self.Role = identity.Node
	}
	if b.Node && b.ClusterKeyFile != "" {
		cfg.OnReload = func() { _ = b.Membership.ReloadKeys() } // the membership logs the error when it retries
	}
	if b.creds, err = identity.Open(cfg); err != nil {
		return settings.Usagef("%w", err)
	}
	if key := b.creds.ClusterKey(); key != nil {
		log.InfoContext(ctx, "cluster key loaded", "file", b.ClusterKeyFile, "key", key.String())
		if !key.TrustsExternal() && (b.PeerCert != "" || b.GossipKeyFile != "") {
			log.InfoContext(ctx, "the cluster key replaces --peer-cert, --peer-key, --peer-ca and --gossip-key-file; you can remove them and their files")
		}
	}
	b.NodeID = b.creds.Self().ID
	b.run(b.creds.Run)
	return nil
}

// clusterGossipKeys returns the gossip keys of a node that has a cluster key.
func (b *base) clusterGossipKeys() ([][]byte, error) {
	key := b.creds.ClusterKey()
	if !key.TrustsExternal() || b.GossipKeyFile == "" && !key.Active.External() {
		return key.GossipKeys(nil), nil
	}
	if b.GossipKeyFile == "" {
		return nil, settings.Usagef("%s is for a cluster that is moving from certificates, and still needs --gossip-key-file", b.ClusterKeyFile)
	}
	external, err := gossipkey.Read(b.GossipKeyFile)
	return key.GossipKeys(external), err
}

// keyStatus describes the gossip keys, and any key or certificate file that could not be reloaded.
func (b *base) keyStatus() *ringmodv1.KeyStatus {
	s := &ringmodv1.KeyStatus{}
	if b.Membership != nil {
		s = b.Membership.KeyStatus()
	}
	if failure := b.creds.ReloadError(); failure != "" {
		s.ReloadError = failure
	}
	s.ReloadError = wire.Line(s.GetReloadError())
	return s
}
