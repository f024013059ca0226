package cli

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

func TestAdviceAfterARestoreEndsItsWarningsInAClusterWithoutRules(t *testing.T) {
	t.Parallel()
	const revoked, applyAdvice = "revoked-JX2wq5bTdcq", "Run .(ringmod settings apply). with the current (--auth-file) and (--rules), or (off) for none"
	fake, backup := upstreamtest.New(t, systest.FourVersions()...), filepath.Join(t.TempDir(), "backup")
	current := "developer " + adviceToken + " *\n"
	env := []string{"BACKUP=" + backup, "OLD=" + adviceFile(t, current+"former "+revoked+" *\n"), "CURRENT=" + adviceFile(t, current), "RINGMOD_TOKEN=" + adviceToken}
	start := func(t *testing.T) *terminal {
		t.Helper()
		c := harness.NewCluster(t, "--upstream", fake.URL, "--cluster", "advice")
		p := c.StartServe(harness.Spec{Name: "n1"})
		c.WaitConverged()
		return newTerminal(t, fake, p.URL(), append([]string{"RINGMOD_ADDR=" + p.GRPC, "GW=" + p.URL()}, env...)...)
	}
	start(t).await("ringmod settings apply --auth-file $OLD; ringmod backup $BACKUP")
	status := func(token string) string {
		return `$(curl -s -o /dev/null -w '%{http_code}' -u token:` + token + ` $GW/example.com/m/@v/list)`
	}
	const restore, apply = "ringmod restore $BACKUP", "$1 $2 $$CURRENT $3 $4"
	isRevoked := "test " + status(revoked) + " = 401; test " + status(adviceToken) + " = 200; ringmod status"
	followAll(t, start, []adviceCase{
		{name: "restore", command: restore, problem: "no private module", advice: applyAdvice, script: apply, check: isRevoked},
		{name: "confirm", command: restore, problem: "no private module", advice: `run '(ringmod settings confirm)'`, check: "ringmod settings history | grep -q '^2 *current'"},
		{name: "status", setup: restore, command: "ringmod status", problem: "settings apply", advice: applyAdvice, script: apply, check: isRevoked},
		{
			name: "lost downloads", setup: restore + " >restored", command: "ringmod uses example.com/m || { cat restored; exit 1; }",
			problem: "downloads are unknown", advice: `partial until '(ringmod forget \S+)'`,
		},
	})
}

func TestAdviceOnMissingTokensMakesTheGatewayServe(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, systest.FourVersions()...)
	c := harness.NewCluster(t, "--upstream", fake.URL, "--sumdb", fake.SumdbKey())
	p := c.StartServe(harness.Spec{Name: "n1", Flags: []string{"--auth-file", "cluster"}})
	newTerminal(t, fake, p.URL(), "RINGMOD_ADDR="+p.GRPC, "CURRENT="+adviceFile(t, "anyone - *\n")).follow(adviceCase{
		command: "ringmod status", problem: "settings-missing",
		advice: "Run `(ringmod settings apply)` with (--auth-file), or restore", script: "$1 $2 $$CURRENT", check: downloadModule,
	})
}

func TestAdviceDuringAnUpstreamOutageSelectsACachedVersion(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, systest.FourVersions()...)
	fake.Fault("/@v/list", upstreamtest.Fault{Status: 503})
	fake.Fault("/@latest", upstreamtest.Fault{Status: 503})
	p := systest.ServeVerifying(t, fake, t.TempDir())
	newTerminal(t, fake, p.URL()).follow(adviceCase{
		setup: downloadModule, command: "go get example.com/m@latest", problem: "the latest version is unknown",
		advice: `append (\S+) to (GOPROXY)`, script: "go env -w $2=$$(go env $2)$1",
		changes: map[string]string{"GOPROXY": p.URL() + "/cached-only"}, check: "grep 'example.com/m v1.0.0' go.mod",
	})
}

func TestAdviceOnALostNodeMakesTheClusterHealthy(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, systest.FourVersions()...)
	c, gateways := systest.StartCluster(t, fake, 3, 1, "--replicas", "2", "--sumdb", fake.SumdbKey())
	c.Member("n3").Kill()
	newTerminal(t, fake, gateways[0].URL(), "RINGMOD_ADDR="+c.Member("n1").GRPC).follow(adviceCase{
		command: "ringmod status", problem: "ringmod forget", advice: "`(ringmod forget n3)`", check: downloadModule,
	})
}

