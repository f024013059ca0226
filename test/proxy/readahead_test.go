package proxy

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/gitserver"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// upstreamDelay is the latency of a slow upstream.
const upstreamDelay = 10 * time.Millisecond

// project is a main module and its dependencies, whose paths start with example.com/<name>.
type project struct {
	name          string
	size          int    // number of dependencies, named m00, m01, ...
	goMod, source string // files of the main module
}

// newProject adds a deterministic module graph to the fake upstream. The main module requires the
// newest version of each dependency, and dependencies require older versions of higher-numbered
// ones. Every fifth dependency predates Go 1.17, so its requirements are not pruned.
func newProject(fake *upstreamtest.Server, name string, size int, pad int64) *project {
	p := &project{name: name, size: size}
	random := rand.New(rand.NewPCG(uint64(size), 17))
	p.goMod, p.source = "module example.com/main\n\ngo 1.22\n\n", "package main\n\n"
	for i := range size {
		for _, version := range []string{"v1.0.0", "v1.1.0", "v1.2.0"} {
			goVersion := "1.22"
			if i%5 == 4 {
				goVersion = "1.16"
			}
			goMod, source := "module "+p.path(i)+"\n\ngo "+goVersion+"\n\n", "package m\n\n"
			for j := i + 1; j < min(size, i+1+random.IntN(8)); j++ {
				goMod += fmt.Sprintf("require %s v1.%d.0\n", p.path(j), random.IntN(2))
				source += fmt.Sprintf("import _ %q\n", p.path(j))
			}
			fake.Add(upstreamtest.Module{Path: p.path(i), Version: version, Pad: pad, Files: map[string]string{"go.mod": goMod, "m.go": source}})
		}
		p.goMod += "require " + p.path(i) + " v1.2.0\n"
		p.source += fmt.Sprintf("import _ %q\n", p.path(i))
	}
	p.source += "\nfunc main() {}\n"
	return p
}

func (p *project) path(i int) string { return fmt.Sprintf("example.com/%s/m%02d", p.name, i) }

// checkout returns a go command with a new copy of the main module and an empty module cache.
func (p *project) checkout(t *testing.T, gateway *harness.Process, env ...string) *harness.Go {
	t.Helper()
	g := harness.NewGo(t, append([]string{"GOPROXY=" + gateway.URL(), "GOSUMDB=off", "GOFLAGS=-modcacherw -mod=mod"}, env...)...)
	g.Write("go.mod", p.goMod)
	g.Write("main.go", p.source)
	return g
}

// duplicateRequests returns the requests that upstream received more than once. It ignores the
// probes with which nodes test their route to upstream.
func duplicateRequests(fake *upstreamtest.Server) (names []string) {
	// Nodes repeat route probes when upstream is slow.
	requests := slices.DeleteFunc(slices.Clone(fake.Requests()), func(r string) bool { return strings.Contains(r, egress.PublicProbe) })
	slices.Sort(requests)
	for i, name := range requests[min(1, len(requests)):] {
		if name == requests[i] {
			names = append(names, name)
		}
	}
	return slices.Compact(names)
}

// slowUpstream returns an upstream that delays each response by upstreamDelay.
func slowUpstream(t *testing.T) *upstreamtest.Server {
	t.Helper()
	fake := upstreamtest.New(t)
	fake.Fault("", upstreamtest.Fault{DelayHeader: upstreamDelay})
	return fake
}

// commands returns the arguments of typical go commands, by name.
func commands() map[string][]string {
	return map[string][]string{
		"download": {"mod", "download"}, "build": {"build", "-o", "/dev/null", "."}, "get": {"get", "example.com/get/m03@latest"},
		"list": {"list", "-m", "all"}, "tidy": {"mod", "tidy"}, "graph": {"mod", "graph"},
	}
}

func TestReadaheadFetchesNoZipsForModuleGraphs(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"graph", "list"} {
		t.Run(command, func(t *testing.T) {
			t.Parallel()
			fake := slowUpstream(t)
			p := newProject(fake, command, 30, 4<<10)
			node := systest.ServeUnverified(t, fake)
			p.checkout(t, node).Must(commands()[command]...)
			node.Stop()
			for _, request := range fake.Requests() {
				if path.Ext(request) == ".zip" {
					t.Errorf("%s was fetched, but no client requested it", request)
				}
			}
		})
	}
}

