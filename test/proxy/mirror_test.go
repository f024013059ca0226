package proxy

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// goSettings returns an environment with the given go command settings. The user's own go env file,
// GOSUMDB, GOPRIVATE, GONOPROXY and GONOSUMDB have no effect in it.
func goSettings(dir string, settings ...string) []string {
	return append([]string{"GOENV=" + filepath.Join(dir, "env"), "GOSUMDB=off", "GOPRIVATE=", "GONOPROXY=", "GONOSUMDB="}, settings...)
}

func TestPreviousUpstreamIsKeptWhenGOPROXYPointsToRingmodItself(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, upstreamtest.Module{Path: "corp.test/m", Version: "v1.0.0"})
	config, data := t.TempDir(), t.TempDir()
	first := harness.ServeEnv(t, goSettings(config, "GOPROXY="+fake.URL), "--data-dir", data)
	first.Stop()
	addr := first.HTTP
	check := func(p *harness.Process) {
		t.Helper()
		defer p.Stop()
		if got, err := systest.Fetch(t, "http://"+addr+"/corp.test/m/@v/v1.0.0.mod"); err != nil || got.Status != http.StatusOK {
			t.Errorf("got %d %q, %v", got.Status, got.Body, err)
		}
	}
	check(harness.ServeEnv(t, goSettings(config, "GOPROXY=http://"+addr), "--data-dir", data, "--http-addr", addr))

	harness.ServeEnv(t, goSettings(config, "GOPROXY="+fake.URL), "--data-dir", t.TempDir(), "--http-addr", addr).Stop()
	for _, list := range []string{"http://" + addr + "/,off", "http://" + strings.Replace(addr, "127.0.0.1", "localhost", 1) + "|direct"} {
		env := goSettings(config, "GOPROXY="+list)
		check(harness.ServeEnv(t, env, "--data-dir", t.TempDir(), "--http-addr", addr))
		check(harness.Start(t, env, "dev", "--nodes", "1", "--http-addr", addr, "--grpc-addr", "127.0.0.1:0", "--admin-addr", "127.0.0.1:0"))
	}
}

func TestGONOSUMDBModulesAreNotLookedUpInTheChecksumDatabase(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, upstreamtest.Module{Path: "corp.test/m", Version: "v1.0.0"}, upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0"})
	p := harness.ServeEnv(t, goSettings(t.TempDir(), "GOPROXY="+fake.URL, "GOSUMDB="+fake.SumdbKey(), "GONOSUMDB=corp.test"), "--data-dir", t.TempDir())
	for path, want := range map[string]int{
		"corp.test/m/@v/v1.0.0.zip":                                 http.StatusOK,
		"example.com/m/@v/v1.0.0.zip":                               http.StatusOK,
		"sumdb/" + systest.SumdbName + "/lookup/corp.test/m@v1.0.0": http.StatusForbidden,
	} {
		if got, err := systest.Fetch(t, p.URL()+"/"+path); err != nil || got.Status != want {
			t.Errorf("%s: got %d, %v, want %d", path, got.Status, err, want)
		}
	}
	if fake.Count("/lookup/corp.test/m@v1.0.0") > 0 || fake.Count("/lookup/example.com/m@v1.0.0") == 0 {
		t.Errorf("want a lookup of the public module only, got %q", fake.Requests())
	}
}

func TestOversizedSettingsFilesAreRefused(t *testing.T) {
	t.Parallel()
	huge := filepath.Join(t.TempDir(), "huge")
	if err := os.WriteFile(huge, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(huge, 65<<20); err != nil {
		t.Fatal(err)
	}
	for _, flags := range [][]string{
		{"--config", huge},
		{"--auth-file", huge},
		{"--credentials", huge},
		{"--hook-secret-file", huge},
		{"--tls-cert", huge, "--tls-key", huge},
		{"--peer-cert", huge, "--peer-key", huge, "--peer-ca", huge},
	} {
		status, _, stderr := harness.Run(t, nil, append([]string{
			"serve", "--upstream", "off", "--data-dir", t.TempDir(),
			"--http-addr", "127.0.0.1:0", "--grpc-addr", "127.0.0.1:0", "--gossip-addr", "127.0.0.1:0", "--admin-addr", "127.0.0.1:0",
		}, flags...)...)
		if status == 0 || !strings.Contains(stderr, huge) || !strings.Contains(stderr, "iB") {
			t.Errorf("%s: exit status %d, %q, want an error with the file and its limit", flags[0], status, stderr)
		}
	}
}
