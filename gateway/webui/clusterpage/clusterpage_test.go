package clusterpage

import (
	"context"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/gateway/webui/history"
	"github.com/ringmod/ringmod/gateway/webui/page"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/cluster/health/healthtest"
	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

func get(t *testing.T, status Status, v viewer.Viewer, query string) *httptest.ResponseRecorder {
	t.Helper()
	status.Time = healthtest.Now
	h := New(Config{
		Usage: func(context.Context) (coverage.Result[*ringmodv1.UsageResponse], error) {
			return coverage.Of(&ringmodv1.UsageResponse{Readers: 287, GoneVersions: 4}), nil
		},
		Site: page.NewSite(page.Config{Tokens: func(*http.Request) bool { return true }}), Self: "gw-eu", History: history.New(prometheus.NewRegistry()),
		Status: func(context.Context) Status { return status }, View: func() *ring.View { return nil },
	})
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequestWithContext(viewer.NewContext(t.Context(), v), http.MethodGet, "/-/cluster"+query, nil))
	return w
}

// expect checks which strings a page contains.
func expect(t *testing.T, w *httptest.ResponseRecorder, present bool, texts ...string) {
	t.Helper()
	if w.Code != http.StatusOK {
		t.Fatalf("status %d: %s", w.Code, w.Body)
	}
	for _, text := range texts {
		if strings.Contains(w.Body.String(), text) != present {
			t.Errorf("page contains %q: %v, want %v", text, !present, present)
		}
	}
}

func TestNodesAreMarkedWithTheirState(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(*ringmodv1.MemberStatus){
		"active":       func(*ringmodv1.MemberStatus) {},
		"joining":      func(m *ringmodv1.MemberStatus) { m.Member.State = ringmodv1.MemberState_MEMBER_STATE_JOINING },
		"leaving":      func(m *ringmodv1.MemberStatus) { m.Member.State = ringmodv1.MemberState_MEMBER_STATE_LEAVING },
		"read-only":    func(m *ringmodv1.MemberStatus) { m.Report.DiskReadOnly = true },
		"unresponsive": func(m *ringmodv1.MemberStatus) { m.Report = nil },
		"down":         func(m *ringmodv1.MemberStatus) { m.Up, m.Report, m.Member.ReadOnly = false, nil, true },
	} {
		t.Run(want, func(t *testing.T) {
			r := healthtest.Healthy()
			change(r.GetMembers()[1])
			expect(t, get(t, Status{Response: r}, viewer.Unrestricted(), ""), true, `data-node="eu-2" data-state="`+want+`"`)
		})
	}
}

func TestRemovedNodesAreOmitted(t *testing.T) {
	t.Parallel()
	r := healthtest.Healthy()
	r.GetMembers()[1].Member.State = ringmodv1.MemberState_MEMBER_STATE_LEFT
	expect(t, get(t, Status{Response: r}, viewer.Unrestricted(), ""), false, `data-node="eu-2"`)
}

func TestOnlyAdminsSeeMembersAndTraffic(t *testing.T) {
	t.Parallel()
	reader := viewer.Viewer{Name: "ci", Read: viewer.Unrestricted().Read}
	for _, s := range healthtest.States() {
		t.Run(s.Name, func(t *testing.T) {
			status := Status{Response: s.Status}
			expect(t, get(t, status, viewer.Unrestricted(), "?range=6h"), true, `id="charts"`, `id="gateways"`)
			for _, v := range []viewer.Viewer{{}, reader} {
				w := get(t, status, v, "")
				expect(t, w, true, `id="restricted"`)
				expect(t, w, false, "eu-1", "eu-2", "us-1", "gw-eu", "gw-us", ":8082", "v0.3.1", "/etc/", `id="charts"`)
			}
		})
	}
}

