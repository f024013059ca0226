package deploy

import (
	"errors"
	"regexp"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/test/wan"
)

// TestOffices does what docs/deploy/multi-region.md says at the places where it says so, and then holds the
// page to its promises.
func TestOffices(t *testing.T) {
	t.Parallel()
	g := newGuide(t, "deploy/multi-region.md", nil)
	g.installManually()
	g.follow(g.page)
	g.eventually("a healthy cluster", g.checkHealthy)
	fetches := g.buildUncachedModule()
	g.partitionOffices(fetches)
	g.loseNodes(fetches)
	g.loseGateway()
	g.closePorts()
}

// TestOperations does what docs/deploy/systemd.md says of systemd, and builds by way of what it has set up.
func TestOperations(t *testing.T) {
	t.Parallel()
	g := newGuide(t, "deploy/systemd.md", []member{
		{"node", "n1", "", "192.0.2.1"}, {"node", "n2", "", "192.0.2.2"}, {"node", "n3", "", "192.0.2.3"}, {"gateway", "ringmod", "", "192.0.2.10"},
	})
	g.follow(g.page)
	g.eventually("a healthy cluster", g.checkHealthy)
	g.runOn("berlin developer", "go env -w GOPROXY=http://192.0.2.10:8080")
	g.build("berlin", "first")
	g.fetchedOnce("first")
	g.addSecrets()
	g.eventually("a healthy cluster with private modules", g.checkHealthy)
	g.build("berlin", "during")
}

// installByHand does what docs/deploy/systemd.md says in place of a package.
func (g *guide) installManually() {
	g.t.Helper()
	block := regexp.MustCompile("(?s)```sh\n(id -u ringmod .*?)```").FindStringSubmatch(readPage(g.t, "deploy/systemd.md"))
	if block == nil {
		g.t.Fatal("the page has no commands for a manual installation")
	}
	g.runOn("berlin developer", `install -D "$PROGRAM" bin/ringmod`)
	g.runOnMembers("all", block[1])
}

// addSecrets does what docs/guides/private-modules.md says of systemd.
func (g *guide) addSecrets() {
	g.t.Helper()
	page := readPage(g.t, "guides/private-modules.md")
	_, files, _ := strings.Cut(page, "chmod 600 team.token\n")
	files, _, _ = strings.Cut(files, "ringmod serve")
	g.runOnMembers("node", "echo 0123456789abcdef >team.token\n"+files)
	g.follow(page)
}

// newModule has both offices build with what no node holds: it crosses the upstream's line once.
// It returns the number of upstream requests, which later steps must not increase.
func (g *guide) buildUncachedModule() (fetches int) {
	g.build("berlin", "first")
	g.build("lisbon", "first")
	return g.fetchedOnce("first")
}

// cutLine has both offices go on alone, with what they had and with what is new.
func (g *guide) partitionOffices(fetches int) {
	berlin, lisbon := g.office("berlin"), g.office("lisbon")
	g.SetBoth(berlin, lisbon, wan.Path{Cut: wan.Everything})
	for _, office := range []string{"berlin", "lisbon"} {
		g.build(office, "first")
		g.build(office, "during")
	}
	g.wantFetches("first", fetches)
	g.wantFetches("during", 2)
	g.SetBoth(berlin, lisbon, wan.Path{})
	g.eventually("a healthy cluster after the partition", g.checkHealthy)
}

// office returns the places of an office.
func (g *guide) office(name string) []*wan.Site {
	sites := []*wan.Site{g.machines[name+" developer"].Host.(*wan.Site)} //nolint:forcetypeassert // made in newOffices
	for _, m := range g.members {
		if m.region == name {
			sites = append(sites, g.machines[m.name+" "+m.role].Host.(*wan.Site)) //nolint:forcetypeassert // as above
		}
	}
	return sites
}

// loseNodes stops the nodes of one office, then those of the other one, and starts them again.
func (g *guide) loseNodes(fetches int) {
	g.stop("lisbon")
	g.build("lisbon", "first")
	g.wantFetches("first", fetches)
	g.stop("berlin")
	g.build("lisbon", "alone")
	g.wantFetches("alone", 1)
	for _, m := range g.members {
		if m.role == "node" {
			g.machines[m.name+" node"].StartUnit("ringmod-node")
		}
	}
	g.eventually("a healthy cluster after a restart", g.checkHealthy)
}

func (g *guide) stop(region string) {
	for _, m := range g.members {
		if m.role == "node" && m.region == region {
			g.machines[m.name+" node"].Units["ringmod-node"].Stop()
		}
	}
}

// loseGateway has an office go on by way of the other one's gateway.
func (g *guide) loseGateway() {
	g.machines["berlin gateway"].Units["ringmod-gateway"].Stop()
	g.build("berlin", "first")
	g.machines["berlin gateway"].StartUnit("ringmod-gateway")
}

// closePorts closes each port of one node that others need: status or the log tells.
func (g *guide) closePorts() {
	for _, port := range []string{"tcp dport 8082", "udp dport 8083", "tcp dport 8083"} {
		g.runOn("l2 node", "nft insert rule inet ringmod input "+port+" drop")
		g.eventually(port+" to be reported as blocked", func() error {
			if g.checkHealthy() == nil && !g.logged(regexp.MustCompile(`UDP probes failed|198.51.100.2:8083: i/o timeout`)) {
				return errors.New("neither the status nor a log reports it")
			}
			return nil
		})
		g.runOn("l2 node", "nft -f /etc/ringmod/firewall.nft")
		g.eventually("a healthy cluster after unblocking "+port, g.checkHealthy)
	}
}

// logged tells whether a member that has not been restarted has logged it.
func (g *guide) logged(pattern *regexp.Regexp) bool {
	for _, m := range g.members {
		for _, unit := range g.machines[m.name+" "+m.role].Units {
			if pattern.MatchString(unit.Log()) {
				return true
			}
		}
	}
	return false
}
