package cli

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/reserve"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// showStatus exits with 0 only if the cluster has no problem, so advice must not leave another one behind.
const showStatus = "ringmod status"

const forgetAdvice = "`(ringmod forget [^`]+)`"

func TestAdviceOnLostMembersMakesTheClusterHealthy(t *testing.T) {
	t.Parallel()
	start := func(t *testing.T, nodes ...harness.Spec) deployment {
		t.Helper()
		d := deploy(t, upstreamtest.New(t, systest.FourVersions()...), nil)
		for _, node := range nodes {
			d.StartNode(node)
		}
		d.WaitConverged()
		return d
	}
	n2, n3, n4 := harness.Spec{Name: "n2"}, harness.Spec{Name: "n3"}, harness.Spec{Name: "n4"}
	t.Run("gateway", func(t *testing.T) {
		t.Parallel()
		d := start(t)
		d.StartGateway(harness.Spec{Name: "g1"})
		d.WaitConverged()
		d.Member("g1").Kill()
		d.follow(adviceCase{command: showStatus, problem: "gateway-down", advice: forgetAdvice, check: downloadModule})
	})
	t.Run("region", func(t *testing.T) {
		t.Parallel()
		d := start(t, n2, harness.Spec{Name: "far1", Region: "far"}, harness.Spec{Name: "far2", Region: "far"})
		d.Member("far1").Kill()
		d.Member("far2").Kill()
		d.follow(adviceCase{
			command: showStatus, problem: "region-down", advice: "run `(ringmod forget)` for nodes (\\w+) and (\\w+)", script: "$1 $2; $1 $3",
			check: downloadModule, limit: time.Minute,
		})
	})
	t.Run("every replica", func(t *testing.T) {
		t.Parallel()
		d := start(t, n2, n3, n4)
		d.Member("n3").Kill()
		d.Member("n4").Kill()
		d.follow(adviceCase{command: showStatus, problem: "copies-unreachable", advice: forgetAdvice, check: downloadModule, limit: time.Minute})
	})
	t.Run("too few nodes", func(t *testing.T) {
		t.Parallel()
		d := start(t, n2)
		d.Member("n2").Kill()
		d.follow(adviceCase{
			setup: "ringmod forget n2", command: showStatus, problem: "too-few-nodes", advice: "add a node to that region",
			act: func(...string) { d.StartNode(n3) }, limit: time.Minute,
		})
	})
}

func TestAdviceOnASeedThatNeverStartedMakesTheClusterHealthy(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	seeds := []string{reserve.Address(t), reserve.Address(t), reserve.Address(t)}
	slices.Sort(seeds)
	c := harness.NewCluster(t, "--upstream", fake.URL, "--join", strings.Join(seeds, ","))
	n1 := c.StartServe(harness.Spec{Name: "n1", Flags: []string{"--gossip-addr", seeds[0]}})
	c.StartNode(harness.Spec{Name: "n2", Flags: []string{"--gossip-addr", seeds[1]}})
	newTerminal(t, fake, n1.URL(), "RINGMOD_ADDR="+n1.GRPC).follow(adviceCase{command: showStatus, problem: "seed-missing", advice: forgetAdvice, limit: time.Minute})
}

