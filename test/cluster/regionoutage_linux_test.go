package cluster

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/gitserver"
	"github.com/ringmod/ringmod/test/internal/systest"
	"github.com/ringmod/ringmod/test/wan"
)

const (
	// longRetryAfter is short enough that a node may make a request wait for it.
	longRetryAfter = 200 * time.Second
	// outageBuildLimit fails a build that waits for a throttled source.
	outageBuildLimit = longRetryAfter / 2

	outageGitHost = "git.example.com"
)

// The second region needs the first one's checksum records and tiles too, because go.sum is empty.
func TestRegionBuildsFromAnotherRegionsFilesWhileTheSourcesFail(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name    string
		inject  func(*outage)
		isShort bool
	}{
		{name: "refuse", inject: (*outage).refuse, isShort: true},
		{name: "hang", inject: (*outage).hang},
		{name: "throttle-200s", inject: func(o *outage) { o.throttle(longRetryAfter) }},
		{name: "throttle-1h", inject: func(o *outage) { o.throttle(time.Hour) }},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			if suite.Short() && !test.isShort {
				t.Skip("repeats a quicker subtest with another fault; run by make test-long")
			}
			o := newOutage(t)
			mirror := systest.ServeAt(t, o.sources[0], o.fake)
			o.start([]string{mirror, mirror})
			commands := []string{"tidy", "download"}
			projects := make(map[string]outageProject) // one for each command, so that the second region has seen neither
			for _, command := range commands {
				p := o.addPublicModules(command)
				p.private = o.addPrivateModule(command)
				projects[command] = p
				o.run(0, o.checkOut(0, p), "mod", "download")
			}
			test.inject(o)
			for _, command := range commands {
				o.build(1, projects[command], "mod", command)
			}
		})
	}
}

// With --fetch shared, the region with the working mirror is affected too, because the other is the home of some files.
func TestThrottledMirrorFailsOverToARegionWithAnotherMirror(t *testing.T) {
	t.Parallel()
	if suite.Short() {
		t.Skip("starts a cluster for each mode; run by make test-long")
	}
	for mode, flags := range fetchModes {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			o := newOutage(t)
			var isThrottled atomic.Bool
			var refused atomic.Int64
			first := systest.ServeAt(t, o.sources[0], http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if !isThrottled.Load() {
					o.fake.ServeHTTP(w, r)
					return
				}
				refused.Add(1)
				tooManyRequests(w, longRetryAfter)
			}))
			o.start([]string{first, systest.ServeAt(t, o.sources[1], o.fake)}, flags...)
			isThrottled.Store(true)
			for region := range o.gateways {
				o.build(region, o.addPublicModules(systest.RegionName(region)), "mod", "tidy")
			}
			if refused.Load() == 0 {
				t.Error("the throttled mirror received no request, so the test is ineffective")
			}
		})
	}
}

// outage is two regions, of two nodes and a gateway each, and their sources. The network has no route out.
type outage struct {
	t        *testing.T
	net      *wan.WAN
	regions  []*wan.Site
	sources  []*wan.Site // for the mirrors; the first also has the git host
	fake     *upstreamtest.Server
	git      *gitserver.Server
	gateways []*harness.Process
}

func newOutage(t *testing.T) *outage {
	t.Helper()
	var addrs []netip.Addr
	for i := range byte(4) {
		addrs = append(addrs, netip.AddrFrom4([4]byte{192, 0, 2, i + 1}))
	}
	o := &outage{t: t, net: wan.NewAt(t, addrs, wan.Path{}, 1), fake: upstreamtest.NewUnstarted(t), git: gitserver.New(t)}
	o.regions, o.sources = o.net.Sites[:2], o.net.Sites[2:]
	o.net.SetBoth(o.regions, o.regions, wan.Path{Delay: regionDelay})
	o.fake.ForkSumdb(300) // proofs need more than one tile
	systest.ServeGitAt(t, o.sources[0], o.git)
	return o
}

// start starts the regions, each with its entry in mirrors.
func (o *outage) start(mirrors []string, nodeFlags ...string) {
	home := o.t.TempDir()
	hosts := filepath.Join(home, "hosts")
	if err := os.WriteFile(hosts, fmt.Appendln(nil, o.sources[0].IP(), outageGitHost), 0o600); err != nil {
		o.t.Fatal(err)
	}
	env := append(o.git.Env(),
		"HTTP_PROXY=", "HTTPS_PROXY=", "http_proxy=", "https_proxy=", "HOME="+home, "NETRC=", "GIT_CONFIG_GLOBAL=",
		"HOSTS="+hosts, "PROGRAM="+harness.Binary(o.t),
	)
	c := harness.NewCluster(o.t, "--sumdb", o.fake.SumdbKey(), "--private", outageGitHost)
	for i, site := range o.regions {
		member := func(suffix string, flags ...string) harness.Spec {
			return harness.Spec{
				Name: systest.RegionName(i) + suffix, Region: systest.RegionName(i), Host: site,
				Program: "../matrix/testdata/with-hosts", Env: env, Flags: slices.Concat([]string{"--upstream", mirrors[i]}, flags),
			}
		}
		c.StartNode(member("-n1", nodeFlags...))
		c.StartNode(member("-n2", nodeFlags...))
		o.gateways = append(o.gateways, c.StartGateway(member("-g", "--http-addr", "127.0.0.1:0"))) // local clients need no token
	}
	c.WaitConverged()
}

