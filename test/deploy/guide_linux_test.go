package deploy

import (
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/node/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
	"github.com/ringmod/ringmod/test/wan"
)

// guide runs the commands of a page in docs/ on simulated machines: one for each cluster member,
// one for the upstream, and a developer's machine in each of two offices. The Berlin developer is
// also the cluster's operator.
type guide struct {
	*wan.WAN

	t        *testing.T
	fake     *upstreamtest.Server
	machines map[string]*harness.Machine
	members  []member // from the page's table, or passed to newGuide
	page     string
}

// member is a row in the table of machines on a documentation page.
type member struct{ role, name, region, addr string }

// guideUpstream is the fake upstream's IP address. No machine in the manual has this address.
const guideUpstream = "198.18.0.1"

// newGuide creates the machines for a page of the manual. members may be nil if the page lists its
// machines in a table.
func newGuide(t *testing.T, page string, members []member) *guide {
	t.Helper()
	if _, err := exec.LookPath("nft"); err != nil && os.Getenv("CI") != "true" {
		t.Skipf("%v: install nftables", err)
	}
	g := &guide{t: t, machines: map[string]*harness.Machine{}, members: members, page: readPage(t, page)}
	g.fake = upstreamtest.NewUnstarted(t, officeModules("first", "during", "alone")...)
	for _, m := range regexp.MustCompile(`(?m)^\| (node|gateway) (\S+) \| (\S+) \| ([0-9.]+) \|$`).FindAllStringSubmatch(g.page, -1) {
		g.members = append(g.members, member{m[1], m[2], m[3], m[4]})
	}
	hosts := []string{"berlin developer 192.0.2.100", "lisbon developer 198.51.100.100", "upstream upstream " + guideUpstream}
	var names []string
	var addrs []netip.Addr
	for _, m := range g.members {
		hosts = append(hosts, m.name+" "+m.role+" "+m.addr)
	}
	for _, line := range hosts {
		f := strings.Fields(line)
		names, addrs = append(names, f[0]+" "+f[1]), append(addrs, netip.MustParseAddr(f[2]))
	}
	g.WAN = wan.NewAt(t, addrs, wan.Path{}, 1)
	files := map[string]string{
		"hosts":                         "127.0.0.1 localhost\n" + guideUpstream + " mirror.example.com\n",
		"ssl/certs/ca-certificates.crt": g.serveUpstream(),
	}
	for i, site := range g.Sites {
		g.machines[names[i]] = harness.NewMachine(t, strings.Fields(names[i])[0], site, files,
			"RINGMOD_SUMDB="+g.fake.SumdbKey(), "GOSUMDB="+g.fake.SumdbKey(), "PROGRAM="+harness.Binary(t))
	}
	return g
}