func TestAdviceOnAFailingSourceLetsTheGoCommandDownload(t *testing.T) {
	t.Parallel()
	// A source is reported after it has failed for several modules.
	const download = "go mod download example.com/m0@v1.0.0 example.com/m1@v1.0.0 example.com/m2@v1.0.0"
	// start returns a function that restarts the server with only the given flags.
	start := func(t *testing.T) (fake *upstreamtest.Server, u *terminal, serve func(flags ...string)) {
		t.Helper()
		fake = upstreamtest.New(t)
		for i := range 3 {
			fake.Add(upstreamtest.Module{Path: fmt.Sprint("example.com/m", i), Version: "v1.0.0"})
		}
		dir, httpAddr, grpcAddr := t.TempDir(), reserve.Address(t), reserve.Address(t)
		var p *harness.Process
		return fake, newTerminal(t, fake, "http://"+httpAddr, "RINGMOD_ADDR="+grpcAddr), func(flags ...string) {
			if p != nil {
				p.Stop()
			}
			env := []string{"RINGMOD_UPSTREAM=" + fake.URL, "RINGMOD_SUMDB=" + fake.SumdbKey(), "HTTPS_PROXY=http://" + reserve.Address(t)}
			p = harness.ServeEnv(t, env, append([]string{"--data-dir", dir, "--http-addr", httpAddr, "--grpc-addr", grpcAddr}, flags...)...)
		}
	}
	const downloadOrStatus = download + " || { " + showStatus + "; exit 1; }"
	t.Run("upstream", func(t *testing.T) {
		t.Parallel()
		fake, u, serve := start(t)
		serve("--upstream", "http://"+reserve.Address(t))
		u.follow(adviceCase{
			command: downloadOrStatus, problem: "upstream-down", advice: `set another (--upstream)`,
			act: func(groups ...string) { serve(groups[0], fake.URL) }, check: showStatus,
		})
	})
	t.Run("checksum database", func(t *testing.T) {
		t.Parallel()
		fake, u, serve := start(t)
		fake.SumdbOff(true)
		serve()
		u.follow(adviceCase{
			command: downloadOrStatus, problem: "sumdb-down", advice: `give (--sumdb) a URL that serves the database`,
			act: func(groups ...string) { serve(groups[0], fake.SumdbKey()+" "+fake.SumdbURL()) }, check: showStatus,
		})
	})
	t.Run("a proxy that refuses checksum requests", func(t *testing.T) {
		t.Parallel()
		fake, u, serve := start(t)
		fake.Fault("/sumdb/", upstreamtest.Fault{Status: http.StatusForbidden})
		serve()
		u.follow(adviceCase{
			command: download, problem: "does not serve the database", advice: `set (--sumdb) '(\S+) https://\S+' to use it directly, keeping any \+KEY`,
			act: func(groups ...string) {
				key := strings.TrimPrefix(fake.SumdbKey(), fake.SumdbName())
				serve(groups[0], groups[1]+key+" "+fake.SumdbURL()) // the database's own host does not exist
			},
		})
	})
}

func TestAdviceOnAFullDiskMakesTheNodeStoreModulesAgain(t *testing.T) {
	t.Parallel()
	disk := t.TempDir()
	systest.MountTmpfs(t, disk, 256<<20)
	d := deploy(t, upstreamtest.New(t, systest.FourVersions()...), nil, "--data-dir", filepath.Join(disk, "data"))
	other := filepath.Join(disk, "other")
	d.follow(adviceCase{
		setup: "cat /dev/zero >" + other + " || " + downloadModule, command: showStatus, problem: "disk-read-only|cache-squeezed", advice: "Free (?:disk )?space",
		act: func(...string) {
			if err := os.Remove(other); err != nil {
				t.Fatal(err)
			}
		},
		check: "go mod download example.com/m@v1.1.0; ringmod list example.com/m | grep v1.1.0", limit: time.Minute,
	})
}

func TestAdviceOnConflictingSettingsPutsOneTokenFileInForce(t *testing.T) {
	t.Parallel()
	d := deploy(t, upstreamtest.New(t, systest.FourVersions()...), nil)
	n2 := d.StartNode(harness.Spec{Name: "n2"})
	d.WaitConverged()
	current := adviceFile(t, "developer "+adviceToken+" *\n")
	const applyAlone = " || test $? = 1" // the other node does not confirm the revision
	n2.Stop()
	d.must("ringmod settings apply --auth-file " + current + applyAlone)
	d.Member("n1").Stop()
	n2 = d.Restart("n2")
	d.must("ringmod settings apply --addr " + n2.GRPC + " --auth-file " + adviceFile(t, "other other-JX2wq5bTdcq *\n") + applyAlone)
	d.Restart("n1")
	d.follow(adviceCase{
		command: showStatus, problem: "settings-conflict", limit: time.Minute,
		advice: "Run `(ringmod settings apply)` with the (--auth-file) and (--rules) that should be in force, or (off) for none", script: "$1 $2 " + current + " $3 $4",
		check: "curl -fsS -u token:" + adviceToken + " $GW/example.com/m/@v/list",
	})
}

