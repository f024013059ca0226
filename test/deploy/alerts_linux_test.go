package deploy

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	"github.com/ringmod/ringmod/test/baddisk"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/gitserver"
	"github.com/ringmod/ringmod/test/internal/systest"
	"github.com/ringmod/ringmod/test/wan"
)

// For each alert, the test looks in this source file for a call of monitoredCluster.fires.
func TestEveryAlertHasATestThatFiresIt(t *testing.T) {
	t.Parallel()
	tests := readText(t, "alerts_linux_test.go")
	for _, rule := range regexp.MustCompile(`- alert: (\w+)`).FindAllStringSubmatch(readText(t, rulesFile), -1) {
		if !strings.Contains(tests, `w.fires("`+rule[1]+`"`) {
			t.Errorf("no test makes %s fire", rule[1])
		}
	}
}

func TestClusterFailuresFireTheirAlerts(t *testing.T) {
	t.Parallel()
	if suite.Short() {
		t.Skip("takes a minute; run by make test-long")
	}
	harness.NeedPrometheus(t)
	fake := upstreamtest.New(t)
	upstream := httptest.NewServer(fake)
	t.Cleanup(upstream.Close)
	disk := baddisk.New(t)
	c := harness.NewCluster(t, "--upstream", upstream.URL, "--sumdb", fake.SumdbKey())
	c.StartNode(harness.Spec{Name: "n1", Flags: []string{"--data-dir", disk.Dir}})
	c.StartNode(harness.Spec{Name: "n2"})
	c.StartNode(harness.Spec{Name: "n3"})
	gateway := c.StartGateway(harness.Spec{Name: "g1"})
	c.WaitConverged()
	w := watch(t, c, nil, fake, gateway)
	if err := w.sendTraffic(); err != nil {
		t.Fatal(err)
	}
	w.awaitNoAlerts("in a healthy cluster")

	disk.FailWrites(syscall.EIO)
	w.fires("RingmodDiskFails", "instance", "n1")
	disk.Heal()

	undo := fake.ForkSumdb(300)
	w.fires("RingmodChecksumDatabaseRefused", "reason", "forked")
	undo()

	cert, key := systest.CertificateUntil(t, time.Now().AddDate(0, 0, 10))
	c.StartGateway(harness.Spec{Name: "g2", Flags: []string{"--tls-cert", cert, "--tls-key", key}})
	w.Scrape()
	w.fires("RingmodCertificateEnds", "instance", "g2")
	c.Member("g2").Kill()
	w.fires("RingmodDegraded", "reason", "gateway-down")

	upstream.CloseClientConnections()
	upstream.Close()
	w.Eventually("the alert to name the host", func() error {
		if text := w.fires("RingmodUpstreamDown", "reason", "upstream-down"); !strings.Contains(text, upstream.Listener.Addr().String()) {
			return errors.New(text)
		}
		return nil
	})

	c.Member("n2").Kill()
	c.Member("n3").Kill()
	w.fires("RingmodProcessDown", "instance", "n3")
	w.fires("RingmodCopiesUnreachable", "reason", "copies-unreachable")

	gateway.Kill()
	w.gateways = nil
	w.fires("RingmodNoGateway", "job", "ringmod")
}

func TestErrorsAndRestartsFireTheirAlerts(t *testing.T) {
	t.Parallel()
	harness.NeedPrometheus(t)
	fake := upstreamtest.New(t)
	c, gateways := systest.StartCluster(t, fake, 1, 1)
	w := watch(t, c, nil, fake, gateways...)
	w.awaitData("the gateway", "ringmod:failures:increase5m")
	// Two modules are too few for the nodes to blame the upstream, which still supplies a third.
	fake.Fault("example.com/broken", upstreamtest.Fault{Status: http.StatusInternalServerError})
	for i := range 20 {
		if err := getOK(gateways[0], fmt.Sprintf("example.com/broken%d/@v/v1.0.%d.mod", i%2, i)); err == nil {
			t.Fatal("a broken module works")
		}
	}
	wantMention(t, w.fires("RingmodErrors", "instance", "g1"), "% of requests to g1")

	for restarts := 1; restarts <= 4; restarts++ {
		c.Member("n1").Kill()
		c.Restart("n1")
		w.Scrape()
		w.awaitData("a restart", fmt.Sprintf(`changes(process_start_time_seconds{instance="n1"}[5m]) >= %d`, restarts))
	}
	w.fires("RingmodCrashLoop", "instance", "n1")
}

