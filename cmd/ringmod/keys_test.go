package main

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/spf13/cobra"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
)

func mustRun(t *testing.T, args ...string) {
	t.Helper()
	if exit, _, stderr := runCLI(t, args...); exit != 0 {
		t.Fatalf("%v: exit status %d: %s", args, exit, stderr)
	}
}

// initKeys runs init in a new directory, and returns a function that names a role's key file.
func initKeys(t *testing.T, args ...string) (dir string, key func(role string) string) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "keys")
	mustRun(t, append([]string{"init", dir}, args...)...)
	return dir, func(role string) string { return filepath.Join(dir, role+".key") }
}

func TestInitNeverReplacesKeys(t *testing.T) {
	t.Parallel()
	dir, key := initKeys(t)
	before := contents(t, dir)
	if got := changed(nil, before); !slices.Equal(got, []string{"gateway.key", "node.key", "operator.key"}) {
		t.Fatalf("created %v", got)
	}
	for _, test := range []struct {
		args []string
		exit int
	}{{nil, 0}, {[]string{"--cluster", "other"}, 2}, {[]string{"--from-certs"}, 2}, {[]string{"--addr", "https://n1"}, 2}} {
		if exit, _, stderr := runCLI(t, append([]string{"init", dir}, test.args...)...); exit != test.exit {
			t.Errorf("%v: exit status %d, want %d: %s", test.args, exit, test.exit, stderr)
		}
	}
	if err := os.Remove(key("node")); err != nil {
		t.Fatal(err)
	}
	if exit, _, _ := runCLI(t, "init", dir); exit != 1 || changed(before, contents(t, dir)) != nil {
		t.Errorf("with a key missing: exit status %d, changed %v", exit, changed(before, contents(t, dir)))
	}
}

func TestRotateChangesNothingWithoutTheClusterUnlessForced(t *testing.T) {
	t.Parallel()
	dir, _ := initKeys(t)
	before := contents(t, dir)
	if exit, _, _ := runCLI(t, "rotate", dir, "--addr", serveMember(t, nil)); exit != 1 || changed(before, contents(t, dir)) != nil {
		t.Errorf("exit status %d, changed %v", exit, changed(before, contents(t, dir)))
	}
	mustRun(t, "rotate", dir, "--force")
	if got := changed(before, contents(t, dir)); len(got) != 3 {
		t.Errorf("with --force: changed %v", got)
	}
}

func TestCertsRenewalUpdatesAnExistingMemberDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	mustRun(t, "certs", dir, "--node", "n1", "--folders")
	before := contents(t, filepath.Join(dir, "n1"))
	mustRun(t, "certs", dir, "--node", "n1,n2", "--renew")
	if got := changed(before, contents(t, filepath.Join(dir, "n1"))); !slices.Equal(got, []string{"node-key.pem", "node.pem"}) {
		t.Errorf("changed %v", got)
	}
	if got := contents(t, filepath.Join(dir, "n2")); len(got) > 0 {
		t.Errorf("created a directory for n2 with %d files", len(got))
	}
}

// readServer returns the settings of a server process after all sources and defaults are applied.
func readServer(t *testing.T, roles config.Roles, args ...string) (*options, error) {
	t.Helper()
	o, cmd := &options{Options: config.Options{Roles: roles}}, &cobra.Command{}
	rootCommand().AddCommand(cmd)
	o.bind(cmd.Flags())
	if err := cmd.ParseFlags(append(args, "--upstream", "off", "--sumdb", "off", "--private", "none")); err != nil {
		t.Fatal(err)
	}
	return o, o.read(cmd)
}

func TestClusterKeySuppliesTheNamePortsAndListenAddresses(t *testing.T) {
	t.Parallel()
	_, key := initKeys(t, "--cluster", "prod")
	const join = "--join=n1,192.0.2.1,2001:db8::1,[2001:db8::2],n2:8083,n3:9000"
	node, err := readServer(t, config.Roles{Node: true}, "--cluster-key-file", key("node"), join)
	want := []string{"n1:8083", "192.0.2.1:8083", "[2001:db8::1]:8083", "[2001:db8::2]:8083", "n2:8083", "n3:9000"}
	if err != nil || node.Cluster != "prod" || node.GRPCAddr != ":8082" || node.GossipAddr != ":8083" || !slices.Equal(node.Join, want) {
		t.Errorf("node: got cluster %s, %s, %s, seeds %v, error %v", node.Cluster, node.GRPCAddr, node.GossipAddr, node.Join, err)
	}
	gateway, err := readServer(t, config.Roles{Gateway: true}, "--cluster-key-file", key("gateway"), join)
	want = []string{"n1:8082", "192.0.2.1:8082", "[2001:db8::1]:8082", "[2001:db8::2]:8082", "n2:8082", "n3:9000"}
	if err != nil || gateway.Gossips() || !slices.Equal(gateway.ViewFrom, want) || gateway.HTTPAddr != "127.0.0.1:8080" {
		t.Errorf("gateway: got seeds %v, %s, error %v", gateway.ViewFrom, gateway.HTTPAddr, err)
	}
	if node, err = readServer(t, config.Roles{Node: true}, "--cluster-key-file", key("node"), "--grpc-addr", "127.0.0.2:0"); err != nil || node.GossipAddr != "127.0.0.2:8083" {
		t.Errorf("with --grpc-addr: gossip on %s, error %v", node.GossipAddr, err)
	}
	if _, err := readServer(t, config.Roles{Node: true}, "--join", "n1"); err == nil {
		t.Error("without a key, --join needs no port")
	}
}

