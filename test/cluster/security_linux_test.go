package cluster

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
	"github.com/ringmod/ringmod/test/wan"
)

// The members use certificates from "ringmod certs". One gateway gossips, and the other uses
// --view-from without a gossip key.
func TestClusterServesModulesWithMutualTLS(t *testing.T) {
	t.Parallel()
	certs := makeCerts(t)
	w := wan.New(t, 2, wan.Path{}, 1)
	fake := upstreamtest.NewUnstarted(t)
	c := harness.NewCluster(t, "--insecure=false", "--cluster", "safe", "--peer-ca", filepath.Join(certs, "ca.pem"))
	spec := func(name, role string, site int, flags ...string) harness.Spec {
		pair := filepath.Join(certs, role+"-"+name)
		return harness.Spec{Name: name, Host: w.Sites[site], Flags: append([]string{
			"--peer-cert", pair + ".pem", "--peer-key", pair + "-key.pem", "--upstream", systest.ServeAt(t, w.Sites[site], fake),
		}, flags...)}
	}
	key := []string{"--gossip-key-file", filepath.Join(certs, "gossip.key")}
	c.StartNode(spec("n1", "node", 0, key...))
	c.StartNode(spec("n2", "node", 1, key...))
	gossipGateway := c.StartGateway(spec("g1", "gateway", 1, key...))
	follower := spec("g2", "gateway", 1)
	follower.ViewFrom = []string{c.Member("n2").GRPC}
	viewGateway := c.StartGateway(follower)
	c.WaitConverged()
	objects := systest.ObjectsOf(fake, systest.AddModules(t, fake, "m", 10, 300<<10))
	systest.ReadConcurrently(t, gossipGateway, objects)
	systest.ReadConcurrently(t, viewGateway, objects)
	systest.WantFetchedOnce(t, c, fake, objects)
}

func TestMemberExitsIfItsCertificateDoesNotMatchItsIDOrRole(t *testing.T) {
	t.Parallel()
	certs := makeCerts(t)
	for _, test := range []struct{ name, command, id, pair string }{
		{"another id", "node", "n2", "node-n1"},
		{"gateway as node", "node", "g1", "gateway-g1"},
		{"node as gateway", "gateway", "n1", "node-n1"},
	} {
		t.Run(test.name, func(t *testing.T) {
			args := []string{
				test.command, "--cluster", "safe", "--node-id", test.id, "--gossip-addr", "127.0.0.1:0", "--admin-addr", "127.0.0.1:0",
				"--peer-ca", filepath.Join(certs, "ca.pem"), "--upstream", "off",
				"--peer-cert", filepath.Join(certs, test.pair+".pem"), "--peer-key", filepath.Join(certs, test.pair+"-key.pem"),
			}
			if test.command == "node" {
				args = append(args, "--grpc-addr", "127.0.0.1:0", "--data-dir", t.TempDir())
			} else {
				args = append(args, "--http-addr", "127.0.0.1:0")
			}
			status, _, stderr := harness.Run(t, nil, args...)
			if status != 2 || strings.Count(stderr, "\n") != 1 || !strings.Contains(stderr, "issued to") {
				t.Errorf("exit status %d and %q, want 2 and one line that names the certificate's owner", status, stderr)
			}
		})
	}
}
