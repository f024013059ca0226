package config

import (
	"cmp"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
	"github.com/ringmod/ringmod/internal/rpc/identity"
)

// resolveKey applies the defaults that come with a cluster key: the cluster's name, and the ports of
// Seeds. A gateway's key does not allow gossip, so the gateway follows the nodes in --join instead.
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

// RetiredKeysFile returns identity.Config.RetiredFile. Gateways with different key files can share a directory.
func (o *Options) RetiredKeysFile() string {
	switch {
	case o.Node:
		return filepath.Join(o.DataDir, "key-generation")
	case o.CacheDir != "":
		return filepath.Join(o.CacheDir, "key-generation-"+identity.Fingerprint([]byte(o.ClusterKeyFile)))
	}
	return ""
}

// LacksKeys reports whether the operator has neither configured mTLS nor chosen to do without it.
// checkSecurity confines such a node to loopback.
func (o *Options) LacksKeys() bool { return o.ClusterKeyFile == "" && o.PeerCert == "" && !o.Insecure }

// needsAutomaticKeys reports whether the process lacks keys, and its cluster is on this machine. A gateway
// of a cluster on other machines has no gRPC port to protect, and those nodes cannot have its keys.
func (o *Options) needsAutomaticKeys() bool {
	switch {
	case !o.LacksKeys():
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
	case !o.AutomaticKeys:
		return ""
	case o.Node && o.Gateway && len(o.Join) == 0:
		return "This server will use automatic keys: run admin commands as its account (or as root, for a service); " +
			"if other processes join it, add --insecure to all of them before a rolling upgrade, or give them keys from 'ringmod init'."
	}
	return "This member will use automatic keys, which members of 0.9.0 and of other accounts lack: add --insecure to all members " +
		"before a rolling upgrade, or restart them together, under one account or with keys from 'ringmod init'."
}
