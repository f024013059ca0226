package daemon

import (
	"cmp"
	"context"
	"log/slog"
	"path/filepath"
	"strings"

	"github.com/ringmod/ringmod/internal/config/gossipkey"
	"github.com/ringmod/ringmod/internal/config/settings"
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
	o.Cluster = cmp.Or(o.Cluster, key.Cluster)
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

// openMTLS loads the cluster key, mTLS certificate or automatic keys of the process, if it has any.
func (b *base) openMTLS(ctx context.Context, log *slog.Logger) (err error) {
	if b.automaticKeys {
		return b.openAutomaticKeys(ctx, log)
	}
	if b.PeerCert == "" && b.ClusterKeyFile == "" {
		return nil
	}
	cfg := identity.Config{
		Cert: b.PeerCert, Key: b.PeerKey, CA: b.PeerCA, KeyFile: b.ClusterKeyFile,
		Self:        identity.Identity{Cluster: b.Cluster, Role: identity.Gateway, ID: b.NodeID},
		RetiredFile: b.retiredKeysFile(),
		DefaultID:   b.identity,
		Lifetime:    b.machine.CertificateLifetime,
		Logger:      log,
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
	b.run("member-certificate", b.creds.Run)
	return nil
}

// retiredKeysFile returns identity.Config.RetiredFile. Gateways with different key files can share a directory.
func (o *Options) retiredKeysFile() string {
	switch {
	case o.Node:
		return filepath.Join(o.DataDir, "key-generation")
	case o.CacheDir != "":
		return filepath.Join(o.CacheDir, "key-generation-"+identity.Fingerprint([]byte(o.ClusterKeyFile)))
	}
	return ""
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
	if b.Membership != nil && b.automaticGossipKey == nil {
		s = b.Membership.KeyStatus()
	}
	if failure := b.creds.ReloadError(); failure != "" {
		s.ReloadError = failure
	}
	s.ReloadError = wire.Line(s.GetReloadError())
	return s
}
