package storage

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// exampleModule returns the module example.com/<name>, with goMod appended to its go.mod. The
// remaining arguments are pairs of a file name and its content.
func exampleModule(name, version, goMod string, files ...string) upstreamtest.Module {
	path := "example.com/" + name
	m := upstreamtest.Module{Path: path, Version: version, Files: map[string]string{
		"go.mod": "module " + path + "\n\ngo 1.21\n\n" + goMod + "\n", "p.go": "package p\n",
	}}
	for pair := range slices.Chunk(files, 2) {
		m.Files[pair[0]] = pair[1]
	}
	return m
}

// exportFiles runs "ringmod export" with args, and returns the bundle's path and the names of its
// files.
func exportFiles(t *testing.T, from *harness.Process, args ...string) (bundle string, names []string) {
	t.Helper()
	bundle = filepath.Join(t.TempDir(), "deps.tar")
	if status, out := from.Command(t.Context(), append([]string{"export", "-o", bundle}, args...)...); status != 0 {
		t.Fatalf("export %v: status %d\n%s", args, status, out)
	}
	rewriteBundle(t, bundle, func(name string, _ []byte) []byte {
		names = append(names, name)
		return nil
	})
	return bundle, names
}

// airGapped imports the bundle into a new offline process, and returns a go command that has an
// empty module cache and uses that process as its proxy.
func airGapped(t *testing.T, key, bundle string) *harness.Go {
	t.Helper()
	inside := harness.Serve(t, "--data-dir", t.TempDir(), "--offline", "--sumdb", key, "--log-level", "error")
	wantCommand(t, inside, 0, "", "import", bundle)
	return harness.NewGo(t, "GOPROXY="+inside.URL(), "GOSUMDB="+key, "GOFLAGS=-modcacherw", "GOWORK=", "GOBIN="+t.TempDir())
}

func TestGoInstallWorksOfflineFromABundle(t *testing.T) {
	t.Parallel()
	const main = "package main\n\nimport _ \"example.com/dep\"\n\nfunc main() {}\n"
	fake := upstreamtest.New(t,
		exampleModule("dep", "v1.0.0", ""),
		exampleModule("prog", "v1.0.0", "require example.com/dep v1.0.0", "p.go", main),
		exampleModule("tools/v2", "v2.0.0", "require example.com/dep v1.0.0", "cmd/x/main.go", main),
		exampleModule("lib", "v1.0.0", "require example.com/dep v1.0.0", "gen.go", "//go:build ignore\n\n"+main, "testdata/main.go", main),
	)
	outside := systest.ServeVerifying(t, fake, t.TempDir())
	for _, program := range []string{"example.com/prog@v1.0.0", "example.com/tools/v2/cmd/x@v2.0.0", "example.com/tools/v2/cmd/...@latest"} {
		bundle, _ := exportFiles(t, outside, program)
		airGapped(t, fake.SumdbKey(), bundle).Must("install", "-n", program)
	}
	if _, names := exportFiles(t, outside, "example.com/lib@v1.0.0"); slices.Contains(names, "example.com/dep/@v/v1.0.0.zip") {
		t.Errorf("the requirements of a library are included: %v", names)
	}
}

