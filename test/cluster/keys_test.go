package cluster

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/test/harness"
)

// keyedCluster is the name of the clusters that use keys or certificates.
const keyedCluster = "safe"

// keyDir is a directory that "ringmod init" has written, or a copy of one.
type keyDir string

func initKeys(t *testing.T, flags ...string) keyDir {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "keys")
	if status, _, stderr := harness.Run(t, nil, append([]string{"init", dir, "--cluster", keyedCluster}, flags...)...); status != 0 {
		t.Fatalf("ringmod init exited with status %d: %s", status, stderr)
	}
	return keyDir(dir)
}

// makeCerts returns a directory with a CA, a gossip key and certificates for n1, n2, g1, g2 and
// whoever else the flags name.
func makeCerts(t *testing.T, flags ...string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "certs")
	args := []string{"certs", dir, "--cluster", keyedCluster, "--node", "n1", "--node", "n2", "--gateway", "g1", "--gateway", "g2"}
	if status, _, stderr := harness.Run(t, nil, append(args, flags...)...); status != 0 {
		t.Fatalf("ringmod certs exited with status %d: %s", status, stderr)
	}
	return dir
}

func (d keyDir) file(role identity.Role) string { return filepath.Join(string(d), string(role)+".key") }

func (d keyDir) flags(role identity.Role) []string {
	return []string{"--cluster-key-file", d.file(role)}
}

func (d keyDir) read(t *testing.T, role identity.Role) []byte {
	t.Helper()
	data, err := os.ReadFile(d.file(role))
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// copyTo overwrites the role's key in another directory in place, as scp does.
func (d keyDir) copyTo(t *testing.T, to keyDir, role identity.Role) {
	t.Helper()
	if err := os.WriteFile(to.file(role), d.read(t, role), 0o600); err != nil {
		t.Fatal(err)
	}
}

// snapshot returns a copy of d that later rotations do not change.
func (d keyDir) snapshot(t *testing.T) keyDir {
	t.Helper()
	to := keyDir(t.TempDir())
	for _, role := range allRoles() {
		d.copyTo(t, to, role)
	}
	return to
}

func allRoles() []identity.Role {
	return []identity.Role{identity.Gateway, identity.Node, identity.Operator}
}

// newSecureCluster returns an empty cluster whose members need a key or certificates.
func newSecureCluster(t *testing.T, flags ...string) *harness.Cluster {
	t.Helper()
	return harness.NewCluster(t, append([]string{"--insecure=false", "--cluster", keyedCluster}, flags...)...)
}

// keyedGateway describes a gateway that joins through gRPC addresses. It has no upstream, so it
// cannot hide the loss of its connections to the nodes.
func keyedGateway(name string, keys keyDir, seeds ...string) harness.Spec {
	s := harness.Spec{Name: name, Flags: append(keys.flags(identity.Gateway), "--upstream", "off")}
	s.ViewFrom = []string{} // keeps the harness from adding gossip flags
	for _, seed := range seeds {
		s.Flags = append(s.Flags, "--join", seed)
	}
	return s
}

// nodeAddrs returns the gRPC addresses of the running nodes.
func nodeAddrs(c *harness.Cluster) []string {
	var addrs []string
	for _, p := range c.Running() {
		if p.GRPC != "" {
			addrs = append(addrs, p.GRPC)
		}
	}
	return addrs
}