func TestRestrictedAdminsSeeNoModulePaths(t *testing.T) {
	t.Parallel()
	r := healthtest.Healthy()
	report := r.GetMembers()[0].GetReport()
	report.Archive = &ringmodv1.ArchiveReport{BadFile: "secret.example/a/@v/v1.0.0.zip", ForeignFile: "secret.example/b"}
	report.Hosts = append(report.Hosts, &ringmodv1.HostReport{Host: "secret.example", State: ringmodv1.HostState_HOST_STATE_DOWN, LastError: "secret.example/c"})
	report.Gateways[0].Rules = &ringmodv1.RulesStatus{Error: "secret.example/d"}
	expect(t, get(t, Status{Response: r}, viewer.Unrestricted(), ""), true, "secret.example/a", "secret.example/b", "secret.example/c", "secret.example/d")
	for _, set := range []patterns.Set{{Include: "public.example"}, {Include: "*", Exclude: "secret.example"}} {
		w := get(t, Status{Response: r}, viewer.Viewer{Admin: true, Read: []patterns.Set{set}}, "")
		expect(t, w, true, `data-problem="archive-damaged"`, `data-problem="host-down"`, `data-problem="rules-invalid"`, `data-node="eu-1"`)
		expect(t, w, false, "secret")
	}
}

func TestFixesHaveCopyableCommandsExceptForForgettingANode(t *testing.T) {
	t.Parallel()
	r := healthtest.Healthy()
	r.GetMembers()[1].Up, r.View.Spec.Replicas = false, 1
	r.GetMembers()[0].Report.GatewayRuns = []*ringmodv1.GatewayRun{{BootId: 1, Id: "gw-eu", ExtraPurges: 1}}
	w := get(t, Status{Response: r}, viewer.Unrestricted(), "")
	expect(t, w, true, "<code>ringmod purge --list</code></pre>", "<code>ringmod forget eu-2</code>")
	expect(t, w, false, "<code>ringmod forget eu-2</code></pre>")
}

func TestReportedTextIsEscaped(t *testing.T) {
	t.Parallel()
	r := healthtest.Healthy()
	report := r.GetMembers()[0].GetReport()
	report.Version, report.DiskReadOnly, report.DiskProblem, report.DiskFix = "<u>", true, "<u>", "run `<u> a b`"
	w := get(t, Status{Response: r}, viewer.Unrestricted(), "")
	expect(t, w, true, "&lt;u&gt; a b")
	expect(t, w, false, "<u>")
}

func TestLocalStatusIsNotReportedAsHealthy(t *testing.T) {
	t.Parallel()
	for _, r := range []*ringmodv1.StatusResponse{healthtest.Healthy(), {}} {
		expect(t, get(t, Status{Response: r, Local: true}, viewer.Unrestricted(), ""), true, `id="local"`, `data-health="unknown"`)
	}
	r := healthtest.Healthy()
	r.GetMembers()[0].Report, r.GetMembers()[1].Up = nil, false
	expect(t, get(t, Status{Response: r, Local: true}, viewer.Unrestricted(), ""), true,
		`data-health="unknown"`, `data-node="eu-1" data-state="unknown"`, `data-node="eu-2" data-state="down"`)
}

func TestUnknownRangeIsRejected(t *testing.T) {
	t.Parallel()
	if w := get(t, Status{}, viewer.Unrestricted(), "?range=1y"); w.Code != http.StatusBadRequest {
		t.Errorf("status %d, want 400", w.Code)
	}
}

func TestSharesShowTheRingBeforeAndAfterRebalancing(t *testing.T) {
	t.Parallel()
	joining := ringtest.Node("n10", "eu")
	joining.State = ring.Joining
	view := ringtest.View(t, ringtest.Node("n1", "eu"), ringtest.Node("n2", "eu"), joining, ringtest.Node("far", "us"))
	r := newRegion("eu", []node{{ID: "n10", Zone: "b"}, {ID: "n2", Zone: "b"}, {ID: "n1", Zone: "a"}}, view)
	var now, next float64
	for _, n := range r.Nodes {
		now, next = now+n.Share, next+n.NextShare
	}
	if math.Abs(now-1) > 1e-9 || math.Abs(next-1) > 1e-9 {
		t.Errorf("shares add up to %v and %v, want 1", now, next)
	}
	if n := r.Zones[1].Nodes[1]; n.ID != "n10" || n.Share != 0 || n.NextShare < .2 {
		t.Errorf("last node = %+v, want n10 with only a future share", n)
	}
}

