package admin_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/cluster/health"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// newUnhealthyCluster returns a cluster with two regions, two gateways, two healthy nodes, a
// forgotten node and one node for each faulty behavior.
func newUnhealthyCluster(t *testing.T) *cluster {
	t.Helper()
	forgotten := entry("n9", "us", "")
	forgotten.State = ring.Forgotten
	gateway, noAddr := entry("g1", "eu", "a"), entry("g2", "us", "")
	gateway.Role, noAddr.Role, noAddr.Addr = ring.Gateway, ring.Gateway, ""
	c := newCluster(
		t, entry("n1", "eu", "b"), entry("n2", "eu", "a"), entry("n3", "eu", "c"), entry("n4", "us", ""),
		entry("n5", "us", ""), entry("n6", "us", ""), forgotten, gateway, noAddr,
	)
	c.behaviors = map[string]behavior{"n3": dead, "n4": hanging, "n5": mismatched, "n6": noConn}
	c.down = []string{"n3", "n9"}
	return c
}

// formatMember formats m as its ID, whether it is up, and the version in its report.
func formatMember(m *ringmodv1.MemberStatus) string {
	return strings.Join(strings.Fields(fmt.Sprint(m.GetMember().GetId(), " ", m.GetUp(), " ", m.GetReport().GetVersion())), " ")
}

func TestStatusListsAllMembersPromptlyDespiteFaultyNodes(t *testing.T) {
	t.Parallel()
	for _, via := range []string{"n1", "g1"} {
		synctest.Test(t, func(t *testing.T) {
			c := newUnhealthyCluster(t)
			start := time.Now()
			resp, err := c.operator(via).Status(t.Context(), &ringmodv1.StatusRequest{})
			if err != nil {
				t.Fatal(err)
			}
			if took := time.Since(start); took > 2*time.Second {
				t.Errorf("took %v, want at most 2 s", took)
			}
			var got []string
			for _, m := range resp.GetMembers() {
				got = append(got, formatMember(m))
				if m.GetSince().AsDuration() < time.Minute || m.GetRtt().AsDuration() != 2*time.Millisecond {
					t.Errorf("%s: since %v, rtt %v, want a minute and 2 ms", formatMember(m), m.GetSince(), m.GetRtt())
				}
			}
			want := []string{"g1 true v1-g1", "n2 true v1-n2", "n1 true v1-n1", "n3 false", "g2 true", "n4 true", "n5 true", "n6 true", "n9 false"}
			if fmt.Sprint(got) != fmt.Sprint(want) {
				t.Errorf("members:\ngot  %q\nwant %q", got, want)
			}
			r := resp.GetMembers()[1].GetReport()
			if r.GetFills() != 2 || r.GetViewDigest() != c.view.Digest() || r.GetViewSeq() != 1 || r.GetUptime() == nil {
				t.Errorf("report: got %v", r)
			}
			if resp.GetMemberId() != via || resp.GetView().GetViewDigest() != c.view.Digest() || len(resp.GetView().GetMembers()) != 9 {
				t.Errorf("got member %q with view %v", resp.GetMemberId(), resp.GetView())
			}
		})
	}
}

func TestStatusReportsTheKeysOfFaultyNodesAsUnknown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, entry("n1", "eu", ""), entry("n2", "eu", ""), entry("n3", "eu", ""), entry("n4", "eu", ""))
		c.behaviors, c.down = map[string]behavior{"n3": dead, "n4": hanging}, []string{"n3"}
		resp, err := c.operator("n1").Status(t.Context(), &ringmodv1.StatusRequest{})
		if all := resp.GetRotations(); err != nil || len(all) != 1 || all[0].GetNextStepSafe() || fmt.Sprint(all[0].GetUnknown()) != "[n3 n4]" {
			t.Errorf("got %v, %v", all, err)
		}
	})
}

func TestStatusKeepsOnlyTheNewestReportOfEachGateway(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, entry("n1", "eu", ""), entry("n2", "eu", ""), entry("n3", "eu", ""))
		report := func(host string, age int) *ringmodv1.GatewayReport {
			return &ringmodv1.GatewayReport{Id: "g", Host: host, Age: seconds(age)}
		}
		c.gateways = map[string][]*ringmodv1.GatewayReport{"n1": {report("a", 50), report("b", 1)}, "n2": {report("a", 3)}, "n3": {report("a", 20), report("b", 9)}}
		resp, err := c.operator("n1").Status(t.Context(), &ringmodv1.StatusRequest{})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, m := range resp.GetMembers() {
			for _, g := range m.GetReport().GetGateways() {
				got = append(got, fmt.Sprint(m.GetMember().GetId(), " ", g.GetHost(), " ", g.GetAge().AsDuration()))
			}
		}
		if want := []string{"n1 b 1s", "n2 a 3s"}; fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("got %q, want the newest report of each gateway: %q", got, want)
		}
	})
}

func TestStatusCountsUnderReplicatedAndUnavailablePartitions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newUnhealthyCluster(t)
		c.down = append(c.down, "n4", "n5")
		resp, err := c.operator("n1").Status(t.Context(), &ringmodv1.StatusRequest{})
		if err != nil {
			t.Fatal(err)
		}
		// Compute the expected counts partition by partition, as admin.proto defines them.
		below, none := map[string]uint32{}, map[string]uint32{}
		for p := range ring.Partition(ring.Partitions) {
			for _, region := range []string{"eu", "us"} {
				up := 0
				for _, i := range c.view.Current().Replicas(region, p) {
					if id := c.view.Member(i).ID; id != "n3" && id != "n4" && id != "n5" {
						up++
					}
				}
				if up < 2 {
					below[region]++
				}
				if up == 0 {
					none[region]++
				}
			}
		}
		want := fmt.Sprint([]any{"eu", 3, 2, below["eu"], 0, "us", 3, 1, below["us"], none["us"]})
		var got []any
		for _, r := range resp.GetRegions() {
			got = append(got, r.GetRegion(), r.GetNodes(), r.GetNodesUp(), r.GetPartitionsBelowReplicas(), r.GetPartitionsUnavailable())
		}
		if fmt.Sprint(got) != want || below["eu"] == 0 || none["us"] == 0 {
			t.Errorf("regions: got %v, want %v", got, want)
		}
	})
}

func TestLocalStatusDoesNotContactOtherMembers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newUnhealthyCluster(t)
		start := time.Now()
		resp, err := c.operator("n2").Status(t.Context(), &ringmodv1.StatusRequest{Local: true})
		if err != nil || len(resp.GetMembers()) != 1 || formatMember(resp.GetMembers()[0]) != "n2 true v1-n2" {
			t.Errorf("got %v, %v, want n2 alone", resp, err)
		}
		if resp.GetView() != nil || resp.GetRegions() != nil || time.Since(start) != 0 {
			t.Errorf("got %v after %v, want an immediate response without view or regions", resp, time.Since(start))
		}
	})
}

func TestExplainFailsBeforeTheMemberHasJoined(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		gateway := entry("g1", "eu", "")
		gateway.Role = ring.Gateway
		c := newCluster(t, gateway)
		c.view = nil
		resp, err := c.operator("g1").Explain(t.Context(), &ringmodv1.ExplainRequest{Subject: &ringmodv1.ExplainRequest_Target{Target: "example.com/m/@latest"}})
		if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "not joined") {
			t.Errorf("Explain: got %v, %v, want a 'not joined' error", resp, err)
		}
		if got := health.Regions(nil, nil); got != nil {
			t.Errorf("Regions of no view: got %v", got)
		}
	})
}