func TestAdviceOnARegionWithoutARouteMakesTheClusterHealthy(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	for i := range 10 {
		fake.Add(upstreamtest.Module{Path: fmt.Sprint("example.com/m", i), Version: "v1.0.0"})
	}
	d := deploy(t, fake, nil, "--replicas", "1")
	far := d.StartServe(harness.Spec{Name: "far1", Region: "far", Flags: []string{"--upstream", "http://" + reserve.Address(t), "--http-addr", reserve.Address(t)}})
	d.WaitConverged()
	download := func(modules string) string {
		return "for i in " + modules + "; do GOPROXY=" + far.URL() + " go mod download example.com/m$i@v1.0.0; done"
	}
	d.follow(adviceCase{
		setup: download("0 1 2 3 4"), command: showStatus, problem: "route-down", advice: `set (--fetch) (remote) on its nodes`,
		act: func(groups ...string) {
			far.Stop()
			d.Restart("far1", groups...)
		},
		check: download("5 6 7 8 9") + "; " + showStatus, limit: time.Minute,
	})
}

func TestAdviceOnAnExpiredCertificateLetsTheGoCommandDownloadWithoutARestart(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]adviceCase{
		"status": {command: showStatus, problem: "certificate-ended", advice: "Replace the files with new certificates", check: downloadModule},
		"doctor": {problem: "but the local time is", advice: "notify the operators", check: downloadModule + "; " + showStatus},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fake := upstreamtest.New(t, systest.FourVersions()...)
			cert, key := systest.CertificateUntil(t, time.Now().Add(-time.Hour))
			newCert, newKey := systest.Certificate(t)
			p := systest.ServeVerifying(t, fake, t.TempDir(), "--tls-cert", cert, "--tls-key", key)
			c.script, c.limit = "cp "+newKey+" "+key+"; cp "+newCert+" "+cert, time.Minute
			newTerminal(t, fake, "https://"+p.HTTP, "RINGMOD_ADDR="+p.GRPC, "SSL_CERT_FILE="+cert).follow(c)
		})
	}
}

func TestAdviceOnAThrottledUpstreamKeepsRequestsWithinItsLimit(t *testing.T) {
	t.Parallel()
	const modules, allowed = 16, 4
	fake := upstreamtest.New(t)
	for i := range modules {
		fake.Add(upstreamtest.Module{Path: fmt.Sprint("example.com/m", i), Version: "v1.0.0"})
	}
	fake.Fault("/@v/", upstreamtest.Fault{DelayHeader: 100 * time.Millisecond})
	var (
		running atomic.Int32
		banned  atomic.Bool
	)
	mirror := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer running.Add(-1)
		if running.Add(1) > allowed {
			banned.Store(true)
		}
		if banned.Load() {
			w.Header().Set("Retry-After", "60")
			w.WriteHeader(http.StatusTooManyRequests)
			return
		}
		fake.ServeHTTP(w, r)
	}))
	t.Cleanup(mirror.Close)
	d := deploy(t, fake, nil, "--upstream", mirror.URL)
	download := fmt.Sprintf(`curl -fsS -m 5 --parallel --parallel-immediate --fail-early -o 'm#1.zip' "$GW/example.com/m[0-%d]/@v/v1.0.0.zip"`, modules-1)
	d.follow(adviceCase{
		command: download + " || { " + showStatus + "; exit 1; }", problem: "upstream-held", advice: `set (--host-limits) for it`,
		act: func(groups ...string) {
			d.Member("n1").Stop()
			banned.Store(false) // the ban ends, and would begin again without the limit
			d.Restart("n1", groups[0], "127.0.0.1=2")
		},
		check: showStatus,
	})
}
