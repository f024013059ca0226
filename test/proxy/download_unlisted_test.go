package proxy

import (
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// unlistedProjects have no go.sum, so each file needs the checksum database or an exemption.
var unlistedProjects = map[string]map[string]string{
	"old module": {"go.mod": "module main.test/old\n\ngo 1.16\n\nrequire x.test/a v1.1.0\n\nreplace x.test/e => x.test/fork v1.0.0\n"},
	"workspace": {
		"go.work":    "go 1.24\n\nuse ./one\nuse ./two\n\nreplace x.test/e => x.test/fork v1.0.0\n",
		"one/go.mod": "module main.test/one\n\ngo 1.24\n\nrequire x.test/a v1.0.0\n",
		"two/go.mod": "module main.test/two\n\ngo 1.24\n\nrequire x.test/a v1.1.0\nrequire x.test/e v1.0.0\n",
	},
}

// unlistedProxy serves the dependencies of unlistedProjects, and records the go command's requests.
type unlistedProxy struct {
	*upstreamtest.Server

	url    string
	mu     sync.Mutex
	fromGo []string
}

func newUnlistedProxy(t *testing.T) *unlistedProxy {
	t.Helper()
	p := &unlistedProxy{Server: upstreamtest.New(t)}
	// In the workspace, a is raised, so the go command reads b. It selects c, but ignores c's requirement.
	for name, requires := range map[string]string{
		"a@v1.0.0": "", "a@v1.1.0": "require x.test/b v1.0.0", "b@v1.0.0": "require x.test/c v1.0.0",
		"c@v1.0.0": "require x.test/d v1.0.0", "d@v1.0.0": "require x.test/e v1.0.0", "fork@v1.0.0": "",
	} {
		path, version, _ := strings.Cut("x.test/"+name, "@")
		p.Add(upstreamtest.Module{Path: path, Version: version, Files: map[string]string{"go.mod": "module " + path + "\ngo 1.17\n" + requires + "\n", "lib.go": "package lib\n"}})
		// With all records in the tree from the start, every client needs the same tiles.
		lookup := "/sumdb/" + p.SumdbName() + "/lookup/" + module.Version{Path: path, Version: version}.String()
		p.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodGet, lookup, nil))
	}
	p.Reset()
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasPrefix(r.UserAgent(), "ringmod") {
			p.mu.Lock()
			p.fromGo = append(p.fromGo, r.URL.Path)
			p.mu.Unlock()
		}
		p.ServeHTTP(w, r)
	}))
	t.Cleanup(front.Close)
	p.url = front.URL
	return p
}

func (p *unlistedProxy) requestsFromGo() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.fromGo)
}

func (p *unlistedProxy) newGo(t *testing.T, project string, env ...string) *harness.Go {
	t.Helper()
	g := systest.NewGo(t, p.Server, p.url, env...)
	if err := os.Remove(filepath.Join(g.Dir, "go.mod")); err != nil {
		t.Fatal(err)
	}
	for name, content := range unlistedProjects[project] {
		if err := os.MkdirAll(filepath.Join(g.Dir, filepath.Dir(name)), 0o755); err != nil {
			t.Fatal(err)
		}
		g.Write(name, content)
	}
	return g
}

