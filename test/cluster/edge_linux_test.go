package cluster

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/config/goenv"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
	"github.com/ringmod/ringmod/test/wan"
)

// office is an edge behind a NAT router, 100 ms from two nodes.
type office struct {
	*rotationTest

	link                *wan.WAN
	center, router, lan *wan.Site
}

var officeLink = wan.Path{Delay: 50 * time.Millisecond}

func startOffice(t *testing.T, upstream http.Handler, sumdb string, edgeFlags ...string) *office {
	t.Helper()
	if _, err := exec.LookPath("nft"); err != nil && os.Getenv("CI") != "true" {
		t.Skipf("%v: install nftables", err)
	}
	o := &office{link: wan.New(t, 2, officeLink, 1), lan: wan.NewAt(t, []netip.Addr{netip.MustParseAddr("192.168.1.2")}, wan.Path{}, 1).Sites[0]}
	o.center, o.router = o.link.Sites[0], o.link.Sites[1]
	o.rotationTest = &rotationTest{Cluster: newSecureCluster(t, "--sumdb", sumdb), t: t, keys: initKeys(t), copies: map[string]keyDir{}}

	anchor := exec.Command("sleep", "60") // names the namespace
	o.at(o.lan, func() { _ = anchor.Start() })
	defer func() { _, _ = anchor.Process.Kill(), anchor.Wait() }()
	o.shell(o.router, fmt.Sprintf(`ip link add lan0 type veth peer name lan0 netns %d; ip addr add 172.16.0.1/24 dev lan0; ip link set lan0 up
		echo 1 >/proc/sys/net/ipv4/ip_forward
		nft 'table ip nat { chain out { type nat hook postrouting priority srcnat; oifname wan0 masquerade random; }; }'`, anchor.Process.Pid))
	o.shell(o.lan, "ip addr add 172.16.0.2/24 dev lan0; ip link set lan0 up; ip route add default via 172.16.0.1")

	url := systest.ServeAt(t, o.center, upstream)
	for _, name := range []string{"n1", "n2"} {
		flags := []string{"--upstream", url, "--private", "corp.example.com", "--private-upstream", url}
		o.StartNode(harness.Spec{Name: name, Host: o.center, Flags: append(flags, o.install(name).flags(identity.Node)...)})
	}
	edge := keyedGateway("edge", o.install("edge"), nodeAddrs(o.Cluster)...)
	edge.Host, edge.Flags = o.lan, slices.Concat(edge.Flags, edgeFlags, []string{"--disk-cache", "2GiB", "--http-addr", "127.0.0.1:0"})
	o.StartGateway(edge)
	o.WaitConverged()
	return o
}

func (o *office) at(site *wan.Site, do func()) {
	o.t.Helper()
	runtime.LockOSThread()
	leave, err := site.Enter()
	if err == nil {
		do()
		err = leave()
	}
	if err != nil {
		o.t.Fatal(err)
	}
	runtime.UnlockOSThread()
}

func (o *office) runAt(site *wan.Site, args ...string) (status int, stdout, stderr string) {
	var out, errOut strings.Builder
	cmd := exec.Command(harness.Binary(o.t), args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = []string{"HOME=" + o.t.TempDir()}, &out, &errOut
	_ = site.Do(cmd.Run)
	return cmd.ProcessState.ExitCode(), out.String(), errOut.String()
}

func (o *office) shell(site *wan.Site, script string) {
	o.t.Helper()
	o.at(site, func() {
		if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
			o.t.Fatalf("%s: %v: %s", script, err, out)
		}
	})
}

// buildThrice runs build with a cold edge, a restarted one, and one that was killed and has no link.
func (o *office) buildThrice(build func(proxy string)) {
	o.t.Helper()
	received := func() int64 {
		before := o.link.Stats(o.center, o.router).Bytes
		o.at(o.lan, func() { build(o.Member("edge").URL()) })
		return o.link.Stats(o.center, o.router).Bytes - before
	}
	cold := received()
	o.Member("edge").Stop()
	edge := o.Restart("edge")
	warm := received()
	if ratio := edge.Metric("ringmod_disk_cache_hit_ratio"); ratio != 1 || warm > cold/20 {
		o.t.Errorf("the second build had a hit ratio of %v", ratio)
	}
	o.t.Logf("the link carried %d bytes for the first build, and %d for the second", cold, warm)

	o.link.SetBoth(o.link.Sites, o.link.Sites, wan.Path{Cut: wan.Everything})
	edge.Kill()
	o.Restart("edge")
	received()
	if status, text, err := systest.Get(o.Member("edge"), "-/available"); status != http.StatusOK {
		o.t.Errorf("/-/available: %d %s %v", status, text, err)
	}
	o.link.SetBoth(o.link.Sites, o.link.Sites, officeLink)
}

