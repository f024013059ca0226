package cli

import (
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// After "ringmod warm", the go command must be able to download and verify the modules from an
// offline server. A second warm run must fetch nothing, and warm must list any files that it cannot
// fetch.
func TestWarmedModulesAreAvailableOffline(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t,
		upstreamtest.Module{Path: "example.com/a", Version: "v1.0.0", Files: map[string]string{"go.mod": "module example.com/a\n\ngo 1.21\n\nrequire example.com/b v1.0.0\n"}},
		upstreamtest.Module{Path: "example.com/b", Version: "v1.0.0"},
		upstreamtest.Module{Path: "example.com/b", Version: "v1.1.0"},
	)
	dir := t.TempDir()
	goMod := filepath.Join(t.TempDir(), "go.mod")
	text := "module example.com/main\n\ngo 1.21\n\nrequire (\n\texample.com/a v1.0.0\n\texample.com/b v1.1.0 // indirect\n)\n"
	if err := os.WriteFile(goMod, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	p := systest.ServeVerifying(t, fake, dir)
	for _, want := range []string{"fetched", " 0 fetched (0B)"} {
		status, out, stderr := harness.Run(t, nil, "warm", "--addr", p.GRPC, "--sumdb", fake.SumdbKey(), goMod)
		if status != 0 || !strings.Contains(out, want) || !strings.Contains(out, "0 failed") {
			t.Errorf("status %d, %s%s, want %q", status, out, stderr, want)
		}
	}
	if got := fake.Count(".zip"); got != 2 {
		t.Errorf("upstream was asked for %d zips, want 2", got)
	}
	status, out, stderr := harness.Run(t, nil, "warm", "--addr", p.GRPC, "--sumdb", fake.SumdbKey(), "example.com/none@v1.0.0", "example.com/a@v1.0.0")
	if status != 1 || !strings.Contains(out, "example.com/none/@v/v1.0.0.zip: ") || !strings.Contains(stderr, "4 files could not be fetched") {
		t.Errorf("status %d, %s%s, want the files that are missing", status, out, stderr)
	}
	p.Stop()

	offline := harness.Serve(t, "--data-dir", dir, "--offline", "--upstream", fake.URL, "--sumdb", fake.SumdbKey(), "--log-level", "error")
	g := harness.NewGo(t, "GOPROXY="+offline.URL(), "GOSUMDB="+fake.SumdbKey())
	g.Write("go.mod", text)
	g.Must("mod", "download", "all")
	resp, err := offline.Client().Get(offline.URL() + "/example.com/b/@v/v1.0.0.zip")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if body, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusNotFound {
		t.Errorf("the zip of an unselected version: %d, %s, want 404", resp.StatusCode, body)
	}
}

func TestWarmNamesEachFileThatDiffersFromGoSumAndItsCause(t *testing.T) {
	t.Parallel()
	const pointer = "version https://git-lfs.github.com/spec/v1\noid sha256:0\nsize 7\n"
	module := func(name, picture string) upstreamtest.Module {
		return upstreamtest.Module{Path: "example.com/" + name, Version: "v1.0.0", Files: map[string]string{"logo.png": picture}}
	}
	original := upstreamtest.New(t, module("lfs", "picture"), module("moved", "picture"), module("same", pointer))
	g := harness.NewGo(t, "GOPROXY="+original.URL, "GOSUMDB=off")
	g.Write("go.mod", "module app\n")
	g.Must("get", "example.com/lfs@v1.0.0", "example.com/moved@v1.0.0", "example.com/same@v1.0.0")

	served := upstreamtest.New(t, module("lfs", pointer), module("moved", "other"), module("same", pointer))
	p := harness.Serve(t, "--upstream", served.URL, "--sumdb", "off", "--log-level", "error")
	for _, args := range [][]string{{"--addr", p.GRPC, "go.sum"}, {"--addr", p.GRPC, "go.mod"}, {"--gateway", p.URL(), "go.sum"}} {
		status, out, stderr := harness.Run(t, nil, "warm", "--json", "--sumdb", "off", "--platform", "none", args[0], args[1], filepath.Join(g.Dir, args[2]))
		causes := map[string]string{}
		for line := range strings.Lines(out) {
			var file struct{ Target, Result, Error string }
			if json.Unmarshal([]byte(line), &file) == nil && file.Result == "differs" {
				causes[file.Target] = file.Error
			}
		}
		lfs, moved := causes["example.com/lfs/@v/v1.0.0.zip"], causes["example.com/moved/@v/v1.0.0.zip"]
		if status != 1 || len(causes) != 2 || !strings.Contains(lfs, "logo.png is a Git LFS pointer") || !strings.Contains(moved, "moved, ") {
			t.Errorf("%q: status %d, differences %q: %s", args, status, causes, stderr)
		}
	}
}

func TestWarmAndRulesCheckCoverWhatGoModDownloadFetchesInAWorkspace(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, upstreamtest.Module{Path: "example.com/extra", Version: "v1.0.0"}, upstreamtest.Module{
		Path: "example.com/lib", Version: "v1.0.0", Files: map[string]string{"go.mod": "module example.com/lib\n\ngo 1.21\n\nrequire example.com/extra v1.0.0\n"},
	})
	p := systest.ServeVerifying(t, fake, t.TempDir())
	g := harness.NewGo(t, "GOPROXY="+p.URL()+"/cached-only", "GOSUMDB=off", "GOFLAGS=-modcacherw", "GOWORK=")
	g.Write("go.mod", "module example.com/main\n\ngo 1.21\n\nrequire example.com/lib v1.0.0\n")
	g.Write("go.work", "go 1.21\n\nuse .\n")
	g.Write("rules", "rules: [{modules: example.com/extra, deny: unmaintained}]\n")
	work, rules := filepath.Join(g.Dir, "go.work"), filepath.Join(g.Dir, "rules")

	if status, out, stderr := harness.Run(t, nil, "warm", "--addr", p.GRPC, "--platform", "none", work); status != 0 {
		t.Fatalf("warm: status %d: %s%s", status, out, stderr)
	}
	g.Must("mod", "download")

	env := []string{"GOMODCACHE=" + t.TempDir(), "GOPROXY=off"}
	if status, out, stderr := harness.Run(t, env, "rules", "check", "--rules", rules, "--gateway", p.URL(), work); status != 3 {
		t.Errorf("rules check: status %d, want a denial: %s%s", status, out, stderr)
	}
	if status, out, stderr := harness.Run(t, env, "rules", "check", "--rules", rules, work); status != 1 {
		t.Errorf("rules check without any go.mod: status %d, want a partial result: %s%s", status, out, stderr)
	}
	env[0] = "GOMODCACHE=" + g.ModCache
	if status, out, stderr := harness.Run(t, env, "rules", "check", "--rules", rules, work); status != 3 {
		t.Errorf("rules check with a module cache: status %d, want a denial: %s%s", status, out, stderr)
	}
}

