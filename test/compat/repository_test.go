package compat

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/gitserver"
	"github.com/ringmod/ringmod/test/internal/systest"
)

const repositoryRoot = "git.example.com/repo"

func directFlags(more ...string) []string {
	return append(more, "--upstream", "direct", "--sumdb", "off", "--private", "git.example.com")
}

func TestCloneThatIsBrokenUnderTheLatestReleaseWorksAfterTheUpgrade(t *testing.T) {
	t.Parallel()
	program, host, dir := released(t), gitserver.New(t), t.TempDir()
	repo := host.Repo(repositoryRoot)
	release := func(version string) (name, goMod string) {
		goMod = "module " + repositoryRoot + " // " + version + "\n"
		repo.Commit(map[string]string{"go.mod": goMod}, version)
		return repositoryRoot + "/@v/" + version + ".mod", goMod
	}
	stored, storedMod := release("v1.0.0")
	p := harness.ServeProgram(t, program, host.Env(), directFlags("--data-dir", dir)...)
	wantBody(t, p, stored, storedMod)
	p.Stop()
	repo.Git("tag", "-d", "v1.0.0")
	locked := 0
	for name := range contents(t, filepath.Join(dir, "direct")) {
		if base := filepath.Base(name); base == "shallow" || base == "manifest.json" { // as git leaves it when it is killed
			if err := os.WriteFile(filepath.Join(dir, "direct", name+".lock"), nil, 0o600); err != nil {
				t.Fatal(err)
			}
			locked++
		}
	}
	if locked == 0 {
		t.Fatal("found no clone")
	}
	for i, program := range []string{harness.Binary(t), program} { // the upgrade, and a rollback
		p = harness.ServeProgram(t, program, host.Env(), directFlags("--data-dir", dir)...)
		name, goMod := release(fmt.Sprintf("v1.%d.0", i+1))
		wantBody(t, p, name, goMod)
		wantBody(t, p, stored, storedMod)
		p.Stop()
	}
}

func TestRepositoriesAreFetchedInAClusterWithTheLatestRelease(t *testing.T) {
	t.Parallel()
	program, host := released(t), gitserver.New(t)
	c := harness.NewCluster(t, directFlags()...)
	c.StartNode(harness.Spec{Name: "old", Program: program, Env: host.Env()})
	p := c.StartServe(harness.Spec{Name: "new", Env: host.Env()})
	c.WaitConverged()
	for i := range 8 { // enough for each node to coordinate files of the other's repositories
		path := fmt.Sprint(repositoryRoot, i)
		host.Repo(path).Commit(map[string]string{"go.mod": "module " + path + "\n"}, "v1.0.0")
		wantBody(t, p, path+"/@v/list", "v1.0.0\n")
		wantBody(t, p, path+"/@v/v1.0.0.mod", "module "+path+"\n")
		mustGet(t, p, path+"/@v/v1.0.0.zip")
	}
}

func TestLatestPrivateTagOutlastsAnOutageInAClusterWithTheLatestRelease(t *testing.T) {
	t.Parallel()
	program := released(t)
	isKept := func(c *harness.Cluster, path string) bool { // no request shows a provisional copy while the host is up
		return !slices.ContainsFunc(c.Running(), func(node *harness.Process) bool {
			index, _ := os.ReadFile(filepath.Join(c.DataDir(node.Name), "index.db"))
			return !bytes.Contains(index, []byte(path+"/@v/"+target.ProvisionalPrefix+"v1.1.0.info"))
		})
	}
	host := gitserver.New(t)
	c := harness.NewCluster(t, directFlags()...)
	gateways := []*harness.Process{
		c.StartServe(harness.Spec{Name: "old", Program: program, Env: host.Env()}),
		c.StartServe(harness.Spec{Name: "new", Env: host.Env()}),
	}
	c.WaitConverged()
	var paths []string
	for i := range 8 { // enough for each node to coordinate some zips and some latest versions
		path := fmt.Sprint(repositoryRoot, i)
		host.Repo(path).Commit(map[string]string{"go.mod": "module " + path + "\n"}, "v1.0.0", "v1.1.0")
		mustGet(t, gateways[i%2], path+"/@v/v1.0.0.zip")
		paths = append(paths, path)
	}
	for _, path := range paths {
		systest.EventuallyWithin(t, 3*time.Minute, "the latest version of "+path+" is kept", func() bool { return isKept(c, path) })
	}
	host.Down("git.example.com")
	for _, p := range gateways {
		for _, path := range paths {
			wantBody(t, p, path+"/@v/list", "v1.0.0\nv1.1.0\n")
			wantBody(t, p, path+"/@v/v1.1.0.mod", "module "+path+"\n")
			mustGet(t, p, path+"/@v/v1.1.0.info")
		}
	}
}
