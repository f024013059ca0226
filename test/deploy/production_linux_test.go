package deploy

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/manual"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/gitserver"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// TestProductionGuideWorks runs the commands of docs/deploy/production.md and compares their output.
// It then checks how that cluster copes with stopped members, a partition and blocked ports.
func TestProductionGuideWorks(t *testing.T) {
	t.Parallel()
	p := newProduction(t)
	for _, s := range steps(p.page) {
		p.runStep(s)
	}
	p.eventually("a complete cluster", p.checkComplete)
	p.signInToWebUI()
	fetches := p.buildUncachedModule()
	p.loseGateways()
	p.partitionOffices(fetches)
	p.loseNodes(fetches)
	p.closePorts()
	p.eventually("Prometheus to scrape the new node", p.hasSeries(`up{instance="l3.example.com:8081"} == 1`))
}

// production is the machines and services that docs/deploy/production.md requires.
type production struct {
	*guide

	spare      member // the node that the page adds
	nginx      string // path of the binary
	opsShell   string // preamble of the scripts on ops
	prometheus *harness.Prometheus
}

// ops is the operator's machine.
const ops = "berlin developer"

// inLisbon adapts the page's commands for a load balancer or a developer.
var inLisbon = strings.NewReplacer("berlin", "lisbon", "lisbon", "berlin", "b1.", "l1.", "b2.", "l2.")

func newProduction(t *testing.T) *production {
	t.Helper()
	harness.NeedPrometheus(t)
	nginx, err := systest.LookForServer("nginx")
	if err != nil {
		gitserver.Missing(t, "nginx")
	}
	servers := []member{
		{"node", "b1", "berlin", "192.0.2.1"},
		{"node", "b2", "berlin", "192.0.2.2"},
		{"node", "l1", "lisbon", "198.51.100.1"},
		{"node", "l2", "lisbon", "198.51.100.2"},
	}
	p := &production{nginx: nginx, spare: member{"node", "l3", "lisbon", "198.51.100.3"}}
	p.guide = newGuide(t, "deploy/production.md", slices.Concat(servers, []member{
		p.spare,
		{"balancer", "berlin", "berlin", "192.0.2.10"},
		{"balancer", "lisbon", "lisbon", "198.51.100.10"},
		{"service", "git", "", "198.18.0.2"},
		{"service", "login", "", "198.18.0.3"},
	}))
	p.prepare()
	p.installPackage()
	p.fake.Add(upstreamtest.Module{Path: "golang.org/x/text", Version: "v0.31.0"})
	p.fake.Add(systest.VulnDBModule(time.Now().AddDate(0, 0, -3), vulndbtest.Record{ID: "GO-2026-0001", Module: "example.com/unused"}))
	p.serveRepository()
	issuer := oidctest.New(t, "https://login.example.com")
	issuer.SetPerson(oidctest.Claims{"email": "developer@example.com", "email_verified": true, "groups": []string{"developers"}})
	p.installCertificate(p.serveTLS(p.site("login service"), issuer))

	p.members = slices.Clone(servers)
	for _, m := range servers {
		p.members = append(p.members, member{"gateway", m.name, m.region, m.addr})
		p.machines[m.name+" gateway"] = p.machines[m.name+" node"]
	}
	return p
}

// installPackage imitates the package, and gives ops an scp that writes to the servers' directories.
func (p *production) installPackage() {
	p.runOnMembers("node", p.manualInstallation())
	p.runOn("lisbon developer", `install "$PROGRAM" /usr/local/bin/ringmod`)
	alerts, err := filepath.Abs("../../deploy/prometheus/alerts.yml")
	if err != nil {
		p.t.Fatal(err)
	}
	p.page = strings.ReplaceAll(p.page, "/usr/share/ringmod/alerts.yml", alerts)
	p.runOn(ops, "mkdir -p /etc/prometheus /etc/cron.daily")
	p.opsShell = `hostname ops
scp() { local to=${!#}; cp "${@:1:$#-1}" "${roots[${to%:*}]}${to#*:}"; }
declare -A roots
`
	for _, m := range p.members {
		if m.role == "node" {
			p.opsShell += fmt.Sprintf("roots[root@%s.example.com]=%s", m.name, p.runOn(m.name+" node", `echo "$ROOT"`))
		}
	}
}

func (p *production) serveRepository() {
	git := gitserver.New(p.t)
	git.Repo("git.example.com/team/lib").Commit(map[string]string{"go.mod": "module git.example.com/team/lib\n"}, "v1.0.0")
	git.Guard("git.example.com/team", "x-access-token", "YOUR_ACCESS_TOKEN")
	l, err := p.site("git service").ListenOn(p.t.Context(), 443)
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go git.Pass(conn)
		}
	}()
}

