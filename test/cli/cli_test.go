package cli

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/reserve"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// Each failure must print one line and no stack trace, and exit with status 2 for a usage error or
// 1 for a system error.
func TestStartupFailurePrintsAOneLineExplanation(t *testing.T) {
	t.Parallel()
	busy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { busy.Close() })
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	newer := filepath.Join(dir, "newer")
	config := filepath.Join(dir, "config.yaml")
	for name, content := range map[string]string{file: "", config: "http-addr: 127.0.0.1:0\nhtp-addr: oops\n", filepath.Join(newer, "format"): "999\n"} {
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	used := t.TempDir()
	harness.Serve(t, "--data-dir", used, "--offline", "--sumdb", "off")

	ports := []string{"--http-addr", "127.0.0.1:0", "--grpc-addr", "127.0.0.1:0", "--admin-addr", "127.0.0.1:0", "--gossip-addr", "127.0.0.1:0", "--sumdb", "off"}
	serve := func(args ...string) []string { return append(append([]string{"serve"}, ports...), args...) }
	tests := []struct {
		name   string
		env    []string
		args   []string
		status int
		want   string // part of the line on stderr
	}{
		{name: "unknown command", args: []string{"sreve"}, status: 2, want: `unknown command "sreve"`},
		{name: "unknown flag", args: []string{"serve", "--htp-addr", "x"}, status: 2, want: "did you mean --http-addr?"},
		{name: "argument", args: serve("extra"), status: 2, want: `"extra"`},
		{name: "bad address", args: []string{"serve", "--http-addr", "8080"}, status: 2, want: "host:port"},
		{name: "bad port", args: []string{"serve", "--offline", "--http-addr", "127.0.0.1:99999"}, status: 2, want: "65535"},
		{name: "bad level", args: serve("--log-level", "loud"), status: 2, want: "debug, info, warn"},
		{name: "bad format", args: serve("--log-format", "xml"), status: 2, want: "text or json"},
		{name: "bad sumdb", args: append(serve()[:9], "--offline", "--data-dir", dir, "--sumdb", "unknown.example.com"), status: 2, want: "unknown.example.com"},
		{name: "bad upstream", args: serve("--upstream", "ftp://mirror.example.com"), status: 2, want: "ftp"},
		{name: "bad environment", env: []string{"RINGMOD_OFFLINE=perhaps"}, args: serve(), status: 2, want: "RINGMOD_OFFLINE"},
		{name: "bad configuration", args: serve("--config", config), status: 2, want: `unknown key "htp-addr"`},
		{name: "non-loopback gRPC address", args: serve("--offline", "--grpc-addr", ":0"), status: 2, want: "loopback"},
		{name: "bad region", args: serve("--offline", "--region", "eu west"), status: 2, want: "region"},
		{name: "bad replicas", args: serve("--offline", "--replicas", "9"), status: 2, want: "--replicas"},
		{name: "bad node id", args: serve("--offline", "--data-dir", t.TempDir(), "--node-id", "a|b"), status: 2, want: "node id"},
		{name: "no configuration", args: serve("--config", filepath.Join(dir, "none")), status: 2, want: "no such file"},
		{name: "no go command", env: []string{"PATH=" + dir}, args: serve("--data-dir", dir), status: 2, want: "set --upstream"},
		{name: "certificate without key", args: serve("--tls-cert", file), status: 2, want: "--tls-key"},
		{name: "address in use", args: serve("--http-addr", busy.Addr().String(), "--offline"), status: 1, want: "in use by another process"},
		{name: "data directory is a file", args: serve("--offline", "--data-dir", file), status: 1, want: file},
		{name: "data directory in use", args: serve("--offline", "--data-dir", used), status: 1, want: "in use by another process"},
		{name: "data directory of a newer version", args: serve("--offline", "--data-dir", newer), status: 1, want: "newer"},
		{name: "warning followed by an error", env: []string{"NETRC=" + dir + "/none"}, args: serve("--upstream", "https://mirror.example.com", "--data-dir", filepath.Join(dir, "new"), "--auth-file", dir+"/none"), status: 2, want: "--auth-file"},
		{name: "data directory not writable", args: serve("--offline", "--data-dir", "/proc/ringmod"), status: 1, want: "/proc/ringmod"},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			status, stdout, stderr := harness.Run(t, test.env, test.args...)
			if status != test.status {
				t.Errorf("exit status %d, want %d", status, test.status)
			}
			if strings.Count(strings.TrimRight(stderr, "\n"), "\n") != 0 || !strings.Contains(stderr, test.want) {
				t.Errorf("stderr %q, want one line with %q", stderr, test.want)
			}
			if stdout != "" {
				t.Errorf("stdout %q, want nothing", stdout)
			}
		})
	}
}

func TestOwnAddressAsUpstreamIsRefused(t *testing.T) {
	t.Parallel()
	addr := reserve.Address(t)
	status, _, stderr := harness.Run(t, nil, "serve", "--http-addr", addr, "--grpc-addr", "127.0.0.1:0", "--admin-addr", "127.0.0.1:0", "--gossip-addr", "127.0.0.1:0",
		"--data-dir", t.TempDir(), "--upstream", "http://"+addr)
	if status != 2 || !strings.Contains(stderr, "points back") {
		t.Errorf("exit status %d, stderr %q, want 2 and an error that the upstream points back to this process", status, stderr)
	}
}

