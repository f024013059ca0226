package deploy

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/manual"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/gitserver"
	"github.com/ringmod/ringmod/test/wan"
)

// TestProductionGuideWorks runs the commands of docs/deploy/production.md and compares their output.
// It checks how that cluster copes with stopped servers, a partition and blocked ports, adds a
// server, and continues with the commands of docs/guides/access.md.
func TestProductionGuideWorks(t *testing.T) {
	t.Parallel()
	p := newProduction(t)
	p.follow(p.page)
	p.eventually("a complete cluster", p.checkComplete)
	p.eventually("Prometheus to scrape all servers", p.hasSeries(`sum(up{job="ringmod"}) == 4`))
	p.wantStatus("", "401")
	p.wantStatus("ci.token", "200")
	p.wantLoginToCoverAllServers()

	fetches := p.buildUncachedModule()
	p.loseServer(fetches)
	p.partitionOffices(fetches)
	p.loseRegion(fetches)
	p.closePorts()
	p.addServer()

	p.follow(readPage(t, "guides/access.md"))
	p.wantStatus("ci.token", "401")
	p.wantStatus("ci-2.token", "200")
	p.eventually("the revoked token's downloads", p.checkDownloadsOfCI)
	p.wantCompanySignIn()
	p.signInToWebUI()
}

// production is the machines and services that docs/deploy/production.md requires.
type production struct {
	*guide

	spare      member // a prepared server that is not on the page
	opsShell   string // preamble of the scripts on ops
	prometheus *harness.Prometheus
}

// serverUnit is the systemd unit of a server.
const serverUnit = "ringmod"

// inLisbon adapts the page's commands for a developer or a job.
var inLisbon = strings.NewReplacer("b1", "l1", "b2", "l2", "l1", "b1", "l2", "b2")

func newProduction(t *testing.T) *production {
	t.Helper()
	harness.NeedPrometheus(t)
	servers := []member{
		{"server", "b1", "berlin", "192.0.2.1"},
		{"server", "b2", "berlin", "192.0.2.2"},
		{"server", "l1", "lisbon", "198.51.100.1"},
		{"server", "l2", "lisbon", "198.51.100.2"},
	}
	p := &production{spare: member{"server", "l3", "lisbon", "198.51.100.3"}}
	p.guide = newGuide(t, "deploy/production.md", slices.Concat(servers, []member{
		p.spare,
		{"service", "git", "", "198.18.0.2"},
		{"service", "login", "", "198.18.0.3"},
	}))
	p.prepare()
	p.members = append(slices.Clone(servers), p.spare)
	p.installPackage()
	p.fake.Add(upstreamtest.Module{Path: "golang.org/x/text", Version: "v0.31.0"})
	p.serveRepository()
	issuer := oidctest.New(t, "https://login.example.com")
	issuer.SetPerson(oidctest.Claims{"email": "developer@example.com", "email_verified": true, "groups": []string{"developers"}})
	p.installCertificate(p.serveTLS(p.site("login service"), issuer))
	p.members = servers
	return p
}

