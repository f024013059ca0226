package daemon

import (
	"context"
	"log/slog"

	"github.com/ringmod/ringmod/internal/config/gossipkey"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// openMTLS loads the cluster key, mTLS certificate or automatic keys of the process, if it has any.
func (b *base) openMTLS(ctx context.Context, log *slog.Logger) (err error) {
	if b.AutomaticKeys {
		return b.openAutomaticKeys(ctx, log)
	}
	if b.PeerCert == "" && b.ClusterKeyFile == "" {
		return nil
	}
	cfg := identity.Config{
		Cert: b.PeerCert, Key: b.PeerKey, CA: b.PeerCA, KeyFile: b.ClusterKeyFile,
		Self:        identity.Identity{Cluster: b.Cluster, Role: identity.Gateway, ID: b.NodeID},
		RetiredFile: b.RetiredKeysFile(),
		DefaultID:   b.Identity,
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