func TestAdviceOfRestoreCompletesIt(t *testing.T) {
	t.Parallel()
	const backup, restore = "ringmod backup state; ", "ringmod restore $OPTION state"
	t.Run("another cluster", func(t *testing.T) {
		t.Parallel()
		d := deploy(t, upstreamtest.New(t, systest.FourVersions()...), nil)
		d.must("ringmod purge example.com/m@v1.0.0 --reason leaked --yes; " + backup)
		d.rebuild("--cluster", "renamed")
		d.follow(adviceCase{
			command: restore, problem: "the backup is of cluster", advice: `use (--force)`, script: "export OPTION=$1",
			check: "ringmod purge --list | grep leaked",
		})
	})
	t.Run("private patterns", func(t *testing.T) {
		t.Parallel()
		fake := upstreamtest.New(t, systest.FourVersions()...)
		d := deploy(t, fake, []string{"RINGMOD_PRIVATE=example.com"}, "--private-upstream", fake.URL)
		d.must("go env -w GONOSUMDB=example.com; " + backup)
		d.rebuild("--private", "other.test")
		d.follow(adviceCase{
			setup: restore + " >restored", command: downloadModule + " || { cat restored; exit 1; }", problem: "restored backup",
			advice: `Add (\S+) to (--private) on the nodes`, act: func(groups ...string) { d.restart(groups[1], "other.test,"+groups[0]) },
		})
	})
	t.Run("a node that is down", func(t *testing.T) {
		t.Parallel()
		d := deploy(t, upstreamtest.New(t), nil)
		d.StartNode(harness.Spec{Name: "n2"})
		d.WaitConverged()
		d.await(backup)
		d.Member("n2").Stop()
		d.follow(adviceCase{command: restore, problem: "n2", advice: "repeat the restore when all nodes are up", act: func(...string) { d.Restart("n2") }})
	})
	t.Run("other content", func(t *testing.T) {
		t.Parallel()
		fake := upstreamtest.New(t, systest.FourVersions()...)
		d := deploy(t, fake, nil, "--private", "example.com", "--private-upstream", fake.URL)
		const fetchAgain = "go clean -modcache; " + downloadModule
		d.must("go env -w GONOSUMDB=example.com; " + downloadModule + "; ringmod export -o original.tar --with-private example.com/m@v1.0.0; " + backup)
		d.rebuild()
		fake.Add(upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0", Files: map[string]string{"m.go": "package moved\n"}})
		d.follow(adviceCase{
			setup: fetchAgain, command: restore, problem: "other content",
			advice: `other content for (\S+): purge each version, lift the purge, and import the content to keep`,
			script: "ringmod purge $1 --reason moved --yes; ringmod purge $1 --lift; ringmod import original.tar",
			check:  fetchAgain + `; grep 'package m ' "$(go env GOMODCACHE)/example.com/m@v1.0.0/m.go"`,
		})
	})
}

func TestAdviceOnLostTokensServesPrivateModulesAgain(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, systest.FourVersions()...)
	d := deploy(t, fake, []string{"RINGMOD_PRIVATE_UPSTREAM=" + fake.URL}, "--private", "example.com")
	gateway := d.StartGateway(harness.Spec{Name: "g1"})
	d.WaitConverged()
	list := "curl -fsS -u token:" + adviceToken + " " + gateway.URL() + "/example.com/m/@v/list"
	d.await("export CURRENT=" + adviceFile(t, "developer "+adviceToken+" *\n") + "; ringmod settings apply --auth-file $CURRENT; " + list)
	d.rebuild()
	d.follow(adviceCase{
		command: "ringmod status", problem: "settings-missing", limit: 2 * time.Minute,
		advice: "run `(ringmod settings apply)` with the current (--auth-file) and (--rules), or (off) for none", script: "$1 $2 $$CURRENT $3 $4", check: list,
	})
}

func TestAdviceOnLostPurgesMakesTheMembersAgree(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ flags, status string }{
		"repeat": {"--reason leaked --yes", "410"},
		"lift":   {"--lift", "200"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := deploy(t, upstreamtest.New(t, systest.FourVersions()...), nil)
			gateway := d.StartGateway(harness.Spec{Name: "g1"})
			d.WaitConverged()
			d.await("ringmod purge example.com/m@v1.0.0 --reason leaked --yes")
			d.rebuild()
			responds := func(url string) string {
				return `test $(curl -s -o /dev/null -w '%{http_code}' ` + url + "/example.com/m/@v/v1.0.0.zip) = " + c.status
			}
			d.follow(adviceCase{
				command: showStatus, problem: "purges-lost", advice: "Run `(ringmod purge --list)`, and repeat or lift each",
				script: "$1 | awk '/ONLY ON GATEWAYS/ { print $$1 }' | xargs -I{} ringmod purge {} " + c.flags,
				check:  responds("$GW") + "; " + responds(gateway.URL()), limit: 2 * time.Minute,
			})
		})
	}
}

func TestAdviceOnLostCopiesServesTheModulesAgain(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, systest.FourVersions()...)
	online := deploy(t, fake, nil)
	bundle := filepath.Join(t.TempDir(), "bundle.tar")
	online.must(downloadModule + "; ringmod export -o " + bundle + " example.com/m@v1.0.0")

	d := deploy(t, fake, nil, "--upstream", "off", "--replicas", "1")
	d.StartNode(harness.Spec{Name: "n2"})
	d.WaitConverged()
	d.await("ringmod import " + bundle + "; " + showStatus)
	systest.Eventually(t, "n1 to record that n2 has replicas", func() bool {
		status, _ := ringmodv1.NewAdminServiceClient(d.Member("n1").Conn()).Status(t.Context(), &ringmodv1.StatusRequest{})
		return slices.ContainsFunc(health.Placements(status), func(p *ringmodv1.Placement) bool { return len(p.GetNodes()) == 2 })
	})
	d.Member("n2").Kill()
	d.follow(adviceCase{
		setup: "ringmod forget n2", command: showStatus, problem: "copies-lost",
		advice: "import your bundles again and run `(ringmod forget --lost-copies)`", script: "ringmod import " + bundle + "; $1",
		check: downloadModule, limit: 2 * time.Minute,
	})
}
