package cli

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// Upstream is unreachable, and then a node dies. "ringmod status" and the metrics must report both
// failures, and the gateway's home page must report the dead node. The status output suggests
// "ringmod forget"; after that command, it must no longer mention the node.
func TestStatusReportsUpstreamAndNodeFailures(t *testing.T) {
	t.Parallel()
	const upstream = "127.0.0.1:1" // always closed, unlike a freed port, which another test may reuse
	c := harness.NewCluster(t, "--upstream", "http://"+upstream)
	for _, name := range []string{"n1", "n2", "n3"} {
		c.StartNode(harness.Spec{Name: name})
	}
	gateway := c.StartGateway(harness.Spec{Name: "g1"})
	wantStatus(t, c, 0, "\nok        4 members are up")
	systest.Eventually(t, "the home page to report a healthy cluster", func() bool { // poll, because the gateway may learn of the last node after n1 does
		return strings.Contains(textOf(t, gateway.URL()+"/"), "<h2>Healthy</h2>")
	})

	for _, name := range []string{"a", "b", "c", "d", "e", "f", "g", "h"} {
		textOf(t, gateway.URL()+"/example.com/"+name+"/@v/list")
	}
	wantStatus(t, c, 1, "\nfailing   Upstream "+upstream+" cannot be reached")
	systest.Eventually(t, "a node to report the upstream failure", func() bool {
		sum := 0.0
		for _, name := range []string{"n1", "n2", "n3"} {
			sum += c.Member(name).Metric(`ringmod_health{reason="upstream-down"}`)
		}
		return sum > 0
	})

	c.Member("n3").Kill()
	wantStatus(t, c, 1, "\ndegraded  Node n3 has been down", "or now with `ringmod forget n3`")
	if got := c.Member("n1").Metric(`ringmod_health{reason="node-down"}`); got != 1 {
		t.Errorf("the metric of node-down is %v", got)
	}
	systest.Eventually(t, "the page to report the failed node without naming it", func() bool {
		page := textOf(t, gateway.URL()+"/")
		return strings.Contains(page, "A node has been down") && !strings.Contains(page, "n3")
	})
	if status, out, text := harness.Run(t, nil, "forget", "n3", "--addr", c.Member("n1").GRPC); status != 0 {
		t.Fatalf("forget: %d\n%s%s", status, out, text)
	}
	systest.Eventually(t, "status to stop reporting n3", func() bool {
		_, out, _ := harness.Run(t, nil, "status", "--addr", c.Member("n1").GRPC)
		return !strings.Contains(out, "Node n3")
	})
}

// wantStatus waits until "ringmod status" exits with the given status and prints all the given
// texts. Nothing listens on the first address in --addr, so the command must fall back to the
// second.
func wantStatus(t *testing.T, c *harness.Cluster, exit int, texts ...string) {
	t.Helper()
	systest.Eventually(t, strings.Join(texts, " and "), func() bool {
		status, out, _ := harness.Run(t, nil, "status", "--addr", "127.0.0.1:1,"+c.Member("n1").GRPC)
		for _, text := range texts {
			if !strings.Contains(out, text) {
				return false
			}
		}
		return status == exit
	})
}

func textOf(t *testing.T, url string) string {
	t.Helper()
	resp, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(body)
}