// installCertificate gives the load balancers the certificate of server, which covers *.example.com.
func (p *production) installCertificate(server *httptest.Server) {
	key, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	if err != nil {
		p.t.Fatal(err)
	}
	p.runOnMembers("balancer", fmt.Sprintf("echo '%s' >/etc/ssl/ringmod.pem; echo '%s' >/etc/ssl/ringmod.key",
		certificatePEM(server), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
}

func (p *production) runStep(s step) {
	switch s.place {
	case "admin":
		p.runOnOps(s)
	case "node", "gateway":
		for _, m := range p.members {
			p.runOnServer(m, s)
		}
	case "balancer":
		p.startBalancer("berlin", s.text)
		p.startBalancer("lisbon", inLisbon.Replace(s.text))
	case "developer":
		p.runAsDeveloper("berlin", s)
		s.text, s.output = inLisbon.Replace(s.text), inLisbon.Replace(s.output)
		p.runAsDeveloper("lisbon", s)
	case "grow":
		p.runOnOps(s)
		for _, repeated := range steps(p.page) {
			p.runOnServer(p.spare, repeated)
		}
		p.members = append(p.members, p.spare)
	default:
		p.t.Fatalf("unknown place %q", s.place)
	}
}

// checkOutput returns an error if the page shows other output for s than got.
func (s step) checkOutput(got string) error {
	if s.output != "" && !manual.Matches(s.output, s.varies, got) {
		return fmt.Errorf("%sprinted\n%sbut the page shows\n%s", s.text, got, s.output)
	}
	return nil
}

// runOnOps repeats the commands for which the page tells the reader to wait, and runs the others once.
func (p *production) runOnOps(s step) {
	if strings.HasPrefix(s.text, "ringmod status") || strings.HasPrefix(s.text, "promtool query") || strings.HasPrefix(s.text, "ringmod vuln") {
		p.eventually("the output on the page", func() error {
			out, err := p.machines[ops].Run(s.text)
			if err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return s.checkOutput(out)
		})
		return
	}
	if strings.Contains(s.text, "ringmod settings apply") {
		p.eventually("all members to be listed", p.checkListed)
	}
	script, restart := strings.CutSuffix(s.text, "systemctl restart prometheus\n")
	if err := s.checkOutput(p.runOn(ops, p.opsShell+script)); err != nil {
		p.t.Error(err)
	}
	if restart {
		p.prometheus = p.machines[ops].StartPrometheus()
	}
}

// checkListed returns an error unless the status lists every member. A reader takes longer between steps than a member to join.
func (p *production) checkListed() error {
	out := p.runOn(ops, "ringmod status --json"+orFailing)
	var status ringmodv1.StatusResponse
	if err := protojson.Unmarshal([]byte(out), &status); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	if got := len(presence.Members(&status)) + len(presence.ExpectedGateways(&status)); got != len(p.members) {
		return fmt.Errorf("got %d members, want %d", got, len(p.members))
	}
	return nil
}

// runOnServer runs s if it is meant for m's role. It loads the saved firewall rules as a reboot would.
func (p *production) runOnServer(m member, s step) {
	adapt := strings.NewReplacer("region=berlin", "region="+m.region, "systemctl enable nftables", "nft -f /etc/nftables.conf")
	p.runOnMember(m, s.place, adapt.Replace(s.text))
}

// startBalancer runs script, and then nginx with the machine's /etc/nginx until the test ends.
func (p *production) startBalancer(region, script string) {
	name := region + " balancer"
	p.runOn(name, strings.TrimSuffix(script, "systemctl restart nginx\n"))
	var running sync.WaitGroup
	p.t.Cleanup(running.Wait)
	running.Go(func() {
		// The PID namespace ends the workers with their master.
		out, err := p.machines[name].Run(`mkdir /var/lib/nginx
for dir in /run /var/log/nginx; do mount -t tmpfs tmpfs $dir; done
exec unshare --pid --kill-child ` + p.nginx + ` -g 'daemon off;'`)
		if p.t.Context().Err() == nil {
			p.t.Errorf("nginx in %s exited: %v\n%s", region, err, out)
		}
	})
	p.eventually("nginx in "+region, func() error {
		if out, err := p.machines[ops].Run("curl -fsS https://" + region + ".example.com/-/available"); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
}

// runAsDeveloper runs s with curl as the browser.
func (p *production) runAsDeveloper(region string, s step) {
	out := p.runOn(region+" developer", `printf '#!/bin/sh\nexec curl -sL -o /dev/null "$1"\n' >browser; chmod +x browser
export BROWSER=$PWD/browser TMPDIR=$PWD GOFLAGS=-modcacherw
`+s.text)
	if err := s.checkOutput(out); err != nil {
		p.t.Error(err)
	}
}

func (p *production) signInToWebUI() {
	out := p.runOn("lisbon developer", "curl -sSL -c cookies -H 'Sec-Fetch-Mode: navigate' https://lisbon.example.com/-/sign-in/start")
	if !strings.Contains(out, "developer@example.com") {
		p.t.Errorf("the web UI does not name the person who signed in:\n%s", out)
	}
}

// loseGateways checks that nginx hides the loss of either gateway in Berlin. Without both, builds use
// Lisbon and an alert becomes pending.
func (p *production) loseGateways() {
	const unit, request = "ringmod-gateway", "curl -fsS https://berlin.example.com/readyz"
	first, second := p.machines["b1 gateway"], p.machines["b2 gateway"]
	first.Units[unit].Stop()
	p.runOn(ops, request)
	first.StartUnit(unit)
	second.Units[unit].Stop()
	p.runOn(ops, request)
	first.Units[unit].Stop()
	p.build("berlin", "first")
	p.eventually("an alert for a stopped gateway", p.hasSeries(`ALERTS{instance=~"b[12].example.com:8084"} and on (instance) up == 0`))
	first.StartUnit(unit)
	second.StartUnit(unit)
}

// hasSeries returns a check that Prometheus has a result for query.
func (p *production) hasSeries(query string) func() error {
	return func() error {
		samples, err := p.prometheus.Query(query)
		if err == nil && len(samples) == 0 {
			return fmt.Errorf("no result for %s", query)
		}
		return err
	}
}