// dataDirWithGoMods returns a data directory that contains only the go.mod files of p's modules.
func dataDirWithGoMods(t *testing.T, fake *upstreamtest.Server, p *project) (dir string) {
	t.Helper()
	dir = t.TempDir()
	node := harness.Serve(t, "--data-dir", dir, "--upstream", fake.URL, "--sumdb", "off", "--readahead", "off")
	for i := range p.size {
		if got, err := systest.Fetch(t, node.URL()+"/"+p.path(i)+"/@v/v1.2.0.mod"); err != nil || got.Status != http.StatusOK {
			t.Fatal(got, err)
		}
	}
	node.Stop()
	fake.Reset()
	return dir
}

// A client's opt-out must apply even if an earlier request from that client has started readahead.
func TestReadaheadRespectsClientAndOperatorOptOuts(t *testing.T) {
	t.Parallel()
	first := "GET /example.com/first/@v/v1.0.0.mod"
	for _, tt := range []struct {
		name   string
		flags  []string
		prefix string
		header string
		want   []string // upstream requests; if nil, prefetches are expected
	}{
		{name: "no opt-out"},
		{name: "--readahead off", flags: []string{"--readahead", "off"}, want: []string{first}},
		{name: "--offline", flags: []string{"--offline"}, want: []string{}},
		{name: "/cached-only/", prefix: "/cached-only", want: []string{first}},
		{name: "Disable-Module-Fetch", header: "Disable-Module-Fetch", want: []string{first}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			fake := upstreamtest.New(t, upstreamtest.Module{Path: "example.com/first", Version: "v1.0.0"})
			p := newProject(fake, "held", 20, 0)
			node := harness.Serve(t, slices.Concat([]string{"--data-dir", dataDirWithGoMods(t, fake, p), "--upstream", fake.URL, "--sumdb", "off"}, tt.flags)...)
			_, _ = systest.Fetch(t, node.URL()+"/example.com/first/@v/v1.0.0.mod") // a cache miss, which starts readahead for this client
			for i := range p.size {
				req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, node.URL()+tt.prefix+"/"+p.path(i)+"/@v/v1.2.0.mod", nil)
				if err != nil {
					t.Fatal(err)
				}
				if tt.header != "" {
					req.Header.Set(tt.header, "true")
				}
				resp, err := http.DefaultClient.Do(req)
				if err != nil {
					t.Fatal(err)
				}
				resp.Body.Close()
				if resp.StatusCode != http.StatusOK {
					t.Errorf("%s: %s", req.URL, resp.Status)
				}
			}
			if tt.want == nil {
				systest.Eventually(t, "readahead", func() bool { return len(fake.Requests()) > 1 })
				return
			}
			node.Stop()
			if got := fake.Requests(); !slices.Equal(got, tt.want) {
				t.Errorf("upstream requests %q, want %q", got, tt.want)
			}
		})
	}
}

