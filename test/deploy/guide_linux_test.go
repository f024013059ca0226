package deploy

import (
	"cmp"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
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
	members  []member
	page     string
}

// member is a machine that runs a server, node or gateway.
type member struct{ role, name, region, addr string }

// machine returns the member's key in guide.machines.
func (m member) machine() string { return m.name + " " + m.role }

// ops is the operator's machine.
const ops = "berlin developer"

// guideUpstream is the fake upstream's IP address. No machine in the manual has this address.
const guideUpstream = "198.18.0.1"

// newGuide creates the machines for a page of the manual.
func newGuide(t *testing.T, page string, members []member) *guide {
	t.Helper()
	if _, err := exec.LookPath("nft"); err != nil && os.Getenv("CI") != "true" {
		t.Skipf("%v: install nftables", err)
	}
	g := &guide{t: t, machines: map[string]*harness.Machine{}, members: members, page: readPage(t, page)}
	g.fake = upstreamtest.NewUnstarted(t, officeModules("first", "during", "alone")...)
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
		"ssl/certs/ca-certificates.crt": certificatePEM(g.serveTLS(g.Sites[2], g.fake)),
	}
	for i, site := range g.Sites {
		g.machines[names[i]] = harness.NewMachine(t, strings.Fields(names[i])[0], site, files,
			"RINGMOD_SUMDB="+g.fake.SumdbKey(), "GOSUMDB="+g.fake.SumdbKey(), "PROGRAM="+harness.Binary(t), "XDG_CONFIG_HOME=")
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

func (g *guide) site(machine string) *wan.Site { return g.machines[machine].Host.(*wan.Site) }

// serveTLS serves handler on port 443 of site. All such servers have the same certificate, for *.example.com.
func (g *guide) serveTLS(site *wan.Site, handler http.Handler) *httptest.Server {
	g.t.Helper()
	l, err := site.ListenOn(g.t.Context(), 443)
	if err != nil {
		g.t.Fatal(err)
	}
	server := &httptest.Server{Listener: l, Config: &http.Server{Handler: handler}}
	server.StartTLS()
	g.t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	return server
}

func certificatePEM(server *httptest.Server) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
}

// prepare puts ringmod on the operator's workstation and gives each member the host name
// NAME.example.com. As on Debian, a machine resolves its own name to 127.0.1.1.
func (g *guide) prepare() {
	g.t.Helper()
	g.runOn(ops, `install -D "$PROGRAM" bin/ringmod; install "$PROGRAM" /usr/local/bin/ringmod`)
	for name := range g.machines {
		script := "cat >>/etc/hosts <<END\n"
		for _, m := range g.members {
			if name == m.machine() {
				m.addr = "127.0.1.1"
			}
			script += fmt.Sprintf("%s %[2]s.example.com %[2]s\n", m.addr, m.name)
		}
		g.runOn(name, script+"END\n")
	}
}

// step is a shell block that is preceded by a "<!-- run by TestX at PLACE -->" comment.
type step struct {
	place, text    string
	varies, output string // from the text block that follows, if any; see manual.Matches
}

func steps(page string) (all []step) {
	block := regexp.MustCompile("(?ms)^<!-- run by Test\\w+ at (\\w+) -->\n```sh\n(.*?)^```$" +
		"(?:\n\n(?:<!-- varies: ([^\n]*) -->\n)?```text\n(.*?)^```$)?")
	for _, m := range block.FindAllStringSubmatch(page, -1) {
		all = append(all, step{m[1], m[2], m[3], m[4]})
	}
	return all
}

// installManually runs the commands of docs/deploy/install.md for a machine without the package on
// each member.
func (g *guide) installManually() {
	g.t.Helper()
	all := steps(readPage(g.t, "deploy/install.md"))
	i := slices.IndexFunc(all, func(s step) bool { return s.place == "all" })
	if i < 0 {
		g.t.Fatal("the page has no commands for a manual installation")
	}
	deploy, err := filepath.Abs("../../deploy")
	if err != nil {
		g.t.Fatal(err)
	}
	g.runOnMembers("all", fmt.Sprintf("ln -s %s/bin %s .\n", g.machines[ops].Dir, deploy)+all[i].text)
}