// If the user's GOPROXY already points to this gateway, the go command's default proxy becomes the
// upstream.
func TestOwnAddressInGOPROXYFallsBackToTheDefaultUpstream(t *testing.T) {
	t.Parallel()
	p := harness.ServeEnv(t, []string{"GOPROXY=http://127.0.0.1:1,direct", "RINGMOD_LOG_FORMAT=json"}, "--data-dir", t.TempDir())
	if got := p.Log(); strings.Contains(got, "points back") {
		t.Errorf("another address was mistaken for the gateway's own: %s", got)
	}
	p.Stop()
	addr := reserve.Address(t)
	p = harness.ServeEnv(t, []string{"GOPROXY=http://" + addr + ",direct"}, "--data-dir", t.TempDir(), "--http-addr", addr)
	p.Stop()
	if got, want := p.Log(), "using the go command's default as upstream"; !strings.Contains(got, want) {
		t.Errorf("the log %q does not contain %q", got, want)
	}
}

func TestFlagOverridesTheConfigFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	config := filepath.Join(dir, "ringmod.yaml")
	yaml := "data-dir: " + filepath.Join(dir, "from-file") + "\nnode-id: from-file\nsumdb: [off]\noffline: true\n"
	if err := os.WriteFile(config, []byte(yaml), 0o600); err != nil {
		t.Fatal(err)
	}
	p := harness.Serve(t, "--config", config, "--node-id", "from-flag")
	p.Stop()
	got, err := os.ReadFile(filepath.Join(dir, "from-file", "node-id"))
	if err != nil || string(got) != "from-flag\n" {
		t.Errorf("node-id file contains %q, %v, want from-flag", got, err)
	}
}

// Changing the node ID is allowed so that a standalone cache can later join a cluster whose
// certificates require specific node IDs.
func TestNodeIDCanChangeOnlyUntilTheNodeHasHadAPeer(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	harness.Serve(t, "--upstream", "off", "--data-dir", dir).Stop()
	node := []string{"node", "--upstream", "off", "--admin-addr", "127.0.0.1:0", "--grpc-addr", "127.0.0.1:0", "--gossip-addr", "127.0.0.1:0", "--data-dir"}
	n1 := harness.Start(t, nil, append(node, dir, "--node-id", "n1")...)
	n2 := harness.Start(t, nil, append(node, t.TempDir(), "--node-id", "n2", "--join", n1.Gossip)...)
	systest.Eventually(t, "n1 has saved n2 in members.json", func() bool {
		saved, err := os.ReadFile(filepath.Join(dir, "members.json"))
		return err == nil && strings.Contains(string(saved), n2.Gossip)
	})
	n1.Stop()
	n2.Stop()
	want := fmt.Sprintf("the data directory %s belongs to node %q, not %q", dir, "n1", "n3")
	if status, _, stderr := harness.Run(t, nil, append(node, dir, "--node-id", "n3")...); status != 2 || !strings.Contains(stderr, want) {
		t.Errorf("%d: %s, want %s", status, stderr, want)
	}
}

// The configuration file has gossip settings for the node and a view-from setting for the gateway.
// The gateway must use view-from and ignore the gossip settings.
func TestNodeAndGatewayCanShareAConfigFile(t *testing.T) {
	t.Parallel()
	gossip, grpc, config := reserve.Address(t), reserve.Address(t), filepath.Join(t.TempDir(), "config.yaml")
	text := fmt.Sprintf("join: [%s]\ngossip-addr: %s\nview-from: [%s]\ngrpc-addr: %s\nupstream: off\n", gossip, gossip, grpc, grpc)
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	harness.Start(t, nil, "node", "--config", config, "--admin-addr", "127.0.0.1:0", "--data-dir", t.TempDir())
	gateway := harness.Start(t, nil, "gateway", "--config", config, "--admin-addr", "127.0.0.1:0", "--http-addr", "127.0.0.1:0")
	systest.Eventually(t, "the gateway knows the node", func() bool { return gateway.Metric(`ringmod_members_up{role="node"`) == 1 })
}

func TestServerLogsItsMainSettingsAtStartup(t *testing.T) {
	t.Parallel()
	data, fake := t.TempDir(), upstreamtest.New(t)
	p := harness.Serve(t, "--data-dir", data, "--upstream", fake.URL, "--sumdb", fake.SumdbKey(), "--private", "*.corp.example.com")
	p.Stop()
	for _, want := range []string{
		`"upstream":"` + fake.URL, `"path":"` + data, `"database":"` + systest.SumdbName,
		`"modules":"*.corp.example.com"`, `"url":"` + p.URL(),
	} {
		if !strings.Contains(p.Log(), want) {
			t.Errorf("the log does not contain %s:\n%s", want, p.Log())
		}
	}
}

func TestVersionCommandPrintsToStdoutAndSucceeds(t *testing.T) {
	t.Parallel()
	status, stdout, stderr := harness.Run(t, nil, "version")
	if status != 0 || !strings.HasPrefix(stdout, "ringmod ") || stderr != "" {
		t.Errorf("ringmod version: status %d, stdout %q, stderr %q", status, stdout, stderr)
	}
}
