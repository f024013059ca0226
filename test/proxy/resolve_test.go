package proxy

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// wantResolved polls each path under base until its response matches want[path]: a space-separated
// version list, a single version or an HTTP error status.
func wantResolved(t *testing.T, base string, want map[string]string) {
	t.Helper()
	for path, expected := range want {
		systest.Within(t, systest.Timeout, path, func() error {
			resp, err := http.Get(base + "/" + path)
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			body, err := io.ReadAll(resp.Body)
			got := strings.Join(strings.Fields(string(body)), " ")
			if resp.StatusCode != http.StatusOK {
				got = fmt.Sprint(resp.StatusCode)
			} else if version := target.VersionOf(body); version != "" {
				got = version
			}
			if err == nil && got != expected {
				err = fmt.Errorf("got %q (%s), want %q", got, body, expected)
			}
			return err
		})
	}
}

func fetchFiles(t *testing.T, gateway *harness.Process, names ...string) {
	t.Helper()
	for _, name := range names {
		if _, err := systest.Digest(t.Context(), gateway.URL()+"/example.com/m/"+name); err != nil {
			t.Fatal(err)
		}
	}
}

const (
	untagged     = "v0.2.1-0.20240102030405-0123456789ab"
	taggedCommit = "fedcba9876543210fedcba9876543210fedcba98"
)

// retractingUpstream returns an upstream with example.com/m, whose v1.0.1 retracts itself and
// v1.0.0.
func retractingUpstream(t *testing.T) *upstreamtest.Server {
	t.Helper()
	fake := upstreamtest.New(t)
	for _, version := range []string{"v0.1.0", "v0.2.0", "v0.3.0", "v1.0.0", "v1.0.1", untagged} {
		m := upstreamtest.Module{Path: "example.com/m", Version: version, Files: map[string]string{"m.go": "package m\n", "go.mod": "module example.com/m\ngo 1.21\n"}}
		switch version {
		case "v0.1.0":
			m.Commit = taggedCommit
		case "v1.0.1":
			m.Files["go.mod"] += "retract [v1.0.0, v1.0.1]\n"
		}
		fake.Add(m)
	}
	fake.Fault("example.com/m/@latest", upstreamtest.Fault{Body: string(fake.Info("example.com/m", "v0.3.0"))})
	return fake
}

// The cluster uses --replicas 1, so a module's version list and the files of its versions can be on
// different nodes.
func TestCachedVersionsResolveWithoutUpstream(t *testing.T) {
	t.Parallel()
	fake := retractingUpstream(t)
	c, gateways := systest.StartCluster(t, fake, 3, 1, "--sumdb", "off", "--replicas", "1", "--readahead=false")
	g := gateways[0]
	fetchFiles(t, g, "@v/list", "@latest", "@v/v0.3.0.info", "@v/v0.3.0.mod", "@v/v1.0.1.info", "@v/v1.0.1.mod")
	for _, version := range []string{"v0.1.0", "v0.2.0", "v1.0.0", untagged} {
		fetchFiles(t, g, "@v/"+version+".info", "@v/"+version+".mod", "@v/"+version+".zip")
	}
	want := map[string]string{
		"@v/list": "v0.1.0 v0.2.0 v1.0.0 v1.0.1", "@latest": "v0.2.0", "@v/v0.info": "v0.2.0",
		"@v/0123456.info": untagged, "@v/" + taggedCommit + ".info": "v0.1.0", "@v/main.info": "404",
	}
	goGet := func(proxy string) {
		t.Helper()
		developer := harness.NewGo(t, "GOPROXY="+proxy, "GOSUMDB=off")
		developer.Write("go.mod", "module app\ngo 1.21\n")
		if out := developer.Must("get", "example.com/m"); !strings.Contains(out, "added example.com/m v0.2.0") {
			t.Errorf("go get through %s:\n%s", proxy, out)
		}
	}
	wantResolved(t, g.URL()+"/cached-only/example.com/m", want)
	goGet(g.URL() + "/cached-only")
	wantResolved(t, g.URL()+"/example.com/m", map[string]string{"@v/list": "v0.1.0 v0.2.0 v0.3.0 v1.0.0 v1.0.1", "@latest": "v0.3.0"})

	fake.Fault("example.com/m", upstreamtest.Fault{Status: http.StatusBadGateway})
	wantResolved(t, g.URL()+"/example.com/m", map[string]string{"@v/0123456.info": untagged, "@v/v0.info": "502"})

	fake.Heal()
	fake.Fault("example.com/m", upstreamtest.Fault{Status: http.StatusNotFound})
	harness.Run(t, nil, "refresh", "example.com/m", "--addr", c.Member("n1").GRPC)
	wantResolved(t, g.URL()+"/example.com/m", want)

	for _, name := range []string{"n1", "n2", "n3"} {
		c.Member(name).Stop()
		c.Restart(name, "--upstream", "off")
		c.WaitConverged()
	}
	wantResolved(t, g.URL()+"/example.com/m", want)
	goGet(g.URL())

	if status, out, stderr := harness.Run(t, nil, "purge", "example.com/m@v0.2.0", "--reason", "test", "--addr", c.Member("n1").GRPC); status != 0 {
		t.Fatal(status, out, stderr)
	}
	wantResolved(t, g.URL()+"/example.com/m", map[string]string{"@v/list": "v0.1.0 v1.0.0 v1.0.1", "@latest": "v0.1.0", "@v/v0.2.0.info": "410"})
}