//nolint:paralleltest // it sets variables
func TestDefaultCredentialFilesAreUsedOnlyIfTheyExist(t *testing.T) {
	dir := t.TempDir()
	for name, file := range map[string]string{"CLUSTER_KEY_FILE": "node.key", "PEER_CERT": "cert", "PEER_KEY": "key", "PEER_CA": "ca", "GOSSIP_KEY_FILE": "gossip"} {
		t.Setenv("RINGMOD_DEFAULT_"+name, filepath.Join(dir, file))
	}
	read := func() (*options, error) { return readServer(t, config.Roles{Node: true}) }
	if o, err := read(); err == nil || o.ClusterKeyFile == "" {
		t.Errorf("with no file: got the key %q and the error %v, want an error about the key", o.ClusterKeyFile, err)
	}
	cert, gossip := filepath.Join(dir, "cert"), filepath.Join(dir, "gossip")
	if err := errors.Join(os.WriteFile(cert, nil, 0o600), os.WriteFile(gossip, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	if o, err := read(); err != nil || o.ClusterKeyFile != "" || o.PeerCA == "" {
		t.Errorf("with a certificate: got the key %q and the CA %q, error %v", o.ClusterKeyFile, o.PeerCA, err)
	}
	mustRun(t, "init", dir, "--from-certs")
	if o, err := read(); err != nil || o.ClusterKeyFile == "" || o.PeerCA == "" || o.GossipKeyFile == "" {
		t.Errorf("with both: got the key %q and the CA %q, error %v", o.ClusterKeyFile, o.PeerCA, err)
	}
	if err := errors.Join(os.Remove(cert), os.Remove(gossip)); err != nil {
		t.Fatal(err)
	}
	if o, err := read(); err != nil || o.ClusterKeyFile == "" || o.PeerCert+o.PeerKey+o.PeerCA+o.GossipKeyFile != "" {
		t.Errorf("with a key: got the key %q and the CA %q, error %v", o.ClusterKeyFile, o.PeerCA, err)
	}
}

func TestAdminCommandsUseTheProfileUnlessOverridden(t *testing.T) {
	home := t.TempDir()
	for _, name := range []string{"HOME", "XDG_CONFIG_HOME", "AppData"} {
		t.Setenv(name, home)
	}
	t.Setenv("RINGMOD_PROFILE", "")
	_, key := initKeys(t, "--addr", "n1,n2:9000")
	initKeys(t, "--addr", "other") // must not replace the profile
	second := t.TempDir()
	for name, text := range map[string]string{"beside.yaml": "addr: n3\r\n", "relative.yaml": "cluster-key-file: k/op.key\n", "typo.yaml": "adr: n3\n", "operator.key": ""} {
		if err := os.WriteFile(filepath.Join(second, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	profile := func(name string) []string { return []string{"--profile", filepath.Join(second, name)} }
	for _, test := range []struct {
		args      []string
		addr, key string // the first address; empty for an error
	}{
		{nil, "n1:8082", key("operator")},
		{[]string{"--addr", "n9"}, "n9:8082", key("operator")},
		{[]string{"--cluster-key-file", "mine.key"}, "n1:8082", "mine.key"},
		{[]string{"--addr", "n9:1", "--peer-cert", "c", "--peer-key", "k", "--peer-ca", "a"}, "n9:1", ""},
		{[]string{"--profile", "off"}, "127.0.0.1:8082", ""},
		{profile("beside.yaml"), "n3:8082", filepath.Join(second, "operator.key")},
		{profile("relative.yaml"), "127.0.0.1:8082", filepath.Join(second, "k", "op.key")},
		{profile("typo.yaml"), "", ""},
		{profile("missing.yaml"), "", ""},
	} {
		c := &admincmd.Client{}
		cmd := bindClient(&cobra.Command{}, c)
		rootCommand().AddCommand(cmd)
		if err := cmd.ParseFlags(test.args); err != nil {
			t.Fatal(err)
		}
		err := cmd.PreRunE(cmd, nil)
		if (err != nil) != (test.addr == "") || err == nil && (c.Addrs()[0] != test.addr || c.ClusterKeyFile != test.key) {
			t.Errorf("%v: got %v with the key %q, error %v", test.args, c.Addrs(), c.ClusterKeyFile, err)
		}
	}
}