func TestDownloadOfVersionsNotInGoSumLeavesNoRequestsToTheGoCommand(t *testing.T) {
	t.Parallel()
	for project := range unlistedProjects {
		for _, setting := range []string{"GOINSECURE=x.test", "GONOSUMDB=x.test/b,x.test/fork", "GOSUMDB=off", "GOSUMDB with a URL"} {
			t.Run(project+"/"+setting, func(t *testing.T) {
				t.Parallel()
				p, env := newUnlistedProxy(t), setting
				if setting == "GOSUMDB with a URL" {
					env = "GOSUMDB=" + p.SumdbKey() + " " + p.url + strings.TrimPrefix(p.SumdbURL(), p.URL)
				}
				ours, theirs := p.newGo(t, project, env), p.newGo(t, project, env)
				mustDownload(t, ours)
				if left := p.requestsFromGo(); len(left) > 0 {
					t.Errorf("the go command requested %q", left)
				}
				requests := slices.Sorted(slices.Values(p.Requests()))
				p.Reset()
				theirs.Must("mod", "download")
				if want := slices.Sorted(slices.Values(p.Requests())); !slices.Equal(requests, want) {
					t.Errorf("got the requests %q, want %q", requests, want)
				}
				systest.WantSameFiles(t, "module cache", systest.Snapshot(t, ours.ModCache), systest.Snapshot(t, theirs.ModCache))
				systest.WantSameFiles(t, "project", systest.Snapshot(t, ours.Dir), systest.Snapshot(t, theirs.Dir))
				ours.Must("mod", "verify")
			})
		}
	}
}

func TestDownloadStoresNothingThatTheChecksumDatabaseDoesNotConfirm(t *testing.T) {
	t.Parallel()
	evil := upstreamtest.Module{Path: "x.test/b", Version: "v1.0.0", Files: map[string]string{"go.mod": "module x.test/b // evil\n", "lib.go": "package lib // evil\n"}}
	for project := range unlistedProjects {
		for _, ext := range []string{".zip", ".mod"} {
			for name, lookup := range map[string]upstreamtest.Fault{"mismatch": {}, "no record": {Status: 404}, "unsigned record": {Body: "0\nx.test/b v1.0.0 h1:x\n\nunsigned\n"}} {
				t.Run(project+"/"+ext+"/"+name, func(t *testing.T) {
					t.Parallel()
					p := newUnlistedProxy(t)
					body, err := evil.File(ext)
					if err != nil {
						t.Fatal(err)
					}
					p.Fault("x.test/b/@v/v1.0.0"+ext, upstreamtest.Fault{Body: string(body)})
					if name != "mismatch" {
						p.Fault("lookup/x.test/b@v1.0.0", lookup)
					}
					g := p.newGo(t, project, "GOINSECURE=x.test")
					status, _, stderr := runDownload(t, g)
					if status != 1 || name == "mismatch" && len(p.requestsFromGo()) > 0 {
						t.Errorf("exit status %d, %q, after the go command requested %q", status, stderr, p.requestsFromGo())
					}
					for _, pattern := range []string{"x.test/b@*", "cache/download/x.test/b/@v/*" + ext + "*"} {
						if left, _ := fs.Glob(os.DirFS(g.ModCache), pattern); len(left) > 0 {
							t.Errorf("the cache has %q", left)
						}
					}
					want := p.newGo(t, project)
					if name != "mismatch" { // the go command has run, and may have updated go.sum
						if out, err := want.Run("mod", "download"); err == nil {
							t.Fatalf("the go command accepted the file: %s", out)
						}
					}
					systest.WantSameFiles(t, "project", systest.Snapshot(t, g.Dir), systest.Snapshot(t, want.Dir))
				})
			}
		}
	}
}

func TestDownloadDetectsAForkOfTheTreeThatTheGoCommandHasSeen(t *testing.T) {
	t.Parallel()
	p := newUnlistedProxy(t)
	g := p.newGo(t, "workspace")
	g.Must("mod", "download", "x.test/d@v1.0.0")
	before := len(p.requestsFromGo())
	p.ForkSumdb(20)
	status, _, stderr := runDownload(t, g)
	if after := p.requestsFromGo(); len(after) > before {
		t.Errorf("the fork was left to the go command, which requested %q", after[before:])
	}
	if stored, _ := fs.Glob(os.DirFS(g.ModCache), "cache/download/x.test/a/@v/*.mod"); status != 1 || len(stored) > 0 {
		t.Errorf("exit status %d, %q, and the cache has %q", status, stderr, stored)
	}
}