// readPage returns a page of the manual.
func readPage(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile("../../docs/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// serveUpstream serves https://mirror.example.com and returns the PEM certificate that clients must
// trust.
func (g *guide) serveUpstream() string {
	g.t.Helper()
	l, err := g.Sites[2].ListenOn(g.t.Context(), 443)
	if err != nil {
		g.t.Fatal(err)
	}
	server := &httptest.Server{Listener: l, Config: &http.Server{Handler: g.fake}}
	server.StartTLS()
	g.t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
}

// follow runs each shell block of page that is preceded by a "<!-- run by TestX at PLACE -->"
// comment, on the machines that PLACE names.
func (g *guide) follow(page string) {
	g.t.Helper()
	block := regexp.MustCompile("(?ms)^<!-- run by Test\\w+ at (\\w+) -->\n```sh\n(.*?)^```$")
	for _, m := range block.FindAllStringSubmatch(page, -1) {
		switch place, text := m[1], m[2]; place {
		case "admin":
			g.runOn("berlin developer", `make() { install -D "$PROGRAM" bin/ringmod; }`+"\nPATH=bin:$PATH\n"+text)
		case "berlin", "lisbon":
			g.runOn(place+" developer", text)
		default:
			g.runOnMembers(place, text)
		}
	}
}

// runOn runs a script on the named machine and returns its output. It fails the test on error.
func (g *guide) runOn(name, text string) string {
	g.t.Helper()
	out, err := g.machines[name].Run(text)
	if err != nil {
		g.t.Fatalf("%s: %v\n%s\nprinted\n%s", name, err, text, out)
	}
	return out
}

// runOnMembers runs a shell block from the manual on each member with the given role, or on every
// member if role is "all". It replaces the block's example region, address and certificates with
// the member's own, as the manual instructs the reader to do.
func (g *guide) runOnMembers(role, text string) {
	g.t.Helper()
	for _, m := range g.members {
		if role != m.role && role != "all" {
			continue
		}
		machine := g.machines[m.name+" "+m.role]
		for _, dir := range []string{"bin", "deploy", "certs"} {
			from := filepath.Join(g.machines["berlin developer"].Dir, dir)
			if dir == "deploy" {
				from, _ = filepath.Abs("../../deploy")
			}
			if err := os.Symlink(from, filepath.Join(machine.Dir, dir)); err != nil && !os.IsExist(err) {
				g.t.Fatal(err)
			}
		}
		script := regexp.MustCompile(`(?m)^(region=\S+ )?address=.*$`).ReplaceAllString(text, fmt.Sprintf("region=%s address=%s", m.region, m.addr))
		g.runOn(m.name+" "+m.role, regexp.MustCompile(`scp certs/\w+/\* \S+:`).ReplaceAllString(script, "cp certs/"+m.name+"/* "))
	}
}

// build builds a program that imports example.com/name on the office's developer machine, with an
// empty module cache.
func (g *guide) build(office, name string) {
	g.t.Helper()
	g.runOn(office+" developer", fmt.Sprintf(`cd "$(mktemp -d -p .)"
export GOMODCACHE="$PWD/mod" GOFLAGS=-modcacherw\ -mod=mod GOTOOLCHAIN=local
printf 'module example.com/work\n\ngo 1.24\n\nrequire example.com/%[1]s v1.0.0\n' >go.mod
printf 'package main\n\nimport _ "example.com/%[1]s"\n\nfunc main() {}\n' >main.go
go build -o /dev/null .`, name))
}

// wantFetches checks that upstream received exactly want requests for the zip of a module.
func (g *guide) wantFetches(name string, want int) {
	g.t.Helper()
	if got := g.fake.Count("/example.com/" + name + "/@v/v1.0.0.zip"); got != want {
		g.t.Errorf("upstream received %d requests for %s, want %d", got, name, want)
	}
}

// fetchedOnce checks that upstream received one request for the zip of a module, plus at most one
// for each failover that the running systemd units report. It returns the number of requests.
func (g *guide) fetchedOnce(name string) int {
	g.t.Helper()
	got := g.fake.Count("/example.com/" + name + "/@v/v1.0.0.zip")
	if got != 1 {
		if allowance := g.failovers(); got < 1 || got > 1+allowance {
			g.t.Errorf("upstream received %d requests for %s, want 1 and at most %d more after failovers", got, name, allowance)
		}
	}
	return got
}

// failovers is like harness.Cluster.Failovers, but sums over the running systemd units.
func (g *guide) failovers() (n int) {
	g.t.Helper()
	for _, machine := range g.machines {
		for _, p := range machine.Units {
			if p.Running() {
				n += int(p.Metric("ringmod_fill_takeovers_total") + p.Metric("ringmod_cluster_failovers_total"))
			}
		}
	}
	return n
}

// checkHealthy returns an error unless "ringmod status" reports the cluster as ok.
func (g *guide) checkHealthy() error {
	if out := g.status(); !strings.Contains(out, "\nok ") {
		return fmt.Errorf("status printed %s", out)
	}
	return nil
}

func (g *guide) status() string {
	g.t.Helper()
	_, script, _ := strings.Cut(readPage(g.t, "deploy/systemd.md"), "export RINGMOD_ADDR")
	script, _, _ = strings.Cut(script, "```")
	return g.runOn("berlin developer", "PATH=bin:$PATH\nexport RINGMOD_ADDR"+script)
}

func (g *guide) eventually(what string, check func() error) {
	g.t.Helper()
	systest.Within(g.t, 2*time.Minute, what, check)
}

func officeModules(names ...string) (all []upstreamtest.Module) {
	for _, name := range names {
		all = append(all, upstreamtest.Module{Path: "example.com/" + name, Version: "v1.0.0", Files: map[string]string{"a.go": "package " + name + "\n"}})
	}
	return all
}
