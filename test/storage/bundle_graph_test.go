package storage

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// goModRequiring returns the go.mod of example.com/NAME. Each requirement is "NAME VERSION".
func goModRequiring(name, goVersion string, requirements ...string) string {
	var text strings.Builder
	fmt.Fprintf(&text, "module example.com/%s\ngo %s\n", name, goVersion)
	for _, r := range requirements {
		fmt.Fprintf(&text, "require example.com/%s\n", r)
	}
	return text.String()
}

func programRequiring(name, version, goVersion string, requirements ...string) upstreamtest.Module {
	return upstreamtest.Module{Path: "example.com/" + name, Version: version, Files: map[string]string{
		"go.mod": goModRequiring(name, goVersion, requirements...), "main.go": "package main\nfunc main() {}\n",
	}}
}

// Each project selects lib v1.1.0, and has v1.0.0, which does not exist, somewhere in its graph.
func TestExportNeedsAMissingGoModOnlyIfTheGoCommandDoes(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	local := programRequiring("local", "v1.0.0", "1.21")
	local.Files["go.mod"] += "require sibling v0.0.0\nreplace sibling => ../sibling\n"
	fake.Add(local,
		programRequiring("lib", "v1.1.0", "1.21"),
		programRequiring("pruned", "v0.9.0", "1.21"),
		programRequiring("pruned", "v1.0.0", "1.21", "lib v1.0.0"),
		programRequiring("raises", "v1.0.0", "1.21", "pruned v1.0.0"),
		programRequiring("old", "v1.0.0", "1.16", "pruned v1.0.0"))
	p := systest.ServeVerifying(t, fake, t.TempDir())
	app := func(goVersion, requirement string) string {
		return goModRequiring("app", goVersion, "lib v1.1.0", requirement)
	}
	for name, test := range map[string]struct {
		goMod, member string
		status        int
	}{
		"pruned":              {goMod: app("1.21", "pruned v1.0.0")},
		"tool":                {goMod: app("1.24", "pruned v1.0.0") + "tool example.com/pruned\n"},
		"path without a host": {goMod: app("1.21", "local v1.0.0")},
		"old main module":     {goMod: app("1.16", "pruned v1.0.0"), status: 1},
		"old dependency":      {goMod: app("1.21", "old v1.0.0"), status: 1},
		"workspace":           {goMod: app("1.21", "pruned v1.0.0"), member: goModRequiring("member", "1.21")},
		"raised in workspace": {goMod: app("1.21", "pruned v0.9.0"), member: goModRequiring("member", "1.21", "raises v1.0.0"), status: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g, project := harness.NewGo(t, "GOPROXY="+p.URL(), "GOSUMDB="+fake.SumdbKey(), "GOFLAGS=-modcacherw", "GOWORK="), "go.mod"
			g.Write(project, test.goMod)
			if test.member != "" {
				project = "go.work"
				g.Write(project, "go 1.21\nuse .\nuse ./member\n")
				if err := os.Mkdir(filepath.Join(g.Dir, "member"), 0o700); err != nil {
					t.Fatal(err)
				}
				g.Write("member/go.mod", test.member)
			}
			if out, err := g.Run("mod", "download"); (err == nil) != (test.status == 0) {
				t.Fatalf("go mod download: %v\n%s", err, out)
			}
			project = filepath.Join(g.Dir, project)
			wantCommand(t, p, test.status, "", "warm", "--platform", "none", project)
			wantCommand(t, p, test.status, "", "export", "--platform", "none", "-o", filepath.Join(g.Dir, "deps.tar"), project)
		})
	}
}

func TestPurgeOfAPublicVersionLetsProjectsUpgradeAndExport(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	fake.Add(programRequiring("lib", "v1.0.0", "1.21"), programRequiring("lib", "v1.1.0", "1.21"), programRequiring("old", "v1.0.0", "1.16", "lib v1.0.0"))
	p := systest.ServeVerifying(t, fake, t.TempDir(), "--archive", "file://"+t.TempDir())
	wantStatus := func(ext string, want int) {
		t.Helper()
		if got, _, err := systest.Get(p, "example.com/lib/@v/v1.0.0"+ext); got != want {
			t.Errorf("%s: got %d, %v, want %d", ext, got, err, want)
		}
	}
	wantCommand(t, p, 0, "GO_MOD_OUTCOME_SERVED", "purge", "--json", "example.com/lib@v1.0.0")
	if requests := strings.Join(fake.Requests(), " "); strings.Contains(requests, "example.com/lib") {
		t.Errorf("the purge revealed the version to upstream: %s", requests)
	}
	g := harness.NewGo(t, "GOPROXY="+p.URL(), "GOSUMDB="+fake.SumdbKey())
	g.Write("go.mod", goModRequiring("app", "1.21", "lib v1.0.0", "old v1.0.0"))
	g.Must("get", "example.com/lib@latest")
	g.Must("mod", "download")
	wantCommand(t, p, 0, "", "export", "--platform", "none", "-o", filepath.Join(g.Dir, "deps.tar"), g.Dir)
	wantStatus(".info", http.StatusGone)
	wantStatus(".zip", http.StatusGone)
	if _, list, err := systest.Get(p, "example.com/lib/@v/list"); list != "v1.1.0\n" {
		t.Errorf("the list is %q, %v", list, err)
	}
	wantCommand(t, p, 0, "", "purge", "--include-go-mod", "example.com/lib@v1.0.0")
	wantStatus(".mod", http.StatusGone)
	wantCommand(t, p, 0, "", "purge", "--lift", "example.com/lib@v1.0.0")
	wantStatus(".mod", http.StatusOK)
	wantStatus(".zip", http.StatusOK)
}
