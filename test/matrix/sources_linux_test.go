package matrix

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness/gitserver"
	"github.com/ringmod/ringmod/test/internal/systest"
	"github.com/ringmod/ringmod/test/wan"
)

// The sites of a row's network, which has no route out.
const (
	mainSite   = iota
	officeSite // an edge, a second region, or the server that exports bundles
	proxySite
	gitSite
	bucketSite
	numSites
)

// Both names resolve to the git host, which has repositories only for the private modules.
const (
	publicHost  = "pub.example.com"
	privateHost = "git.example.com"
)

// The versions of each module.
const (
	oldest = "v1.0.0"
	latest = "v1.1.0"
	newTag = "v1.2.0" // pushed during the fault, or hidden by the minimum age

	nestedVersion = "v0.16.2" // of a nested module; its parent has no such version
)

// sources is a network with a module proxy, its checksum database and a git host.
type sources struct {
	net         *wan.WAN
	fake        *upstreamtest.Server
	proxyURL    string
	proxyIsSlow atomic.Bool
	git         *gitserver.Server
	oracle      *oracle
	repos       map[string]*gitserver.Repo // by module path
	heads       map[string]string          // last commit, by module path
	records     int                        // added by growSumdb

	proxyIgnoresMain, gitIgnoresMain atomic.Bool // the source accepts connections from the main site, but never responds

	proxyRefusal atomic.Pointer[refusal]
	refused      atomic.Int64 // requests that a fault has refused
	victimCAFile string       // the CA that the victim trusts; a link to that of the git host, until a fault replaces it
}

func startSources(t *testing.T) *sources {
	t.Helper()
	var addrs []netip.Addr
	for i := range numSites {
		addrs = append(addrs, netip.AddrFrom4([4]byte{192, 0, 2, byte(i + 1)})) // nodes fetch no public module from a private address
	}
	s := &sources{
		net: wan.NewAt(t, addrs, wan.Path{}, 1), fake: upstreamtest.New(t), git: gitserver.New(t),
		repos: make(map[string]*gitserver.Repo), heads: make(map[string]string),
	}
	s.oracle = newOracle(t, s.git)
	s.victimCAFile = filepath.Join(t.TempDir(), "ca.pem")
	if err := os.Symlink(s.git.CAFile, s.victimCAFile); err != nil {
		t.Fatal(err)
	}
	s.fake.ForkSumdb(300) // starts with more than one tile, and accepts the names of growSumdb
	s.proxyURL = systest.ServeAt(t, s.net.Sites[proxySite], http.HandlerFunc(s.serveProxy))
	systest.ServeGitAt(t, s.net.Sites[gitSite], s)
	return s
}

// serveProxy serves the members. A fault of the fake itself would also delay growSumdb.
func (s *sources) serveProxy(w http.ResponseWriter, r *http.Request) {
	if s.proxyIgnoresMain.Load() && s.isAtMainSite(r.RemoteAddr) {
		<-r.Context().Done()
		return
	}
	if f := s.proxyRefusal.Load(); f != nil && f.matches(r) {
		s.refuse(w, f.status)
		return
	}
	if s.proxyIsSlow.Load() {
		select {
		case <-time.After(slowResponse):
		case <-r.Context().Done():
		}
	}
	s.fake.ServeHTTP(w, r)
}

// Pass serves a member's connection to the git host.
func (s *sources) Pass(conn net.Conn) {
	if s.isAtMainSite(conn.RemoteAddr().String()) {
		conn = ignoredConn{conn, &s.gitIgnoresMain}
	}
	s.git.Pass(conn)
}

func (s *sources) isAtMainSite(addr string) bool {
	return netip.MustParseAddrPort(addr).Addr() == s.net.Sites[mainSite].IP()
}

// ignoredConn discards the data that arrives while isIgnored is set.
type ignoredConn struct {
	net.Conn

	isIgnored *atomic.Bool
}

func (c ignoredConn) Read(p []byte) (int, error) {
	for {
		n, err := c.Conn.Read(p)
		if !c.isIgnored.Load() {
			return n, err
		}
		if err != nil {
			return 0, err
		}
	}
}

// environ returns the variables with which testdata/with-hosts and ringmod use these sources, and none of the machine's settings.
func (s *sources) environ(t *testing.T) []string {
	t.Helper()
	home := writeFiles(t, map[string]string{"hosts": fmt.Sprintln(s.net.Sites[gitSite].IP(), publicHost, privateHost)})
	return append(s.git.Env(),
		"HTTP_PROXY=", "HTTPS_PROXY=", "http_proxy=", "https_proxy=", "HOSTS="+filepath.Join(home, "hosts"), "SSL_CERT_DIR="+home,
		"HOME="+home, "NETRC=", "GIT_CONFIG_GLOBAL=", "GOENV=off", "GOPRIVATE=", "GONOSUMDB=", "GONOPROXY=",
	)
}

// growSumdb adds other people's records to the checksum database. A tile has 256.
func (s *sources) growSumdb(t *testing.T, records int) {
	t.Helper()
	for range records {
		s.records++
		w, url := httptest.NewRecorder(), fmt.Sprintf("%s/lookup/forked.test/other%d@v1.0.0", s.fake.SumdbURL(), s.records)
		s.fake.ServeHTTP(w, httptest.NewRequest(http.MethodGet, url, nil))
		if w.Code != http.StatusOK {
			t.Fatalf("%s: status %d", url, w.Code)
		}
	}
}

// modules are the module paths of one workflow. Workflows share none, so that one cannot fill the cache for another.
type modules struct {
	lib     string // public; requires the oldest version of dep
	dep     string
	private string
}

func modulesOf(workflow string) modules {
	lib := publicHost + "/org/" + workflow
	return modules{lib: lib, dep: lib + "-dep", private: privateHost + "/team/" + workflow}
}

// at returns a version of both public modules.
func (m modules) at(version string) []upstreamtest.Module {
	return []upstreamtest.Module{newModule(m.lib, version, m.dep), newModule(m.dep, version)}
}

func newModule(path, version string, deps ...string) upstreamtest.Module {
	return upstreamtest.Module{Path: path, Version: version, Files: moduleFiles(path, version, deps...)}
}

// release adds a version of both public modules to the proxy and the oracle.
func (s *sources) release(m modules, version string) {
	s.fake.Add(m.at(version)...)
	s.oracle.proxy.Add(m.at(version)...)
}

// push adds a commit to the main branch of a repository, which it creates if necessary, and returns the hash.
func (s *sources) push(path string, tags ...string) string {
	if s.repos[path] == nil {
		s.repos[path] = s.git.Repo(path)
		s.oracle.pages.Name(path, path)
	}
	s.heads[path] = s.repos[path].Commit(moduleFiles(path, "after "+s.heads[path]), tags...)
	return s.heads[path]
}

// moduleFiles returns a module with the package sub/pkg and the program cmd/x. They import nothing from the standard library.
func moduleFiles(path, revision string, deps ...string) map[string]string {
	var requires, imports strings.Builder
	for _, dep := range deps {
		fmt.Fprintf(&requires, "require %s %s\n", dep, oldest)
		fmt.Fprintf(&imports, "import _ %q\n", dep+"/sub/pkg")
	}
	return map[string]string{
		"REVISION":       revision,
		"go.mod":         "module " + path + "\ngo 1.20\n" + requires.String(),
		"sub/pkg/pkg.go": "package pkg\n" + imports.String(),
		"cmd/x/main.go":  "package main\n" + imports.String() + "func main() {}\n",
	}
}

// writeFiles returns a new directory with the given files.
func writeFiles(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, content := range files {
		file := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(content), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}
