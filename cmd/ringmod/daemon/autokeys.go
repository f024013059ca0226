package daemon

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"

	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/rpc/autokey"
	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
	"github.com/ringmod/ringmod/internal/rpc/identity"
)

// lacksKeys reports whether the operator has neither configured mTLS nor chosen to do without it.
// checkSecurity confines such a node to loopback.
func (o *Options) lacksKeys() bool { return o.ClusterKeyFile == "" && o.PeerCert == "" && !o.Insecure }

// needsAutomaticKeys reports whether the process lacks keys, and its cluster is on this machine. A gateway
// of a cluster on other machines has no gRPC port to protect, and those nodes cannot have its keys.
func (o *Options) needsAutomaticKeys() bool {
	switch {
	case !o.lacksKeys():
		return false
	case o.Node:
		return true
	case o.Gossips():
		return IsLoopback(o.GossipAddr)
	}
	return !slices.ContainsFunc(o.ViewFrom, func(addr string) bool { return !IsLoopback(addr) })
}

// AutomaticKeysStep returns the upgrade step for a process that uses automatic keys, which release 0.9.0
// lacks, or "" if it uses none. Call it after Resolve. It reads and creates no file.
func (o *Options) AutomaticKeysStep() string {
	switch {
	case !o.automaticKeys:
		return ""
	case o.Node && o.Gateway && len(o.Join) == 0:
		return "This server will use automatic keys: run admin commands as its account (or as root, for a service); " +
			"if other processes join it, add --insecure to all of them before a rolling upgrade, or give them keys from 'ringmod init'."
	}
	return "This member will use automatic keys, which members of 0.9.0 and of other accounts lack: add --insecure to all members " +
		"before a rolling upgrade, or restart them together, under one account or with keys from 'ringmod init'."
}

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
	if b.NodeID, err = b.identity(); err != nil {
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