// Prometheus runs at a third site, which reaches both others.
func TestGatewayThatIsCutOffPagesByItsOwnName(t *testing.T) {
	t.Parallel()
	if suite.Short() {
		t.Skip("waits for connections to time out; run by make test-long")
	}
	harness.NeedPrometheus(t)
	world, fake := wan.New(t, 3, wan.Path{}, 1), upstreamtest.NewUnstarted(t)
	c := harness.NewCluster(t, "--upstream", systest.ServeAt(t, world.Sites[2], fake), "--sumdb", "off")
	node := c.StartNode(harness.Spec{Name: "n1", Host: world.Sites[0]})
	c.StartGateway(harness.Spec{Name: "g1", Host: world.Sites[1], ViewFrom: []string{node.GRPC}})
	w := watch(t, c, world.Sites[2], fake)
	w.awaitData("both members", `count(ringmod_health{reason="no-nodes"} == 0) == 2`)
	world.SetBoth(world.Sites[:1], world.Sites[1:2], wan.Path{Cut: wan.Everything})
	wantMention(t, w.fires("RingmodGatewayCutOff", "instance", "g1"), "from g1")
	if got, err := w.Query(`ALERTS{severity="page",alertname!="RingmodGatewayCutOff"}`); err != nil || len(got) > 0 {
		t.Errorf("other pages: %v, %v", got, err)
	}
}

func TestAlertNamesTheSettingThatRequestsWaitFor(t *testing.T) {
	t.Parallel()
	if suite.Short() {
		t.Skip("waits for a queue to age; run by make test-long")
	}
	harness.NeedPrometheus(t)
	fake := upstreamtest.New(t)
	c, gateways := systest.StartCluster(t, fake, 1, 1, "--host-requests", "2")
	w := watch(t, c, nil, fake)
	release := make(chan struct{})
	fake.Fault("example.com/slow", upstreamtest.Fault{Block: release})
	var requests sync.WaitGroup
	defer requests.Wait()
	defer close(release)
	for i := range 3 {
		requests.Go(func() { _ = getOK(gateways[0], fmt.Sprintf("example.com/slow%d/@v/list", i)) })
	}
	w.fires("RingmodUpstreamQueue", "setting", "--host-requests")
}

func TestAlertsFireForAStaleVulnDBAndNewVulnerabilities(t *testing.T) {
	t.Parallel()
	harness.NeedPrometheus(t)
	db := systest.VulnDBModule(time.Now().AddDate(0, 0, -40), vulndbtest.Record{ID: "GO-2026-0001", Module: "example.com/used"})
	fake := upstreamtest.New(t, db)
	c, gateways := systest.StartCluster(t, fake, 2, 1)
	w := watch(t, c, nil, fake, gateways...)
	w.awaitNoAlerts("before the database is used")
	// Downloads must be recorded before the first vulnerability check, because the next check is 10
	// minutes later.
	w.Eventually("a download to be recorded", func() error {
		return errors.Join(w.sendTraffic(), hasVersionInUse(gateways[0]))
	})
	w.Eventually("the database", func() error { return getOK(gateways[0], "-/api/v1/vulns") })
	w.fires("RingmodVulnDBStale", "severity", "ticket")
	w.fires("RingmodNewVulnerabilities", "severity", "ticket")
}

