package daemon

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"

	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/rpc/autokey"
	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
	"github.com/ringmod/ringmod/internal/rpc/identity"
)

// openAutomaticKeys sets up mTLS with the automatic keys, and gossip encryption unless that has its own key.
func (b *base) openAutomaticKeys(ctx context.Context, log *slog.Logger) error {
	role, dir, flag := clusterkey.Gateway, b.CacheDir, "--cache-dir"
	if b.Node {
		role, dir, flag = clusterkey.Node, b.DataDir, "--data-dir"
	}
	keys, err := autokey.Open(cmp.Or(b.AutomaticKeyDir, dir))
	if err != nil {
		return settings.Usagef("cannot set up automatic keys, which need a writable home or %s, or else set --cluster-key-file: %w", flag, err)
	}
	if b.NodeID, err = b.Identity(); err != nil {
		return err
	}
	if b.creds, err = identity.OpenAutomatic(keys.Set[role], b.NodeID, log); err != nil {
		return fmt.Errorf("%s: %w", keys.File, err)
	}
	if b.GossipKeyFile == "" {
		b.automaticGossipKey = keys.Set[clusterkey.Node].Active.GossipKey
	}
	log.InfoContext(ctx, "using automatic keys, so members and admin commands must be able to read their file", "file", keys.File)
	b.run("member-certificate", b.creds.Run)
	return nil
}