// warmFetches runs warm, and returns the sizes of the files that it reports as fetched.
func warmFetches(t *testing.T, args ...string) map[string]int {
	t.Helper()
	status, out, stderr := harness.Run(t, nil, append([]string{"warm", "--json", "--platform", "none"}, args...)...)
	if status != 0 {
		t.Fatalf("status %d: %s%s", status, out, stderr)
	}
	sizes := map[string]int{}
	for line := range strings.Lines(out) {
		var file struct {
			Target, Result string
			Bytes          int
		}
		if err := json.Unmarshal([]byte(line), &file); err != nil {
			t.Fatal(err)
		}
		if file.Result == "fetched" {
			sizes[file.Target] = file.Bytes
		}
	}
	return sizes
}

func TestWarmReportsAsFetchedExactlyTheFilesThatWereMissing(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(*testing.T, *upstreamtest.Server) (flag string){
		"server": func(t *testing.T, fake *upstreamtest.Server) string {
			t.Helper()
			return "--addr=" + systest.ServeVerifying(t, fake, t.TempDir()).GRPC
		},
		"cluster": func(t *testing.T, fake *upstreamtest.Server) string {
			t.Helper()
			c, _ := systest.StartCluster(t, fake, 3, 0, "--sumdb", fake.SumdbKey())
			return "--addr=" + c.Member("n1").GRPC
		},
		"gateway": func(t *testing.T, fake *upstreamtest.Server) string {
			t.Helper()
			return "--gateway=" + systest.ServeVerifying(t, fake, t.TempDir()).URL()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			present := upstreamtest.Module{Path: "example.com/present", Version: "v1.0.0", Pad: 1 << 20}
			lib := upstreamtest.Module{Path: "example.com/lib", Version: "v1.0.0", Pad: 1 << 20}
			tool := upstreamtest.Module{Path: "example.com/tool", Version: "v1.0.0", Pad: 1 << 20, Files: map[string]string{
				"go.mod":  "module example.com/tool\n\ngo 1.21\n\nrequire (\n\texample.com/lib v1.0.0\n\texample.com/present v1.0.0\n)\n",
				"main.go": "package main\n",
			}}
			fake := upstreamtest.New(t, present, lib, tool)
			flag, database := start(t, fake), "--sumdb="+fake.SumdbKey()
			warmFetches(t, flag, database, "example.com/present@v1.0.0")

			got := warmFetches(t, flag, database, "example.com/tool@v1.0.0")
			for _, m := range []upstreamtest.Module{lib, tool} {
				for file, content := range harness.Files(fake, m) {
					if got[file] != len(content) {
						t.Errorf("%s: %d bytes fetched, want %d", file, got[file], len(content))
					}
				}
				if proof := "sumdb/" + fake.SumdbName() + "/lookup/" + m.Path + "@" + m.Version; got[proof] == 0 {
					t.Errorf("%s is not reported as fetched", proof)
				}
			}
			if len(got) != 8 {
				t.Errorf("fetched %v, want 4 files each of lib and tool", got)
			}
			if again := warmFetches(t, flag, database, "example.com/tool@v1.0.0"); len(again) > 0 {
				t.Errorf("the second run fetched %v", again)
			}
		})
	}
}
