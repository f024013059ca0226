package config

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/ring"
)

// Identity returns the member ID. A node saves its ID in the data directory, so that the ID
// survives a change of host name. --node-id can replace a saved ID only if the node has never been
// in contact with other members, because they identify the node by that ID.
func (o *Options) Identity() (string, error) {
	if !o.Node {
		return o.newIdentity()
	}
	file := filepath.Join(o.DataDir, nodeIDFile)
	data, err := os.ReadFile(file)
	id := strings.TrimSpace(string(data))
	switch {
	case err != nil && !errors.Is(err, os.ErrNotExist):
		return "", err
	case id != "" && (o.NodeID == "" || o.NodeID == id):
		return id, nil
	case id != "" && !o.IsStandalone():
		return "", settings.Usagef("the data directory %s belongs to node %q, not %q; use --node-id %s or another --data-dir", o.DataDir, id, o.NodeID, id)
	}
	if id, err = o.newIdentity(); err != nil {
		return "", err
	}
	return id, os.WriteFile(file, []byte(id+"\n"), 0o644)
}

// IsStandalone reports whether a node has run in the data directory but saved no other member.
func (o *Options) IsStandalone() bool {
	saved, err := member.FileState(filepath.Join(o.DataDir, MembershipFile)).Load()
	return err == nil && saved.Epoch > 0 && len(saved.Seeds) == 0
}

// newIdentity returns --node-id, or else the host name. For a gateway without a node, it adds a
// random suffix to the host name, because such gateways are transient and may share a host.
func (o *Options) newIdentity() (string, error) {
	id := o.NodeID
	if id == "" {
		host, err := os.Hostname()
		if err != nil {
			return "", settings.Usagef("cannot read the host name (%w); set --node-id", err)
		}
		id = host
		if !o.Node {
			suffix := "-gateway-" + strings.ToLower(rand.Text()[:6])
			id = host[:min(len(host), ring.MaxIDLen-len(suffix))] + suffix
		}
	}
	if err := o.Entry(id, "127.0.0.1:1").Check(); err != nil {
		return "", settings.Usagef("--node-id: %w", err)
	}
	return id, nil
}

// Seeds returns the addresses for discovering the cluster, and the flag that sets them.
func (o *Options) Seeds() (addrs []string, flag string) {
	if o.Gossips() {
		return o.Join, "--join"
	}
	if o.followsJoin {
		return o.ViewFrom, "--join"
	}
	return o.ViewFrom, "--view-from"
}

const nodeIDFile = "node-id"

// MembershipFile stores the epoch and the last known members in the data directory.
const MembershipFile = "members.json"