// installPackage imitates the package, and gives ops an scp.
func (p *production) installPackage() {
	p.installManually()
	p.runOn("lisbon developer", `install "$PROGRAM" /usr/local/bin/ringmod`)
	alerts, err := filepath.Abs("../../deploy/prometheus/alerts.yml")
	if err != nil {
		p.t.Fatal(err)
	}
	p.page = strings.ReplaceAll(p.page, "/usr/share/ringmod/alerts.yml", alerts)
	p.runOn(ops, "mkdir -p /etc/prometheus /etc/cron.daily")
	p.opsShell = "hostname ops\n" + p.fakeSCP()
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

// installCertificate gives the members the certificate of server, which covers *.example.com.
func (p *production) installCertificate(server *httptest.Server) {
	key, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	if err != nil {
		p.t.Fatal(err)
	}
	p.runOnMembers("server", fmt.Sprintf("echo '%s' >/etc/ringmod/https.pem; umask 077; echo '%s' >/etc/ringmod/https-key.pem",
		certificatePEM(server), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
}

// follow runs each step of page at its place.
func (p *production) follow(page string) {
	for _, s := range steps(page) {
		switch s.place {
		case "admin":
			p.runOnOps(s)
		case "server":
			for _, m := range p.members {
				p.runOnServer(m, s)
			}
		case "developer", "job":
			p.runInOffice("berlin", s)
			p.runInOffice("lisbon", s)
		default:
			p.t.Fatalf("unknown place %q", s.place)
		}
	}
}

// stepsAt returns the steps of docs/deploy/production.md for one place.
func (p *production) stepsAt(place string) []step {
	found := slices.DeleteFunc(steps(p.page), func(s step) bool { return s.place != place })
	if len(found) == 0 {
		p.t.Fatalf("the page has no step at %s", place)
	}
	return found
}

// checkOutput returns an error if the page shows other output for s than got.
func (s step) checkOutput(got string) error {
	if s.output != "" && !manual.Matches(s.output, s.varies, got) {
		return fmt.Errorf("%sprinted\n%sbut the page shows\n%s", s.text, got, s.output)
	}
	return nil
}

// runOnOps repeats "ringmod status" until the cluster has settled, and runs other commands once.
func (p *production) runOnOps(s step) {
	if strings.HasPrefix(s.text, "ringmod status") {
		p.eventually("the output on the page", func() error {
			out, err := p.machines[ops].Run(s.text)
			if err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return s.checkOutput(out)
		})
		return
	}
	script, restart := strings.CutSuffix(s.text, "systemctl restart prometheus\n")
	if err := s.checkOutput(p.runOn(ops, p.opsShell+script)); err != nil {
		p.t.Error(err)
	}
	if restart {
		p.prometheus = p.machines[ops].StartPrometheus()
	}
}

// runOnServer runs s for m's region. It loads the saved firewall rules as a reboot would.
func (p *production) runOnServer(m member, s step) {
	adapt := strings.NewReplacer("region=berlin", "region="+m.region, "systemctl enable nftables", "nft -f /etc/nftables.conf")
	p.runOn(m.machine(), adapt.Replace(s.text))
}

// runInOffice runs s as a developer, whose browser is curl, or as a job, which has a new home
// directory and none of the developer's settings.
func (p *production) runInOffice(office string, s step) {
	if office == "lisbon" {
		s.text, s.output = inLisbon.Replace(s.text), inLisbon.Replace(s.output)
	}
	script := "export TMPDIR=$PWD GOFLAGS=-modcacherw OPS=" + p.machines[ops].Dir + "\n"
	if s.place == "job" {
		script += `export XDG_CONFIG_HOME=$HOME/.config HOME=$(mktemp -d) GOENV=off GOMODCACHE=$(mktemp -d) RINGMOD_TOKEN=$(cat "$OPS/ci.token")
`
	} else {
		script += `[ -e kim.token ] || cp "$OPS/kim.token" .
printf '#!/bin/sh\nexec curl -sL -o /dev/null "$1"\n' >browser; chmod +x browser
export BROWSER=$PWD/browser
`
	}
	if err := s.checkOutput(p.runOn(office+" developer", script+s.text)); err != nil {
		p.t.Error(err)
	}
}

// wantStatus checks each server's HTTP status for a public and a private module. The requests carry
// the token in the named file on ops, or none if the name is "".
func (p *production) wantStatus(tokenFile, want string) {
	p.t.Helper()
	curl := "curl -sS -o /dev/null -w '%{http_code}' "
	if tokenFile != "" {
		curl += `--user "token:$(cat ` + tokenFile + `)" `
	}
	for _, m := range p.members {
		for _, file := range []string{"golang.org/x/text/@v/v0.31.0.mod", "git.example.com/team/lib/@v/v1.0.0.mod"} {
			url := "https://" + m.name + ".example.com/" + file
			if got := p.runOn(ops, curl+url); got != want {
				p.t.Errorf("%s with token %q: status %s, want %s", url, tokenFile, got, want)
			}
		}
	}
}

// downloadPrivate downloads the private module into an empty module cache.
const downloadPrivate = "GOMODCACHE=$(mktemp -d -p \"$PWD\") GOFLAGS=-modcacherw go mod download git.example.com/team/lib@v1.0.0"

// wantLoginToCoverAllServers checks that each developer's GOPROXY lists the nearby servers before a
// remote one, and that the go command has credentials for every server in the cluster's settings.
func (p *production) wantLoginToCoverAllServers() {
	p.t.Helper()
	const berlin = "https://b1.example.com|https://b2.example.com|https://l1.example.com\n"
	for office, want := range map[string]string{"berlin": berlin, "lisbon": inLisbon.Replace(berlin)} {
		if got := p.runOn(office+" developer", "go env GOPROXY"); got != want {
			p.t.Errorf("GOPROXY in %s is %q, want %q", office, got, want)
		}
		for _, server := range []string{"b1", "b2", "l1", "l2"} {
			p.runOn(office+" developer", "GOPROXY=https://"+server+".example.com "+downloadPrivate)
		}
	}
}

// buildUncachedModule builds with an uncached module in both offices and checks that it is fetched
// once in each, apart from failovers. It returns the number of upstream requests for its zip, which
// later steps must not increase.
func (p *production) buildUncachedModule() (fetches int) {
	p.build("berlin", "first")
	p.fetchedOncePerRegion(1)
	p.build("lisbon", "first")
	return p.fetchedOncePerRegion(2)
}

// buildFromCache checks that an office's developer and job get cached modules, and that upstream
// receives no further request.
func (p *production) buildFromCache(office string, fetches int) {
	p.t.Helper()
	p.build(office, "first")
	p.wantFetches("first", fetches)
	p.runOn(office+" developer", downloadPrivate)
	for _, s := range p.stepsAt("job") {
		p.runInOffice(office, s)
	}
}

// loseServer stops the first server in Berlin's GOPROXY. Builds must succeed, and an alert must
// become pending.
func (p *production) loseServer(fetches int) {
	b1 := p.machines["b1 server"]
	b1.Units[serverUnit].Stop()
	p.buildFromCache("berlin", fetches)
	p.eventually("an alert for a stopped server", p.hasSeries(`ALERTS{instance="b1.example.com:8081"} and on (instance) up == 0`))
	b1.StartUnit(serverUnit)
	p.eventually("a healthy cluster after a server's restart", p.checkHealthy)
}

// partitionOffices checks that both offices can build with cached and new modules while the link
// between them is down.
func (p *production) partitionOffices(fetches int) {
	berlin, lisbon := p.office("berlin"), p.office("lisbon")
	p.SetBoth(berlin, lisbon, wan.Path{Cut: wan.Everything})
	for _, office := range []string{"berlin", "lisbon"} {
		p.buildFromCache(office, fetches)
		p.build(office, "during")
	}
	p.wantFetches("during", 2)
	p.SetBoth(berlin, lisbon, wan.Path{})
	p.eventually("a healthy cluster after the partition", p.checkHealthy)
}

// office returns the WAN sites of an office's machines.
func (p *production) office(name string) []*wan.Site {
	sites := []*wan.Site{p.site(name + " developer")}
	for _, m := range p.members {
		if m.region == name {
			sites = append(sites, p.site(m.machine()))
		}
	}
	return sites
}

// loseRegion checks that Lisbon can build with cached and new modules while its servers are stopped.
func (p *production) loseRegion(fetches int) {
	servers := []*harness.Machine{p.machines["l1 server"], p.machines["l2 server"]}
	for _, m := range servers {
		m.Units[serverUnit].Stop()
	}
	p.buildFromCache("lisbon", fetches)
	p.build("lisbon", "alone")
	p.wantFetches("alone", 1)
	for _, m := range servers {
		m.StartUnit(serverUnit)
	}
	p.eventually("a healthy cluster after a region's restart", p.checkHealthy)
}

// closePorts blocks each cluster port of one server in turn, and checks that "ringmod status" or a
// member's log reports the problem.
func (p *production) closePorts() {
	complaint := regexp.MustCompile(`UDP probes failed|198.51.100.2:8083: i/o timeout`)
	for _, port := range []string{"tcp dport 8082", "udp dport 8083", "tcp dport 8083"} {
		before := p.countInLogs(complaint)
		p.runOn("l2 server", "nft insert rule inet ringmod input "+port+" drop")
		p.eventually(port+" to be reported as blocked", func() error {
			if p.checkHealthy() == nil && p.countInLogs(complaint) == before {
				return errors.New("neither the status nor a log reports it")
			}
			return nil
		})
		p.runOn("l2 server", "nft -f /etc/ringmod/firewall.nft")
		p.eventually("a healthy cluster after unblocking "+port, p.checkHealthy)
	}
}

// countInLogs counts the matches of pattern in the logs of the servers' current processes.
func (p *production) countInLogs(pattern *regexp.Regexp) (n int) {
	for _, m := range p.members {
		n += len(pattern.FindAllString(p.machines[m.machine()].Units[serverUnit].Log(), -1))
	}
	return n
}

// addServer repeats the servers' steps on the spare machine, and changes nothing on the others.
func (p *production) addServer() {
	p.runOn(ops, p.opsShell+"scp keys/node.key team.token root@l3.example.com:/etc/ringmod/")
	for _, s := range p.stepsAt("server") {
		p.runOnServer(p.spare, s)
	}
	p.members = append(p.members, p.spare)
	p.eventually("a complete cluster with a fifth server", p.checkComplete)
	p.wantStatus("ci.token", "200")
}

func (p *production) checkDownloadsOfCI() error {
	if out := p.runOn(ops, "ringmod uses --reader ci"); !strings.Contains(out, "git.example.com/team/lib") {
		return fmt.Errorf("the private module is not listed: %s", out)
	}
	return nil
}

// wantCompanySignIn checks that the developers download with their company account, by revoking the
// token that they used before.
func (p *production) wantCompanySignIn() {
	p.runOn(ops, "ringmod token revoke kim")
	p.wantLoginToCoverAllServers()
}

func (p *production) signInToWebUI() {
	out := p.runOn("lisbon developer", "curl -sSL -c cookies -H 'Sec-Fetch-Mode: navigate' https://l1.example.com/-/sign-in/start")
	if !strings.Contains(out, "developer@example.com") {
		p.t.Errorf("the web UI does not name the person who signed in:\n%s", out)
	}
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
