package daemon

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/node/member"
)

const nodeIDFile = "node-id"

// identity returns the member's id. A node keeps its own in the data folder, where it stays the same
// when the host is renamed. It takes another one until it has met other nodes, which know it by its id.
func (o *Options) identity() (string, error) {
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
	case id != "" && !o.isStandalone():
		return "", settings.Usagef("the data directory %s belongs to node %q, not %q; use --node-id %s or another --data-dir", o.DataDir, id, o.NodeID, id)
	}
	if id, err = o.newIdentity(); err != nil {
		return "", err
	}
	return id, os.WriteFile(file, []byte(id+"\n"), 0o644)
}

// isAlone reports whether the node of the data folder has run, and has met no other one.
func (o *Options) isStandalone() bool {
	saved, err := member.FileState(filepath.Join(o.DataDir, membershipFile)).Load()
	return err == nil && saved.Epoch > 0 && len(saved.Seeds) == 0
}

// newIdentity is the id that was given, or one from the host's name. Gateways
// come and go, several on a host: theirs is drawn anew at each start.
func (o *Options) newIdentity() (string, error) {
	id := o.NodeID
	if id == "" {
		host, err := os.Hostname()
		if err != nil {
			return "", settings.Usagef("cannot read the host name (%w); set --node-id", err)
		}
		if id = host; !o.Node {
			id += "-gateway-" + strings.ToLower(rand.Text()[:6])
		}
	}
	if err := o.member(id, "127.0.0.1:1").Check(); err != nil {
		return "", settings.Usagef("--node-id: %w", err)
	}
	return id, nil
}