// fakeSCP returns a script that defines an scp which writes to the members' directories.
func (g *guide) fakeSCP() string {
	g.t.Helper()
	script := `scp() { local to=${!#}; cp "${@:1:$#-1}" "${roots[${to%:*}]}${to#*:}"; }
declare -A roots
`
	for _, m := range g.members {
		script += fmt.Sprintf("roots[root@%s.example.com]=%s", m.name, g.runOn(m.machine(), `echo "$ROOT"`))
	}
	return script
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

// runOnMembers runs a script on the members that have the given role, or on every member if role is "all".
func (g *guide) runOnMembers(role, text string) {
	g.t.Helper()
	for _, m := range g.members {
		if role == m.role || role == "all" {
			g.runOn(m.machine(), text)
		}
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

// fetchedOncePerRegion checks that upstream received one request for the zip of example.com/first from each region that
// built with it. Each failover that the running systemd units report may add or save one. It returns the number of requests.
func (g *guide) fetchedOncePerRegion(regions int) int {
	g.t.Helper()
	const name = "first"
	got := g.fake.Count("/example.com/" + name + "/@v/v1.0.0.zip")
	if got != regions {
		if allowance := g.failovers(); got < max(1, regions-allowance) || got > regions+allowance {
			g.t.Errorf("upstream received %d requests for %s, want %d, and failovers explain a difference of at most %d", got, name, regions, allowance)
		}
	}
	return got
}

// failovers is like harness.Cluster.Failovers, but sums over the running systemd units.
func (g *guide) failovers() (n int) {
	g.t.Helper()
	for _, m := range g.members {
		for _, p := range g.machines[m.machine()].Units {
			if p.Running() {
				n += int(p.Metric("ringmod_fill_takeovers_total") + p.Metric("ringmod_cluster_failovers_total"))
			}
		}
	}
	return n
}

// orFailing lets a status command exit with 1, as it does while the nodes of a region come back one by one.
const orFailing = " || [ $? = 1 ]"

// checkHealthy returns an error unless "ringmod status" reports the cluster as ok.
func (g *guide) checkHealthy() error {
	if out := g.runOn(ops, "ringmod status"+orFailing); !strings.Contains(out, "\nok ") {
		return fmt.Errorf("status printed %s", out)
	}
	return nil
}

// checkComplete is checkMembers for an operator who relies on the profile.
func (g *guide) checkComplete() error { return g.checkMembers("ringmod status") }

// checkMembers runs a status command as the operator. It returns an error unless the cluster is ok,
// each region's gateways report, and every node is active in its region and at its machine's address.
func (g *guide) checkMembers(command string) error {
	out := g.runOn(ops, command+" --json"+orFailing)
	var status ringmodv1.StatusResponse
	if err := protojson.Unmarshal([]byte(out), &status); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	var got, want []string
	for _, s := range status.GetMembers() {
		if m := s.GetMember(); s.GetUp() && m.GetState() == ringmodv1.MemberState_MEMBER_STATE_ACTIVE {
			got = append(got, m.GetId()+" in "+m.GetRegion()+" at "+m.GetGrpcAddress())
		}
		for _, gateway := range s.GetReport().GetGateways() {
			got = append(got, "gateway in "+gateway.GetRegion())
		}
	}
	for _, m := range g.members {
		region := cmp.Or(m.region, "default")
		if m.role != "node" {
			want = append(want, "gateway in "+region)
		}
		if m.role != "gateway" {
			want = append(want, m.name+" in "+region+" at "+m.addr+":8082")
		}
	}
	slices.Sort(got)
	slices.Sort(want)
	got, want = slices.Compact(got), slices.Compact(want) // a restarted gateway may be listed twice
	if !slices.Equal(got, want) || status.GetHealth().GetVerdict() != ringmodv1.HealthVerdict_HEALTH_VERDICT_OK {
		return fmt.Errorf("health %v, members %q, want %q", status.GetHealth(), got, want)
	}
	return nil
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