func TestAlertFiresWhenGatewaysHaveDifferentModuleRules(t *testing.T) {
	t.Parallel()
	harness.NeedPrometheus(t)
	fake, rules := upstreamtest.New(t), filepath.Join(t.TempDir(), "rules.yaml")
	if err := os.WriteFile(rules, []byte("rules: [{modules: example.com/old, deny: Unmaintained.}]"), 0o600); err != nil {
		t.Fatal(err)
	}
	c, gateways := systest.StartCluster(t, fake, 1, 1)
	gateways = append(gateways, c.StartGateway(harness.Spec{Name: "g2", Flags: []string{"--rules", rules}}))
	w := watch(t, c, nil, fake, gateways...)
	w.fires("RingmodRulesDiffer", "severity", "ticket")
}

// accessSeries have data only in TestAlertsNameTheGatewayFileOrIssuer.
var accessSeries = []string{`ringmod_tokens_info{digest!~"none|unknown"}`, "ringmod_own_settings", "ringmod_reload_failed", "ringmod_issuer_down"}

func TestAlertsNameTheGatewayFileOrIssuer(t *testing.T) {
	t.Parallel()
	harness.NeedPrometheus(t)
	fake, dir, issuer := upstreamtest.New(t), t.TempDir(), httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(issuer.Close)
	write := func(file, text string) string {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return file
	}
	cert, key := systest.Certificate(t)
	files := map[string]string{
		"--auth-file":        systest.TokenFile(t),
		"--tls-cert":         cert,
		"--rules":            write(filepath.Join(dir, "rules"), "rules: [{modules: example.com/old, deny: Unmaintained.}]"),
		"--hook-secret-file": write(filepath.Join(dir, "hooks"), "0123456789abcdef"),
		"--credentials":      write(filepath.Join(dir, "credentials"), "git.example.com: {token: first}"),
		"--git-config":       write(filepath.Join(dir, "git"), "[http]\n"),
		"NETRC":              write(filepath.Join(dir, "netrc"), ""),
	}
	flags := func(names ...string) (all []string) {
		for _, name := range names {
			all = append(all, name, files[name])
		}
		return all
	}
	people := write(filepath.Join(dir, "people"), fmt.Sprintf("sign-in oidc:%s client=ringmod\ndev oidc:%[1]s * group=dev\n", issuer.URL))
	c := harness.NewCluster(t, "--upstream", fake.URL, "--sumdb", "off", "--private", "git.example.com")
	node := c.StartNode(harness.Spec{Name: "n1", Env: []string{"NETRC=" + files["NETRC"]}, Flags: flags("--credentials", "--git-config")})
	c.StartGateway(harness.Spec{Name: "static", Flags: flags("--auth-file")})
	c.StartGateway(harness.Spec{Name: "people", Flags: []string{"--auth-file", people}})
	c.StartGateway(harness.Spec{Name: "open"})
	c.StartGateway(harness.Spec{Name: "own", Flags: append(flags("--rules", "--hook-secret-file", "--tls-cert"), "--tls-key", key, "--own-settings")})
	for _, file := range files {
		if err := os.Remove(file); err != nil {
			t.Fatal(err)
		}
	}
	w := watch(t, c, nil, fake)
	wantMention(t, w.fires("RingmodTokensDiffer", "severity", "ticket"), "people has")
	w.fires("RingmodGatewayOpen", "instance", "open")
	w.fires("RingmodIssuerDown", "issuer", issuer.URL)
	for flag, file := range files {
		w.fires("RingmodReloadFailed", "file", flag)
		w.Eventually("the status to name "+file, func() error {
			if _, out := node.Command(t.Context(), "status"); !strings.Contains(out, file) {
				return errors.New(out)
			}
			return nil
		})
	}
	for _, series := range accessSeries {
		w.awaitData("an alert rule", series)
	}
	if got, err := w.Query(`ALERTS{alertname="RingmodRulesDiffer"} or ALERTS{alertname="RingmodGatewayOpen",instance!="open"}`); err != nil || len(got) > 0 {
		t.Errorf("alerts for intended differences: %v, %v", got, err)
	}
}

