package compat

import (
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
)

// newUpstream returns a fake upstream and a list of targets to request from it: module files,
// documents and checksum database paths.
func newUpstream(t *testing.T) (fake *upstreamtest.Server, targets []string) {
	t.Helper()
	fake = upstreamtest.New(t,
		upstreamtest.Module{Path: "example.com/a", Version: "v1.0.0", Pad: 1 << 20}, upstreamtest.Module{Path: "example.com/a", Version: "v1.1.0"},
		upstreamtest.Module{Path: "example.com/Upper", Version: "v0.1.0", Pad: 10 << 10}, upstreamtest.Module{Path: "example.com/bad", Version: "v1.0.0"},
	)
	fake.Query("example.com/a", "main", "v1.1.0")
	for _, version := range []string{"example.com/a/@v/v1.0.0", "example.com/a/@v/v1.1.0", "example.com/!upper/@v/v0.1.0"} {
		targets = append(targets, version+".info", version+".mod", version+".zip")
	}
	return fake, append(targets, "example.com/a/@v/list", "example.com/a/@latest", "example.com/a/@v/main.info",
		"sumdb/"+fake.SumdbName()+"/lookup/example.com/a@v1.0.0", "sumdb/"+fake.SumdbName()+"/latest")
}

// run runs a command and fails the test unless it exits with status 0.
func run(t *testing.T, program string, args ...string) {
	t.Helper()
	if status, out, text := harness.RunProgram(t, program, nil, args...); status != 0 {
		t.Fatalf("%s: status %d\n%s%s", strings.Join(args, " "), status, out, text)
	}
}