// The workspace needs two modules that the go.mod files of its modules "a" and "b" do not name:
//   - example.com/added: "b" upgrades lib to v1.1.0, whose package lib/sub imports it. Only "a"
//     imports lib/sub.
//   - example.com/behind: only the replacement directory ./local requires it.
func TestWorkspaceBuildsOfflineFromABundle(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t,
		exampleModule("lib", "v1.0.0", "", "sub/s.go", "package sub\n"),
		exampleModule("lib", "v1.1.0", "require (\nexample.com/added v1.0.0\n)", "sub/s.go", "package sub\n\nimport _ \"example.com/added\"\n"),
		exampleModule("added", "v1.0.0", "require example.com/unused v1.0.0"),
		exampleModule("unused", "v1.0.0", ""),
		exampleModule("behind", "v1.0.0", ""),
	)
	files := map[string]string{
		"go.work":      "go 1.21\n\nuse (\n./a\n./b\n)\n\nreplace example.com/local => ./local\n",
		"a/go.mod":     "module example.com/a\n\ngo 1.21\n\nrequire example.com/lib v1.0.0\n",
		"a/a.go":       "package a\n\nimport _ \"example.com/lib/sub\"\n",
		"b/go.mod":     "module example.com/b\n\ngo 1.21\n\nrequire (\nexample.com/lib v1.1.0\nexample.com/local v0.0.0\n)\n",
		"b/b.go":       "package b\n\nimport _ \"example.com/lib\"\n",
		"local/go.mod": "module example.com/local\n\ngo 1.21\n\nrequire example.com/behind v1.0.0\n",
	}
	dir := t.TempDir()
	writeTo := func(dir string) {
		for name, text := range files {
			name = filepath.Join(dir, name)
			if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	writeTo(dir)
	outside := systest.ServeVerifying(t, fake, t.TempDir())
	wantCommand(t, outside, 0, filepath.Join(dir, "go.work"), "warm", filepath.Join(dir, "a"))
	bundle, _ := exportFiles(t, outside, dir)
	g := airGapped(t, fake.SumdbKey(), bundle)
	writeTo(g.Dir)
	g.Must("build", "./a", "./b")
	g.Must("list", "-m", "all")
	g.Must("-C", "a", "mod", "tidy")
}

func TestBundleHasToolchainsOfChosenPlatforms(t *testing.T) {
	t.Parallel()
	const plan9, windows = "v0.0.1-go1.99.1.plan9-arm", "v0.0.1-go1.99.1.windows-arm64"
	fake := upstreamtest.New(t, exampleModule("dep", "v1.0.0", ""),
		upstreamtest.Module{Path: "golang.org/toolchain", Version: plan9}, upstreamtest.Module{Path: "golang.org/toolchain", Version: windows})
	outside := systest.ServeVerifying(t, fake, t.TempDir())
	goMod := filepath.Join(t.TempDir(), "go.mod")
	if err := os.WriteFile(goMod, []byte("module m\ngo 1.21\ntoolchain go1.99.1\nrequire example.com/dep v1.0.0\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	bundle, _ := exportFiles(t, outside, "--platform", "plan9/arm,windows/arm64,absent/arm", goMod)
	airGapped(t, fake.SumdbKey(), bundle).Must("mod", "download", "golang.org/toolchain@"+plan9, "golang.org/toolchain@"+windows)
	if _, names := exportFiles(t, outside, "--platform", "none", goMod); strings.Contains(strings.Join(names, " "), "toolchain") {
		t.Errorf("--platform none: %v", names)
	}
	wantCommand(t, outside, 0, "absent/arm", "warm", "--platform", "absent/arm", goMod)
	fake.Fault("golang.org/toolchain", upstreamtest.Fault{Status: http.StatusBadGateway})
	wantCommand(t, outside, 0, "go1.99.1", "warm", goMod)
	wantCommand(t, outside, 1, "go1.99.1", "warm", "--platform", "linux/mips", goMod)
	wantCommand(t, outside, 2, "--platform", "warm", "--platform", "linux", goMod)
}

func TestExportOfLatestSkipsRetractedVersions(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, exampleModule("a", "v1.0.0", ""), exampleModule("a", "v1.1.0", "retract v1.1.0"))
	_, names := exportFiles(t, systest.ServeVerifying(t, fake, t.TempDir()), "example.com/a@latest")
	for name, want := range map[string]bool{"a/@v/v1.0.0.zip": true, "a/@v/v1.1.0.mod": true, "a/@v/v1.1.0.zip": false} {
		if got := slices.Contains(names, "example.com/"+name); got != want {
			t.Errorf("%s is included: %v, want %v", name, got, want)
		}
	}
}

func TestBundleIncludesLatestGoModOnlyIfItRetractsVersions(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t,
		exampleModule("a", "v1.0.0", ""), exampleModule("a", "v1.1.0", "retract v1.0.0"),
		exampleModule("b", "v1.0.0", ""), exampleModule("b", "v1.1.0", ""),
	)
	_, names := exportFiles(t, systest.ServeVerifying(t, fake, t.TempDir()), "example.com/a@v1.0.0", "example.com/b@v1.0.0")
	for name, want := range map[string]bool{"a/@v/v1.1.0.mod": true, "a/@v/v1.1.0.info": true, "a/@v/v1.1.0.zip": false, "b/@v/v1.1.0.mod": false} {
		if got := slices.Contains(names, "example.com/"+name); got != want {
			t.Errorf("%s is included: %v, want %v", name, got, want)
		}
	}
}

func TestExportOfLatestFailsRatherThanPackARetractedVersion(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t,
		exampleModule("all", "v1.0.0", "retract v1.0.0"),
		exampleModule("unlisted", "v1.0.0", ""), exampleModule("unlisted", "v1.1.0", "retract v1.1.0"))
	fake.Fault("unlisted/@v/list", upstreamtest.Fault{Status: http.StatusInternalServerError})
	p := systest.ServeVerifying(t, fake, t.TempDir())
	for _, path := range []string{"example.com/all", "example.com/unlisted"} {
		wantCommand(t, p, 1, path, "export", "-o", filepath.Join(t.TempDir(), "bundle.tar"), path+"@latest")
	}
}