func TestAlertFiresUntilRestoredSettingsAreApplied(t *testing.T) {
	t.Parallel()
	harness.NeedPrometheus(t)
	fake, tokens, backup := upstreamtest.New(t), systest.TokenFile(t), filepath.Join(t.TempDir(), "backup")
	run := func(c *harness.Cluster, args ...string) {
		if status, out := c.Member("n1").Command(t.Context(), args...); status != 0 {
			t.Fatalf("%s: status %d: %s", args, status, out)
		}
	}
	lost, _ := systest.StartCluster(t, fake, 1, 0)
	run(lost, "settings", "apply", "--auth-file", tokens)
	run(lost, "backup", backup)
	c, _ := systest.StartCluster(t, fake, 1, 1)
	run(c, "restore", "--force", backup) // each test cluster has its own name
	w := watch(t, c, nil, fake)
	w.fires("RingmodSettingsOutdated", "reason", "settings-restored")
	run(c, "settings", "apply", "--auth-file", tokens)
	w.awaitNoAlerts("after the settings were applied")
}

func TestAlertFiresUntilRequiredTokensAreApplied(t *testing.T) {
	t.Parallel()
	harness.NeedPrometheus(t)
	fake := upstreamtest.New(t)
	c, _ := systest.StartCluster(t, fake, 1, 0)
	c.StartGateway(harness.Spec{Name: "g1", Flags: []string{"--auth-file", "cluster"}})
	w := watch(t, c, nil, fake)
	w.fires("RingmodSettingsMissing", "reason", "settings-missing")
	if status, out := c.Member("n1").Command(t.Context(), "settings", "apply", "--auth-file", systest.TokenFile(t)); status != 0 {
		t.Fatalf("status %d: %s", status, out)
	}
	w.awaitNoAlerts("after the tokens were applied")
}

func TestAlertFiresIfTheModulesInUseDoNotFit(t *testing.T) {
	t.Parallel()
	harness.NeedPrometheus(t)
	fake := upstreamtest.New(t)
	c := harness.NewCluster(t, "--upstream", fake.URL, "--sumdb", fake.SumdbKey())
	c.StartNode(harness.Spec{Name: "n1", Flags: []string{"--disk-limit", "16MiB"}})
	gateway := c.StartGateway(harness.Spec{Name: "g1"})
	c.WaitConverged()
	w := watch(t, c, nil, fake)
	modules := systest.ObjectsOf(fake, systest.AddModules(t, fake, "large", 20, 1<<20))
	systest.ReadAll(t, gateway, modules)
	if _, out := c.Member("n1").Command(t.Context(), "status"); !strings.Contains(out, "\nok ") {
		t.Errorf("after one use of each module: got %s, want ok", out)
	}
	systest.ReadAll(t, gateway, modules)
	w.fires("RingmodCapacityLow", "reason", "evicting-early")
	w.awaitData("the capacity", "ringmod_working_set_bytes < ringmod_capacity_bytes", "region")
}

func hasVersionInUse(gateway *harness.Process) error {
	resp, err := gateway.Client().Get(gateway.URL() + "/-/api/v1/versions?in_use=true")
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	var page struct{ Versions []any }
	if err := json.NewDecoder(resp.Body).Decode(&page); err != nil || len(page.Versions) > 0 {
		return err
	}
	return errors.New("no version is in use")
}

// The test corrupts the only copy of a module that upstream no longer has.
func TestAlertFiresWhenModulesCannotBeRepaired(t *testing.T) {
	t.Parallel()
	harness.NeedPrometheus(t)
	fake := upstreamtest.New(t)
	c, gateways := systest.StartCluster(t, fake, 1, 1)
	w := watch(t, c, nil, fake, gateways...)
	if err := w.sendTraffic(); err != nil {
		t.Fatal(err)
	}
	systest.Eventually(t, "the files to be stored", func() bool { return len(systest.StoredObjects(t, c, "n1")) == 3 })
	fake.Fault("", upstreamtest.Fault{Status: http.StatusNotFound})
	systest.CorruptAll(t, c, "n1", systest.StoredObjects(t, c, "n1"))
	status, found := c.Member("n1").Command(t.Context(), "scrub", "--all")
	t.Logf("scrub exited with status %d: %s", status, found)
	w.fires("RingmodModulesLost", "instance", "n1")
}