func (o *outage) refuse() { o.net.SetBoth(o.regions, o.sources, wan.Path{Cut: wan.Refused}) }

func (o *outage) hang() {
	ended := o.t.Context().Done()
	o.fake.Fault("", upstreamtest.Fault{Block: ended})
	o.git.Intercept(func(http.ResponseWriter, *http.Request, http.Handler) { <-ended })
}

func (o *outage) throttle(delay time.Duration) {
	o.fake.Fault("", upstreamtest.Fault{Status: http.StatusTooManyRequests, Header: http.Header{"Retry-After": {fmt.Sprint(delay.Seconds())}}})
	o.git.Intercept(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) { tooManyRequests(w, delay) })
}

func tooManyRequests(w http.ResponseWriter, delay time.Duration) {
	w.Header().Set("Retry-After", fmt.Sprint(delay.Seconds()))
	http.Error(w, "too many requests", http.StatusTooManyRequests)
}

// outageProject lists the modules that a project imports, all at v1.0.0.
type outageProject struct {
	public  []string
	private string // optional
}

// addPublicModules adds a chain of modules, each of which imports the one before it.
func (o *outage) addPublicModules(name string) outageProject {
	var p outageProject
	for i := range 4 {
		path := fmt.Sprintf("example.com/%s/m%d", name, i)
		o.fake.Add(upstreamtest.Module{Path: path, Version: "v1.0.0", Pad: 100 << 10, Files: importingFiles(path, p.public[max(0, i-1):])})
		p.public = append(p.public, path)
	}
	return p
}

func (o *outage) addPrivateModule(name string) (path string) {
	path = outageGitHost + "/team/" + name
	o.git.Repo(path).Commit(importingFiles(path, nil), "v1.0.0")
	return path
}

// importingFiles returns a module with one package, which imports that of each of deps.
func importingFiles(path string, deps []string) map[string]string {
	var requires, imports strings.Builder
	for _, dep := range deps {
		fmt.Fprintf(&requires, "require %s v1.0.0\n", dep)
		fmt.Fprintf(&imports, "import _ %q\n", dep+"/pkg")
	}
	return map[string]string{"go.mod": "module " + path + "\ngo 1.24\n" + requires.String(), "pkg/pkg.go": "package pkg\n" + imports.String()}
}

// checkOut writes the project, without go.sum, for a new user in a region.
func (o *outage) checkOut(region int, p outageProject) *harness.Go {
	g := systest.NewGo(o.t, o.fake, o.gateways[region].URL(), "NO_PROXY="+o.regions[region].IP().String(), "GONOSUMDB="+outageGitHost)
	deps := slices.Clone(p.public)
	if p.private != "" {
		deps = append(deps, p.private)
	}
	files := importingFiles("example.com/work", deps)
	g.Write("go.mod", files["go.mod"])
	g.Write("work.go", files["pkg/pkg.go"])
	return g
}

// build runs a command in a new checkout, which must then compile without further downloads.
func (o *outage) build(region int, p outageProject, args ...string) {
	o.t.Helper()
	g := o.checkOut(region, p)
	o.run(region, g, args...)
	g.Env = append(g.Env, "GOPROXY=off")
	o.run(region, g, "build", "-mod=mod", ".")
	sums, err := os.ReadFile(filepath.Join(g.Dir, "go.sum"))
	if err != nil {
		o.t.Fatal(err)
	}
	for _, path := range p.public {
		if want := systest.GoSum(o.t, o.fake, path, "v1.0.0"); !strings.Contains(string(sums), want) {
			o.t.Errorf("go.sum lacks\n%sIt has\n%s", want, sums)
		}
	}
}

func (o *outage) run(region int, g *harness.Go, args ...string) {
	o.t.Helper()
	ctx, cancel := context.WithTimeout(o.t.Context(), outageBuildLimit)
	defer cancel()
	var out strings.Builder
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = g.Dir, g.Env, &out, &out
	start := time.Now()
	err := o.regions[region].Do(cmd.Run)
	o.t.Logf("go %s in %s took %.1f s", strings.Join(args, " "), systest.RegionName(region), time.Since(start).Seconds())
	if err != nil {
		o.t.Fatalf("%v, with a limit of %v\n%s", err, outageBuildLimit, &out)
	}
}