// writeFile returns the path of a new private file with the given content.
func writeFile(t *testing.T, content string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// Every object and document in a release's data directory must be served without an upstream, and
// purged versions must stay purged.
func TestDataDirectoryOfAnOlderReleaseIsFullyReadable(t *testing.T) {
	t.Parallel()
	eachRelease(t, dataDirectoryIsFullyReadable)
}

func dataDirectoryIsFullyReadable(t *testing.T, program string) {
	t.Helper()
	fake, targets := newUpstream(t)
	dir := t.TempDir()
	old := harness.ServeProgram(t, program, nil, "--data-dir", dir, "--upstream", fake.URL, "--sumdb", fake.SumdbKey())
	const bad = "example.com/bad/@v/v1.0.0.mod"
	get(t, old, bad)
	stored := map[string]string{}
	for _, name := range targets {
		status, body := get(t, old, name)
		if status != http.StatusOK {
			t.Fatalf("release: %s: status %d, %s", name, status, body)
		}
		stored[name] = body
	}
	purge := []string{"purge", "example.com/bad@v1.0.0", "--reason", "leaked", "--addr", old.GRPC}
	if _, help, _ := harness.RunProgram(t, program, nil, "purge", "--help"); strings.Contains(help, "--include-go-mod") {
		purge = append(purge, "--include-go-mod") // releases without the flag always include it
	}
	run(t, program, purge...)
	old.Stop()

	maps.Copy(stored, contents(t, filepath.Join(dir, "objects")))
	current := harness.Serve(t, "--data-dir", dir, "--offline", "--sumdb", fake.SumdbKey())
	for name, body := range stored {
		wantBody(t, current, name, body)
	}
	if status, body := get(t, current, bad); status != http.StatusGone || !strings.Contains(body, "leaked") {
		t.Errorf("purged version: status %d, %s", status, body)
	}
	run(t, harness.Binary(t), "scrub", "--all", "--addr", current.GRPC)
	if got := current.Metric("ringmod_scrub_repairs_total"); got != 0 {
		t.Errorf("scrub treated %v objects as corrupt", got)
	}
}

func TestBundleFromAnOlderReleaseCanBeImportedOffline(t *testing.T) {
	t.Parallel()
	eachRelease(t, bundleIsImportedOffline)
}

func bundleIsImportedOffline(t *testing.T, program string) {
	t.Helper()
	fake, _ := newUpstream(t)
	bundle := filepath.Join(t.TempDir(), "bundle.tar")
	old := harness.ServeProgram(t, program, nil, "--data-dir", t.TempDir(), "--upstream", fake.URL, "--sumdb", fake.SumdbKey())
	run(t, program, "export", "--addr", old.GRPC, "--sumdb", fake.SumdbKey(), "--output", bundle, "example.com/a@v1.0.0", "example.com/Upper@v0.1.0")
	current := harness.Serve(t, "--data-dir", t.TempDir(), "--offline", "--sumdb", fake.SumdbKey())
	run(t, harness.Binary(t), "import", "--addr", current.GRPC, bundle)
	for name, module := range map[string]upstreamtest.Module{
		"example.com/a/@v/v1.0.0": {Path: "example.com/a", Version: "v1.0.0"}, "example.com/!upper/@v/v0.1.0": {Path: "example.com/Upper", Version: "v0.1.0"},
	} {
		wantBody(t, current, name+".info", string(fake.Info(module.Path, module.Version)))
		wantBody(t, current, name+".mod", string(fake.Mod(module.Path, module.Version)))
		wantBody(t, current, name+".zip", string(fake.Zip(module.Path, module.Version)))
	}
}

// operatorFiles holds configuration files as written for the released versions, by file name. $DIR
// stands for their directory.
var operatorFiles = map[string]string{
	"tokens":      "# who may read what\nteam secret-of-the-team example.com/a\nci secret-of-ci-builds *\n",
	"hooks":       "secret-of-the-hooks\n",
	"credentials": "git.example.com/team/*:\n  login: bot\n  password: secret-of-the-bot\ngit.example.com/ops:\n  token: secret-of-ops\n  host: [git.example.com]\n",
	"ringmod.yaml": `node-id: n1
region: eu
zone: eu-1
weight: 2
replicas: 3
disk-limit: 10GiB
private: git.example.com/*
credentials: $DIR/credentials
auth-file: $DIR/tokens
hook-secret-file: $DIR/hooks
gossip-key-file: $DIR/certs/gossip.key
peer-cert: $DIR/certs/node-n1.pem
peer-key: $DIR/certs/node-n1-key.pem
peer-ca: $DIR/certs/ca.pem
log-format: json
`,
}

func TestConfigFilesAndCertificatesOfAnOlderReleaseStillWork(t *testing.T) {
	t.Parallel()
	eachRelease(t, configFilesAndCertificatesStillWork)
}

func configFilesAndCertificatesStillWork(t *testing.T, program string) {
	t.Helper()
	fake, _ := newUpstream(t)
	dir := t.TempDir()
	for name, text := range operatorFiles {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(strings.ReplaceAll(text, "$DIR", dir)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	certs := filepath.Join(dir, "certs")
	run(t, program, "certs", certs, "--node", "n1", "--operator", "me")
	flags := []string{"--config", filepath.Join(dir, "ringmod.yaml"), "--data-dir", filepath.Join(dir, "data"), "--upstream", fake.URL, "--sumdb", fake.SumdbKey()}
	for _, program := range []string{program, harness.Binary(t)} {
		p := harness.ServeProgram(t, program, nil, flags...)
		for token, want := range map[string]int{"": http.StatusUnauthorized, "secret-of-the-team": http.StatusForbidden, "secret-of-ci-builds": http.StatusOK} {
			req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, p.URL()+"/example.com/!upper/@v/v0.1.0.mod", nil)
			if err != nil {
				t.Fatal(err)
			}
			if token != "" {
				req.SetBasicAuth("any", token)
			}
			resp, err := p.Client().Do(req)
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			if resp.StatusCode != want {
				t.Errorf("%s: token %q: status %d, want %d", program, token, resp.StatusCode, want)
			}
		}
		run(t, program, "status", "--addr", p.GRPC, "--peer-cert", filepath.Join(certs, "operator-me.pem"),
			"--peer-key", filepath.Join(certs, "operator-me-key.pem"), "--peer-ca", filepath.Join(certs, "ca.pem"))
		p.Stop()
	}
	run(t, harness.Binary(t), "certs", certs, "--node", "n2")
}