// A module that no proxy has must be fetched from its repository only when a client requests it. A
// private module must not be prefetched from the proxy either.
func TestReadaheadNeverUsesVersionControl(t *testing.T) {
	t.Parallel()
	const lib = "git.example.com/lib"
	for _, private := range []string{"", "git.example.com"} {
		t.Run("private "+private, func(t *testing.T) {
			t.Parallel()
			s := gitserver.New(t)
			s.Repo(lib).Commit(map[string]string{"go.mod": "module " + lib + "\n"}, "v1.0.0")
			fake := upstreamtest.New(t)
			for i := range 10 {
				name := fmt.Sprintf("example.com/m%d", i)
				fake.Add(upstreamtest.Module{Path: name, Version: "v1.0.0", Files: map[string]string{"go.mod": "module " + name + "\n\nrequire " + lib + " v1.0.0\n"}})
			}
			node := harness.ServeEnv(t, append(s.Env(), "GIT_CONFIG_GLOBAL="), "--data-dir", t.TempDir(), "--upstream", fake.URL+",direct", "--private", private, "--sumdb", "off")
			for i := range 10 {
				if got, err := systest.Fetch(t, fmt.Sprintf("%s/example.com/m%d/@v/v1.0.0.mod", node.URL(), i)); err != nil || got.Status != http.StatusOK {
					t.Fatal(got, err)
				}
			}
			want := 0
			if private == "" {
				want = 1
				systest.Eventually(t, "a failed prefetch from the proxy", func() bool {
					return node.Metric(`ringmod_readahead_objects_total{kind="mod",result="missing"`)+node.Metric(`ringmod_readahead_objects_total{kind="mod",result="refused"`) > 0
				})
			}
			if got := fake.Count(lib + "/@v/v1.0.0.mod"); got != want {
				t.Errorf("the proxy received %d requests for the missing module, want %d", got, want)
			}
			if got := s.Requests(); len(got) > 0 {
				t.Errorf("readahead sent requests to version control: %v", got)
			}
			if got, err := systest.Fetch(t, node.URL()+"/"+lib+"/@v/v1.0.0.mod"); err != nil || got.Status != http.StatusOK {
				t.Errorf("a client's own request: got %d %s, %v", got.Status, got.Body, err)
			}
		})
	}
}

// A dependency update bot requests a list, and then the .info file of each version, ten at a time.
// Readahead must fetch nothing but those .info files.
func TestReadaheadPrefetchesInfoFilesForUpdateBots(t *testing.T) {
	t.Parallel()
	fake := slowUpstream(t)
	const versions = 60
	for i := range versions {
		fake.Add(upstreamtest.Module{Path: "example.com/m", Version: fmt.Sprintf("v1.%d.0", i)})
	}
	node := systest.ServeUnverified(t, fake)
	list, err := systest.Fetch(t, node.URL()+"/example.com/m/@v/list")
	if err != nil {
		t.Fatal(err)
	}
	var bot errgroup.Group
	bot.SetLimit(10)
	for version := range strings.FieldsSeq(list.Body) {
		bot.Go(func() error {
			got, err := systest.Fetch(t, node.URL()+"/example.com/m/@v/"+version+".info")
			if err == nil && got.Status != http.StatusOK {
				err = errors.New(got.Body)
			}
			return err
		})
	}
	if err := bot.Wait(); err != nil {
		t.Error(err)
	}
	if used := node.Metric(`ringmod_readahead_objects_total{kind="info",result="used"`); used < versions/2 {
		t.Errorf("%v of %d .info files were read ahead", used, versions)
	}
	node.Stop()
	if got := fake.Requests(); len(got) != versions+1 || len(duplicateRequests(fake)) > 0 {
		t.Errorf("upstream received %d requests: %q", len(got), got)
	}
}

func TestReadaheadFetchesNothingTwiceAfterAClientIsKilled(t *testing.T) {
	t.Parallel()
	fake := slowUpstream(t)
	p := newProject(fake, "killed", 40, 4<<10)
	node := systest.ServeUnverified(t, fake)
	ctx, kill := context.WithCancel(t.Context())
	defer kill()
	g := p.checkout(t, node)
	cmd := exec.CommandContext(ctx, "go", "mod", "download")
	cmd.Dir, cmd.Env = g.Dir, g.Env
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	systest.Eventually(t, "some zips", func() bool { return fake.Count(".zip") > 5 })
	kill()
	_ = cmd.Wait()
	p.checkout(t, node).Must("mod", "download")
	if names := duplicateRequests(fake); len(names) > 0 {
		t.Errorf("%d files were fetched more than once: %q", len(names), names)
	}
}

// throttleOnceUpstream rejects all requests with 429 for one second, which it names in Retry-After.
type throttleOnceUpstream struct {
	*upstreamtest.Server

	mu     sync.Mutex
	left   int       // requests until the 429
	until  time.Time // end of the Retry-After period
	during int       // requests that arrived during that period

	noticed chan struct{} // closed when the node has received the 429
}

