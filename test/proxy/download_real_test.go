package proxy

import (
	"encoding/json"
	"flag"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

var moreProjects = flag.String("projects", "", "additional MODULE@VERSION projects for TestRealProjectsGetTheSameModuleCacheAsWithGoModDownload, separated by spaces; + joins a workspace")

func TestRealProjectsGetTheSameModuleCacheAsWithGoModDownload(t *testing.T) { //nolint:paralleltest // needs exclusive use of the machine
	upstream := strings.FieldsFunc(realUpstream(t), func(r rune) bool { return r == ',' || r == '|' })[0]
	gateway := harness.Serve(t, "--upstream", upstream, "--data-dir", t.TempDir())
	for _, project := range append([]string{
		"github.com/sirupsen/logrus@v1.9.3",                              // go 1.13, an unpruned graph
		"github.com/Masterminds/sprig/v3@v3.3.0",                         // uppercase paths
		"github.com/junegunn/fzf@v0.56.3+github.com/spf13/cobra@v1.10.1", // a workspace
	}, strings.Fields(*moreProjects)...) {
		t.Run(project, func(t *testing.T) {
			source, packages := checkOut(t, gateway.URL(), strings.Split(project, "+"))
			ours := inCopyOf(t, source, harness.NewGo(t, "GOPROXY="+gateway.URL()))
			theirs := inCopyOf(t, source, harness.NewGo(t, "GOPROXY="+gateway.URL()))
			summary := mustDownload(t, ours)
			if t.Log(summary); strings.Contains(summary, "go command") || strings.Contains(summary, " 0 modules") {
				t.Errorf("ringmod download left its work to the go command")
			}
			theirs.Must("mod", "download")
			systest.WantSameFiles(t, "module cache", withoutTiles(t, ours.ModCache), withoutTiles(t, theirs.ModCache))
			systest.WantSameFiles(t, "project", systest.Snapshot(t, ours.Dir), systest.Snapshot(t, theirs.Dir))
			ours.Must("mod", "verify")
			ours.Env = append(ours.Env, "GOPROXY=off")
			ours.Must(append([]string{"build"}, packages...)...)
		})
	}
}

// withoutTiles returns a snapshot of a module cache without the tiles of the checksum database. While
// the database grows, they depend on the order of the lookups.
func withoutTiles(t *testing.T, cache string) map[string]string {
	t.Helper()
	files := systest.Snapshot(t, cache)
	maps.DeleteFunc(files, func(name, _ string) bool { return strings.HasPrefix(name, "cache/download/sumdb/sum.golang.org/tile/") })
	return files
}

// checkOut downloads modules and returns a directory with their source, and patterns that match
// their packages. Several modules are combined in a workspace.
func checkOut(t *testing.T, goproxy string, modules []string) (dir string, packages []string) {
	t.Helper()
	g := harness.NewGo(t, "GOPROXY="+goproxy)
	var members []string
	for _, m := range modules {
		var downloaded struct{ Path, Dir string }
		if err := json.Unmarshal([]byte(g.Must("mod", "download", "-json", m)), &downloaded); err != nil {
			t.Fatal(err)
		}
		if len(modules) == 1 {
			return downloaded.Dir, []string{"./..."}
		}
		member := "./" + filepath.Base(downloaded.Path)
		if err := os.CopyFS(filepath.Join(g.Dir, member), os.DirFS(downloaded.Dir)); err != nil {
			t.Fatal(err)
		}
		members, packages = append(members, member), append(packages, member+"/...")
	}
	g.Must(append([]string{"work", "init"}, members...)...)
	return g.Dir, packages
}
