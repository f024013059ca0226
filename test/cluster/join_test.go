package cluster

import (
	"net/http"
	"slices"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

func TestNewServerThatCannotJoinItsClusterServesModulesButIsNotReady(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	other := harness.Serve(t, "--upstream", fake.URL, "--sumdb", "off", "--data-dir", t.TempDir(), "--cluster", "other")
	office := harness.Serve(t, "--upstream", fake.URL, "--sumdb", "off", "--data-dir", t.TempDir(), "--join", other.Gossip, "--private", "none")
	objects := systest.ObjectsOf(fake, systest.AddModules(t, fake, "m", 3, 10<<10))
	systest.ReadAll(t, office, objects)
	if got, err := systest.Fetch(t, "http://"+office.Admin+"/readyz"); err != nil || got.Status != http.StatusServiceUnavailable {
		t.Errorf("/readyz: status %d, %v; want 503", got.Status, err)
	}
}

// codesAfterFailedJoin returns the codes in the status of p, once that has the failed join and the given number of members.
func codesAfterFailedJoin(t *testing.T, p *harness.Process, members int) (codes []string) {
	t.Helper()
	systest.Eventually(t, "the status has the failed join and every server", func() bool {
		var status ringmodv1.StatusResponse
		_, stdout, stderr := harness.Run(t, nil, "status", "--json", "--addr", p.GRPC)
		if err := protojson.Unmarshal([]byte(stdout), &status); err != nil {
			t.Fatalf("%v: %s", err, stderr)
		}
		codes = sliceutil.Map(status.GetHealth().GetReasons(), (*ringmodv1.HealthReason).GetCode)
		return len(status.GetMembers()) == members && slices.Contains(codes, "join-failed")
	})
	return codes
}

func TestStatusOfServersThatCannotJoinDoesNotReportTheirGateways(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	objects := systest.ObjectsOf(fake, systest.AddModules(t, fake, "m", 1, 1<<10))
	serve := func(flags ...string) *harness.Process {
		return systest.ServeUnverified(t, fake, append(flags, "--private", "none")...)
	}
	// Two new nodes would start a cluster if only one seed rejected them.
	seeds := []string{"--join", serve("--cluster", "other").Gossip, "--join", serve("--cluster", "other").Gossip}
	for i, id := range []string{"n1", "n2"} {
		p := serve(append([]string{"--node-id", id}, seeds...)...)
		seeds = append(seeds, "--join", p.Gossip)
		systest.ReadAll(t, p, objects)
		if codes := codesAfterFailedJoin(t, p, i+1); slices.Contains(codes, "gateway-without-nodes") {
			t.Errorf("the status of %s has the codes %q", id, codes)
		}
	}
}

func TestStatusReportsAServerThatRefusesRequestsUntilItJoins(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	other := systest.ServeUnverified(t, fake, "--cluster", "other")
	p := systest.ServeUnverified(t, fake, "--join", other.Gossip, "--private", "corp.test") // it waits for the cluster's tokens
	if codes := codesAfterFailedJoin(t, p, 1); !slices.Contains(codes, "gateway-without-nodes") {
		t.Errorf("the status has the codes %q", codes)
	}
}