func TestOnlyUnrestrictedAdminsSeeWhichCredentialsAreRejected(t *testing.T) {
	t.Parallel()
	r := healthtest.Healthy()
	r.Members[0].Report.RejectedCredentials = []*ringmodv1.RejectedCredentials{{Entry: "corp.example/hush", Host: "hush.example"}}
	expect(t, get(t, Status{Response: r}, viewer.Unrestricted(), ""), true, "corp.example/hush", "hush.example")
	others := []patterns.Set{{Include: "*", Exclude: "corp.example/hush"}}
	for _, v := range []viewer.Viewer{{}, {Read: others}, {Read: others, Admin: true}} {
		w := get(t, Status{Response: r}, v, "")
		expect(t, w, true, `data-problem="credentials-rejected"`)
		expect(t, w, false, "hush")
	}
}

func TestDiskUsageIncludesClones(t *testing.T) {
	t.Parallel()
	r := healthtest.Healthy()
	expect(t, get(t, Status{Response: r}, viewer.Unrestricted(), ""), false, "data-clones")
	r.Members[0].Report.Clones, r.Members[0].Report.CloneBytes = 7, 13<<30
	expect(t, get(t, Status{Response: r}, viewer.Unrestricted(), ""), true, `data-clones="7"`)
	got := newTopology(Status{Response: r}, nil)
	if share := got.Regions[0].Nodes[0].Disk; got.DiskUsed != (4*12+13)<<30 || share != 0.25 {
		t.Errorf("got %d bytes in all, and %v of the node's limit", got.DiskUsed, share)
	}
}

func TestRestrictedAdminsDoNotSeeTheErrorThatBlocksADrain(t *testing.T) {
	t.Parallel()
	r := healthtest.Healthy()
	r.Members[0].Member.State = ringmodv1.MemberState_MEMBER_STATE_LEAVING
	r.Members[0].Report.DrainWaiting = "eu-2 failed: corp.example/hush"
	expect(t, get(t, Status{Response: r}, viewer.Unrestricted(), ""), true, "hush")
	w := get(t, Status{Response: r}, viewer.Viewer{Admin: true, Read: []patterns.Set{{Include: "public.example"}}}, "")
	expect(t, w, true, `data-problem="node-leaving"`)
	expect(t, w, false, "hush")
}

func TestOnlyAdminsSeeCapacityAndDailyTotals(t *testing.T) {
	t.Parallel()
	status := Status{Response: healthtest.AfterAMonth()}
	details := []string{`data-capacity="eu"`, "76.0", "148GiB", `data-day="2026-01-31"`, "2026-02-24*", "data-partial", "us-2"}
	expect(t, get(t, status, viewer.Viewer{Admin: true}, ""), true, details...)
	anonymous := get(t, status, viewer.Viewer{}, "")
	expect(t, anonymous, true, `data-problem="capacity-low"`)
	expect(t, anonymous, false, details...)
}

func TestUnreportedTrafficIsNotShownAsZero(t *testing.T) {
	t.Parallel()
	r := healthtest.Healthy()
	expect(t, get(t, Status{Response: r}, viewer.Unrestricted(), ""), false, "From upstream")
	r.Traffic = &ringmodv1.Traffic{Days: []*ringmodv1.TrafficDay{{Date: "2026-03-01"}}}
	idle := get(t, Status{Response: r}, viewer.Unrestricted(), "")
	expect(t, idle, true, "From upstream")
	expect(t, idle, false, "NaN", "data-partial")
}
