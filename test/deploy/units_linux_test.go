package deploy

import (
	"fmt"
	"strings"
	"testing"
)

// TestSeparateGatewayGuideWorks runs the commands of docs/deploy/networking.md and builds through
// the resulting cluster.
func TestSeparateGatewayGuideWorks(t *testing.T) {
	t.Parallel()
	nodes := []member{{"node", "n1", "", "192.0.2.1"}, {"node", "n2", "", "192.0.2.2"}, {"node", "n3", "", "192.0.2.3"}}
	g := newGuide(t, "deploy/networking.md", append(nodes, member{"gateway", "go", "", "192.0.2.10"}))
	g.prepare()
	g.installManually()
	for _, s := range steps(g.page) {
		if s.place == "admin" {
			g.runOn(ops, g.fakeSCP()+s.text)
		} else {
			g.runOnMembers(s.place, s.text)
		}
	}
	g.eventually("a complete cluster", g.checkComplete)
	g.runOn(ops, "go env -w GOPROXY=http://go.example.com:8080")
	g.build("berlin", "first")
	g.fetchedOncePerRegion(1)

	g.addPrivateModules()
	g.eventually("a healthy cluster with private modules", g.checkHealthy)
	g.build("berlin", "during")

	for _, m := range nodes {
		g.machines[m.machine()].Units["ringmod-node"].Stop()
	}
	g.build("berlin", "alone")
	g.wantFetches("alone", 1)
	g.machines["go gateway"].StartUnit("ringmod-gateway")
	g.build("berlin", "alone")
	g.runOnMembers("node", "systemctl restart ringmod-node")
	g.eventually("a healthy cluster after a restart", g.checkHealthy)
}

// addPrivateModules names a credentials file in the configuration that all members share, but gives
// the file only to the nodes.
func (g *guide) addPrivateModules() {
	g.t.Helper()
	g.runOnMembers("all", `cat >>/etc/ringmod/config.yaml <<END
private: git.example.com
credentials: /etc/ringmod/credentials.yaml
END`)
	g.runOnMembers("node", `echo 0123456789abcdef >team.token
echo 'git.example.com/team: {token: "file:team.token"}' >credentials.yaml
install -o ringmod -m 600 credentials.yaml team.token /etc/ringmod/
ln -sf /usr/local/go/bin/go /usr/local/bin/
systemctl restart ringmod-node`)
	g.runOnMembers("gateway", "systemctl restart ringmod-gateway")
}

// systemd does not retry status 2, but the network may still come up.
func TestNodeWithoutANetworkExitsWithStatus2ExceptUnderSystemd(t *testing.T) {
	t.Parallel()
	g := newGuide(t, "deploy/install.md", nil)
	g.prepare()
	g.runOn(ops, "ringmod init keys")
	const node = "unshare --net ringmod node --data-dir data --cluster-key-file keys/node.key --grpc-addr :0 --gossip-addr :0 --admin-addr :0 --join 192.0.2.1"
	for socket, want := range map[string]string{"": "2", "/absent": "1"} {
		out := g.runOn(ops, "NOTIFY_SOCKET="+socket+" "+node+" 2>&1 || echo status $?")
		if !strings.Contains(out, "--advertise-addr") || !strings.Contains(out, "status "+want) {
			t.Errorf("with NOTIFY_SOCKET=%s, want status %s and a hint at --advertise-addr:\n%s", socket, want, out)
		}
	}
}

// Installations from before cluster keys have these files and settings, and get the current units
// with a package upgrade.
func TestSystemdUnitsWorkWithCertificatesInsteadOfAClusterKey(t *testing.T) {
	t.Parallel()
	g := newGuide(t, "deploy/install.md", []member{{"node", "n1", "", "192.0.2.1"}, {"node", "n2", "", "192.0.2.2"}, {"gateway", "go", "", "192.0.2.10"}})
	g.prepare()
	g.runOn(ops, "ringmod certs certs --node n1 --node n2 --gateway go --operator me --folders")
	g.installManually()
	for _, m := range g.members {
		g.runOn(m.machine(), fmt.Sprintf(`cp %s/certs/%s/* /etc/ringmod/
install -g ringmod -m 640 /dev/stdin /etc/ringmod/config.yaml <<END
advertise-addr: %s
join: ["192.0.2.1:8083", "192.0.2.2:8083"]
view-from: ["192.0.2.1:8082", "192.0.2.2:8082"]
upstream: https://mirror.example.com
END
systemctl enable --now ringmod-%s`, g.machines[ops].Dir, m.name, m.addr, m.role))
	}
	g.eventually("a complete cluster", func() error {
		return g.checkMembers("ringmod status --addr 192.0.2.1:8082 --peer-ca certs/ca.pem --peer-cert certs/operator-me.pem --peer-key certs/operator-me-key.pem")
	})
	g.runOn(ops, "go env -w GOPROXY=http://go.example.com:8080")
	g.build("berlin", "first")
	g.fetchedOncePerRegion(1)
}