// Prometheus runs in the first of the two regions.
func TestRegionDownAlertFiresUntilANetworkPartitionHeals(t *testing.T) {
	t.Parallel()
	if suite.Short() {
		t.Skip("takes a minute; run by make test-long")
	}
	harness.NeedPrometheus(t)
	world := systest.StartRegions(t, 2, wan.Path{})
	w := watch(t, world.Cluster, world.Sites[0], world.Fake, world.Gateways...)
	w.awaitNoAlerts("while both regions are healthy")
	world.SetBoth(world.Sites[:1], world.Sites[1:], wan.Path{Cut: wan.Everything})
	w.gateways = world.Gateways[:1]
	w.fires("RingmodRegionDown", "severity", "ticket")
	world.SetBoth(world.Sites[:1], world.Sites[1:], wan.Path{})
	w.awaitNoAlerts("after the link was restored")
}

func TestAlertFiresWhenACopyingRegionFallsBehind(t *testing.T) {
	t.Parallel()
	harness.NeedPrometheus(t)
	fake := upstreamtest.New(t)
	c, _ := systest.StartCluster(t, fake, 1, 0)
	c.StartNode(harness.Spec{Name: "standby", Region: "r2", Flags: []string{"--copy", "all"}})
	c.WaitConverged()
	c.Member("n1").Kill()
	w := watch(t, c, nil, fake)
	w.fires("RingmodRegionCopyBehind", "severity", "ticket")
}

func TestAlertsOfLastingIncidentsNameTheirFix(t *testing.T) {
	t.Parallel()
	harness.NeedPrometheus(t)
	const expired, removed = "git.example.com/expired", "git.example.com/removed"
	host, fake := gitserver.New(t), upstreamtest.New(t)
	var entries string
	for _, team := range []string{expired, removed} {
		for _, repo := range []string{"/a", "/b"} {
			host.Repo(team+repo).Commit(map[string]string{"go.mod": "module " + team + repo + "\n"}, "v1.0.0")
		}
		host.Guard(team, "bot", "first")
		entries += team + ": {login: bot, token: first}\n"
	}
	file := filepath.Join(t.TempDir(), "credentials.yaml")
	if err := os.WriteFile(file, []byte(entries), 0o600); err != nil {
		t.Fatal(err)
	}
	c := harness.NewCluster(t, "--upstream", fake.URL, "--sumdb", "off", "--private", "git.example.com")
	for _, name := range []string{"n1", "n2"} {
		c.StartNode(harness.Spec{Name: name, Env: host.Env(), Flags: []string{"--credentials", file, "--archive", "file://" + t.TempDir()}})
	}
	gateway := c.StartGateway(harness.Spec{Name: "g1"})
	c.WaitConverged()
	w := watch(t, c, nil, fake, gateway)
	for _, module := range []string{expired + "/a", expired + "/b", removed + "/a", removed + "/b"} {
		if err := errors.Join(w.sendTraffic(), getOK(gateway, module+"/@v/v1.0.0.info")); err != nil {
			t.Fatal(err)
		}
	}

	host.Guard(expired, "bot", "second")
	host.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if strings.HasPrefix(r.URL.Path, "/removed/") {
			http.NotFound(w, r)
			return
		}
		next.ServeHTTP(w, r)
	})
	fake.Fault("", upstreamtest.Fault{Status: http.StatusNotFound})
	for _, team := range []string{expired, removed} {
		if err := getOK(gateway, team+"/a/@v/v1.1.0.info"); err == nil {
			t.Fatalf("%s still works", team)
		}
	}
	for fix, text := range map[string]string{
		"Replace the token":  w.fires("RingmodCredentialsRejected", "entry", expired),
		"account's access":   w.fires("RingmodCredentialsRejected", "entry", removed),
		"the proxy's URL":    w.fires("RingmodUpstreamDown", "reason", "upstream-empty"),
		"the same --archive": w.fires("RingmodDegraded", "reason", "archive-differs"),
	} {
		wantMention(t, text, fix)
	}
}