func (u *throttleOnceUpstream) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	u.mu.Lock()
	u.left--
	reject := u.left == 0
	remaining := time.Until(u.until)
	if reject {
		u.until = time.Now().Add(time.Second)
	} else if remaining > 0 {
		u.during++
	}
	u.mu.Unlock()
	if remaining > 0 { // wait until the node has seen the 429; an earlier response would let it legitimately send another request
		select {
		case <-u.noticed:
		case <-time.After(remaining):
		}
	}
	if reject || remaining > 0 {
		w.Header().Set("Retry-After", "1")
		http.Error(w, "slow down, please", http.StatusTooManyRequests)
		return
	}
	u.Server.ServeHTTP(w, r)
}

// During the Retry-After period, only the requests in flight may arrive, and those that take their slots
// before a second module is refused.
func TestReadaheadRespectsRetryAfter(t *testing.T) {
	t.Parallel()
	const concurrency = 12
	host := &throttleOnceUpstream{Server: upstreamtest.NewUnstarted(t), left: 50, noticed: make(chan struct{})}
	host.Fault("", upstreamtest.Fault{DelayHeader: upstreamDelay})
	srv := httptest.NewServer(host)
	t.Cleanup(srv.Close)
	p := newProject(host.Server, "tired", 40, 4<<10)
	node := harness.Serve(t, "--data-dir", t.TempDir(), "--upstream", srv.URL, "--sumdb", "off", "--host-requests", strconv.Itoa(concurrency))
	g := p.checkout(t, node)
	var developer sync.WaitGroup
	defer developer.Wait()
	developer.Go(func() {
		if out, err := g.Run("mod", "download"); err != nil {
			t.Errorf("go mod download: %v\n%s", err, out)
		}
	})
	throttled := fmt.Sprintf(`ringmod_upstream_requests_total{host=%q,status="429"}`, srv.Listener.Addr())
	systest.Eventually(t, "the node receives the 429", func() bool { return node.Metric(throttled) > 0 })
	close(host.noticed)
	developer.Wait()
	host.mu.Lock()
	defer host.mu.Unlock()
	if host.until.IsZero() || host.during > 2*concurrency {
		t.Errorf("%d requests arrived during Retry-After, want at most %d", host.during, 2*concurrency)
	}
}

// Upstream goes down in the middle of a download. Once it is back, the download must succeed
// without duplicate fetches.
func TestReadaheadFetchesNothingTwiceAfterAnUpstreamOutage(t *testing.T) {
	t.Parallel()
	fake := slowUpstream(t)
	p := newProject(fake, "down", 40, 4<<10)
	node := systest.ServeUnverified(t, fake)
	g := p.checkout(t, node)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_, _ = g.Run("mod", "download")
	}()
	systest.Eventually(t, "half of the go.mod files", func() bool { return fake.Count(".mod") > 20 })
	fake.Heal()
	fake.Fault("", upstreamtest.Fault{Drop: true})
	<-ended
	fake.Heal()
	fake.Reset()
	fake.Fault("", upstreamtest.Fault{DelayHeader: upstreamDelay})
	systest.Eventually(t, "the same download", func() bool {
		_, err := g.Run("mod", "download")
		return err == nil
	})
	if names := duplicateRequests(fake); len(names) > 0 {
		t.Errorf("%d files were fetched more than once: %q", len(names), names)
	}
}

// The project does not fit on the disk, so readahead must not fetch zips that would be evicted
// before they are requested.
func TestReadaheadFetchesNothingTwiceOnASmallDisk(t *testing.T) {
	t.Parallel()
	fake := slowUpstream(t)
	p := newProject(fake, "small", 40, 1<<20)
	node := harness.Serve(t, "--data-dir", t.TempDir(), "--disk-limit", "20MiB", "--upstream", fake.URL, "--sumdb", "off")
	p.checkout(t, node).Must("mod", "download")
	seen := map[string]bool{}
	for _, request := range fake.Requests() {
		if seen[request] && !strings.Contains(request, egress.PublicProbe) {
			t.Errorf("%s was fetched more than once", request)
		}
		seen[request] = true
		// Completion follows the zip, and fetches the version's other files again if they have been evicted.
		if version, ok := strings.CutSuffix(request, ".zip"); ok {
			delete(seen, version+".mod")
			delete(seen, version+".info")
		}
	}
}