func TestRetractedVersionsAreOmittedFromArchivedListsAndLatest(t *testing.T) {
	t.Parallel()
	fake := retractingUpstream(t)
	fake.Fault("v1.0.1.info", upstreamtest.Fault{Status: http.StatusNotFound}) // without it, v1.0.1 cannot be listed
	checkArchivedRetractions(t, fake, "v0.2.0")
}

// The go command then reads the retractions itself.
func TestRestoredListHasTheCompletedVersionThatDeclaresTheRetractions(t *testing.T) {
	t.Parallel()
	checkArchivedRetractions(t, retractingUpstream(t), "v0.2.0 v1.0.0 v1.0.1")
}

// checkArchivedRetractions archives v0.2.0 and the retracted v1.0.0. The archive, and a node that is restored
// from it, must have the given list and select v0.2.0.
func checkArchivedRetractions(t *testing.T, fake *upstreamtest.Server, list string) {
	t.Helper()
	dir := t.TempDir()
	flags := []string{"--archive", "file://" + dir, "--sumdb", "off", "--readahead=false"}
	retractions := make(chan struct{})
	fake.Fault("v1.0.1.mod", upstreamtest.Fault{Block: retractions}) // completion must not read the retractions yet
	p := harness.Serve(t, append(flags, "--data-dir", t.TempDir(), "--upstream", fake.URL)...)
	fileServer := httptest.NewServer(http.FileServer(http.Dir(dir)))
	t.Cleanup(fileServer.Close)
	fetchFiles(t, p, "@v/v0.2.0.zip", "@v/v1.0.0.zip")
	wantResolved(t, fileServer.URL+"/example.com/m", map[string]string{"@v/list": "v0.2.0 v1.0.0"})
	close(retractions)
	wantResolved(t, p.URL()+"/example.com/m", map[string]string{"@latest": "v0.3.0"}) // makes the node read the retractions
	want := map[string]string{"@v/list": list, "@latest": "v0.2.0"}
	wantResolved(t, fileServer.URL+"/example.com/m", want)
	p.Stop()

	restored := harness.Serve(t, append(flags, "--data-dir", t.TempDir(), "--offline")...)
	fetchFiles(t, restored, "@v/v1.0.0.mod", "@v/v1.0.0.zip")
	wantResolved(t, restored.URL()+"/example.com/m", want)
}

func TestPackageOfAPublishedModuleResolvesWhileUpstreamFails(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]upstreamtest.Fault{"denies": {Status: http.StatusForbidden}, "hangs": {Block: make(chan struct{})}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fake := upstreamtest.New(t)
			fake.Fault("example.com/lib/sub", fault)
			fake.Fault("example.com/lib/nested", upstreamtest.Fault{Status: http.StatusForbidden})
			p := harness.Serve(t, "--data-dir", t.TempDir(), "--archive", "file://"+t.TempDir(), "--sumdb", "off", "--upstream", fake.URL)
			author := harness.NewGo(t)
			author.Write("go.mod", "module example.com/lib\ngo 1.21\n")
			if err := os.Mkdir(filepath.Join(author.Dir, "sub"), 0o755); err != nil {
				t.Fatal(err)
			}
			author.Write("sub/sub.go", "package sub\n")
			if status, out, stderr := harness.Run(t, nil, "publish", author.Dir, "example.com/lib@v1.0.0", "--addr", p.GRPC); status != 0 {
				t.Fatal(status, out, stderr)
			}
			wantResolved(t, p.URL()+"/example.com/lib", map[string]string{"sub/@v/list": "404", "sub/@v/v1.0.0.info": "404", "nested/@v/list": "403"})
			developer := harness.NewGo(t, "GOPROXY="+p.URL(), "GOSUMDB=off")
			developer.Write("go.mod", "module app\ngo 1.21\n")
			developer.Must("get", "example.com/lib/sub")
		})
	}
}