func TestEdgeBehindNATBuildsWithoutItsLinkAndFollowsPurgesAndRotations(t *testing.T) {
	t.Parallel()
	fake, packages := upstreamtest.NewUnstarted(t), []string{"get"}
	for i, path := range []string{"example.com/warmed", "example.com/a", "example.com/b", "corp.example.com/c"} {
		fake.Add(upstreamtest.Module{Path: path, Version: "v1.0.0", Pad: int64(i) << 20, Files: map[string]string{"pkg/p.go": "package p\n"}})
		if i > 0 {
			packages = append(packages, path+"/pkg@latest")
		}
	}
	o := startOffice(t, fake, fake.SumdbKey())
	if status, _, stderr := o.runAt(o.lan, "warm", "--gateway", o.Member("edge").URL(), "--sumdb", fake.SumdbKey(), "example.com/warmed/pkg@v1.0.0"); status != 0 {
		t.Fatalf("warm: %s", stderr)
	}
	builds := 0
	o.buildThrice(func(proxy string) {
		g := systest.NewGo(t, fake, proxy, "GONOSUMDB=corp.example.com")
		g.Must(packages...)
		if builds++; builds == 3 {
			g.Must("get", "example.com/warmed/pkg@v1.0.0")
		}
	})

	members := []string{"n1", "n2", "edge"}
	o.run = func(args ...string) (int, string, string) { return o.runAt(o.center, args...) }
	o.await(beforeRotation, true, members...)
	for _, state := range []string{trustsNewKey, usesNewKey, droppedOldKey} {
		o.rotate()
		o.deliver(members...)
		o.await(state, true, members...)
	}
	if status, stdout, stderr := o.admin(append(o.keys.flags(identity.Operator), "purge", "example.com/a@v1.0.0")...); status != 0 {
		t.Fatalf("purge: %s%s", stdout, stderr)
	}
	const zip = "example.com/a/@v/v1.0.0.zip"
	if status, _, err := systest.Get(o.Member("edge"), zip); status != http.StatusGone {
		t.Errorf("the purged zip: %d, %v", status, err)
	}
	systest.Eventually(t, "only the purged file to be deleted", func() bool {
		zips, _ := filepath.Glob(filepath.Join(o.DataDir("edge"), "disk-cache/objects/example.com/[ab]/@v/*.zip"))
		return len(zips) == 1 && !strings.HasSuffix(zips[0], zip)
	})
}

// The test downloads ringmod's own dependencies. With -v, it compares the time with that of 'ringmod serve'.
func TestRealProjectDownloadsThroughAnEdgeBehindNAT(t *testing.T) { //nolint:paralleltest // needs exclusive use of the machine
	if suite.Short() {
		t.Skip("needs the real upstream; run by make e2e")
	}
	env, envErr := goenv.Current(t.Context())
	goMod, readErr := os.ReadFile("../../go.mod")
	mirror, urlErr := url.Parse(strings.FieldsFunc(env["GOPROXY"], func(r rune) bool { return r == ',' || r == '|' })[0])
	if err := errors.Join(envErr, readErr, urlErr); err != nil {
		t.Fatal(err)
	}
	upstream := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(mirror) }}
	download := func(proxy string) time.Duration {
		g := harness.NewGo(t, "GOPROXY="+proxy)
		defer os.RemoveAll(g.ModCache)
		g.Write("go.mod", string(goMod))
		start := time.Now()
		g.Must("mod", "download")
		return time.Since(start)
	}
	o := startOffice(t, upstream, "sum.golang.org")
	o.buildThrice(func(proxy string) { download(proxy) })

	serve := harness.Serve(t, "--upstream", mirror.String(), "--data-dir", t.TempDir())
	download(serve.URL())
	var ratios []float64
	for range 9 {
		local := download(serve.URL())
		o.at(o.lan, func() { ratios = append(ratios, download(o.Member("edge").URL()).Seconds()/local.Seconds()) })
	}
	t.Logf("time through the edge, divided by that through serve: %.2f", slices.Sorted(slices.Values(ratios)))
}

func TestWarmFailsIfTheEdgeDoesNotKeepAFile(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	c := harness.NewCluster(t, "--upstream", fake.URL, "--sumdb", fake.SumdbKey())
	c.StartNode(harness.Spec{Name: "n1"})
	edge := c.StartGateway(harness.Spec{Name: "edge", Flags: []string{"--disk-cache", "20MiB"}})
	c.WaitConverged()
	for want, size := range []int64{1 << 20, 11 << 20} {
		version := fmt.Sprintf("v1.%d.0", want)
		fake.Add(upstreamtest.Module{Path: "example.com/m", Version: version, Pad: size})
		cmd := exec.Command(harness.Binary(t), "warm", "--gateway", edge.URL(), "--sumdb", fake.SumdbKey(), "example.com/m@"+version)
		cmd.Env = []string{"HOME=" + t.TempDir()}
		if out, _ := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != want {
			t.Errorf("a zip of %d bytes: exit status %d: %s", size, cmd.ProcessState.ExitCode(), out)
		}
	}
}
