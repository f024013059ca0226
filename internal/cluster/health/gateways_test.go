package health_test

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cluster/presence"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestFailedGatewayIsDownUnlessANewOneTakesItsPlace(t *testing.T) {
	t.Parallel()
	// run returns a process that started, and was last heard from, some seconds ago.
	run := func(id, region string, started, seen int64) *ringmodv1.GatewayRun {
		return &ringmodv1.GatewayRun{Id: id, Host: id, Region: region, Uptime: &durationpb.Duration{Seconds: started - seen}, Age: &durationpb.Duration{Seconds: seen}}
	}
	stopped := func(g *ringmodv1.GatewayRun) *ringmodv1.GatewayRun { g.Stopped = true; return g }
	type runs = []*ringmodv1.GatewayRun
	for name, tt := range map[string]struct {
		others   runs
		down     int
		mayServe bool // the failed gateway
	}{
		"alone":                     {nil, 1, true},
		"restarted":                 {runs{run("a", "eu", 50, 0)}, 0, false},
		"replaced":                  {runs{run("b", "eu", 50, 0)}, 0, true},
		"one replacement for two":   {runs{run("b", "eu", 900, 90), run("c", "eu", 50, 0)}, 1, true},
		"another ran alongside":     {runs{run("b", "eu", 200, 0)}, 1, true},
		"new one in another region": {runs{run("b", "us", 50, 0)}, 1, true},
		"another was restarted":     {runs{run("b", "eu", 900, 200), run("b", "eu", 50, 0)}, 1, true},
		"another was replaced":      {runs{stopped(run("b", "eu", 900, 60)), run("c", "eu", 50, 0)}, 1, true},
	} {
		all := slices.Concat(tt.others, runs{run("a", "eu", 900, 100)})
		for i, g := range all {
			g.BootId = uint64(i + 1)
		}
		r := &ringmodv1.StatusResponse{Members: []*ringmodv1.MemberStatus{{Report: &ringmodv1.MemberReport{GatewayRuns: all}}}}
		if got := presence.DownGateways(r); len(got) != tt.down {
			t.Errorf("%s: got %v, want %d", name, got, tt.down)
		}
		failed := all[len(all)-1]
		if slices.Contains(presence.GatewaysThatMayServe(r), failed) != tt.mayServe || slices.Contains(presence.ForgettableGateways(r), failed) != tt.mayServe {
			t.Errorf("%s: %v may serve, and %v can be forgotten", name, presence.GatewaysThatMayServe(r), presence.ForgettableGateways(r))
		}
	}
}

func TestEdgeWithSettingsIsExpectedWhileItMayStillServe(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		host    string
		age     int64
		stopped bool
		want    int
	}{
		"running on a cloned machine": {"new", 3, false, 2},
		"cut off":                     {"old", 60, false, 2},
		"crashed on the same host":    {"new", 60, false, 1},
		"stopped":                     {"old", 60, true, 1},
	} {
		runs := []*ringmodv1.GatewayRun{{BootId: 2, Id: "b", Host: "new", Uptime: &durationpb.Duration{Seconds: 1}}, {
			BootId: 1, Id: "a", Host: tt.host, Stopped: tt.stopped, DiskCache: true, Settings: &ringmodv1.SettingsSummary{Current: []uint64{1}},
			Uptime: &durationpb.Duration{Seconds: 900}, Age: &durationpb.Duration{Seconds: tt.age},
		}}
		r := &ringmodv1.StatusResponse{Members: []*ringmodv1.MemberStatus{{Report: &ringmodv1.MemberReport{GatewayRuns: runs}}}}
		if got := presence.ExpectedGateways(r); len(got) != tt.want {
			t.Errorf("%s: got %v, want %d gateways", name, got, tt.want)
		}
	}
}
