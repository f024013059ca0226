package security

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/gateway/webui/page"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

type fakeCatalog struct {
	findings           []*ringmodv1.VulnFinding
	decisions          []*ringmodv1.PolicyDecision
	partial, withdrawn bool
	empty, partialList bool
	hasRules, panics   bool
	err, databaseErr   error
	databaseAge        time.Duration
	queries            int
}

func (c *fakeCatalog) Vulns(_ context.Context, req *ringmodv1.VulnsRequest) (coverage.Result[*ringmodv1.VulnsResponse], error) {
	c.queries++
	if c.panics {
		panic("bug")
	}
	start, _ := strconv.Atoi(req.GetPageToken())
	end := min(start+int(req.GetPageSize()), len(c.findings))
	resp := &ringmodv1.VulnsResponse{
		Findings: c.findings[start:end], Total: uint32(len(c.findings)), Withdrawn: c.withdrawn, Coverage: &ringmodv1.Coverage{Partial: c.partial},
	}
	if end < len(c.findings) {
		resp.NextPageToken = strconv.Itoa(end)
	}
	return coverage.Of(resp), c.err
}

func (c *fakeCatalog) ListVersions(context.Context, *ringmodv1.ListVersionsRequest) (coverage.Result[*ringmodv1.ListVersionsResponse], error) {
	resp := &ringmodv1.ListVersionsResponse{Coverage: &ringmodv1.Coverage{Partial: c.partialList}}
	if !c.empty {
		resp.Versions = []*ringmodv1.InventoryVersion{{Module: "example.com/m"}}
	}
	return coverage.Of(resp), nil
}

func (c *fakeCatalog) Decisions(context.Context, string, int) *ringmodv1.ListDecisionsResponse {
	return &ringmodv1.ListDecisionsResponse{Decisions: c.decisions, HasRules: c.hasRules}
}

func (c *fakeCatalog) handler(t *testing.T) http.Handler {
	t.Helper()
	db := vulndbtest.Snapshot(t, time.Now().Add(-c.databaseAge), vulndbtest.Record{ID: "GO-2000-0001", Module: "example.com/m", Introduced: "1.5.0"})
	return New(Config{
		Site: page.NewSite(page.Config{}), Catalog: c, Private: isCorporate,
		Database: func(context.Context) (*vulndb.Snapshot, error) { return db, c.databaseErr },
	})
}

func get(t *testing.T, h http.Handler, v viewer.Viewer, query string, live bool) (int, string) {
	t.Helper()
	r := httptest.NewRequestWithContext(viewer.NewContext(t.Context(), v), http.MethodGet, "/-/security?"+query, nil)
	if live {
		r.Header.Set(liveHeader, "1")
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w.Code, w.Body.String()
}

func manyFindings(n int) (all []*ringmodv1.VulnFinding) {
	for i := range n {
		all = append(all, &ringmodv1.VulnFinding{Id: "GO-2026-0001", Module: fmt.Sprintf("example.com/m%05d", i), Version: "v1.0.0"})
	}
	return all
}

func TestOnlyACompleteCheckReportsNoVulnerabilities(t *testing.T) {
	t.Parallel()
	stateID := regexp.MustCompile(`id="(old-database|omitted|problem|withdrawn|inconclusive|unchecked|no-findings|no-rules|no-decisions)"`)
	for name, tc := range map[string]struct {
		catalog     fakeCatalog
		query, want string
		status      int
	}{
		"nothing found":  {catalog: fakeCatalog{hasRules: true}, want: "no-findings no-decisions"},
		"old":            {catalog: fakeCatalog{databaseAge: 2 * oldDatabase}, want: "old-database no-findings no-rules"},
		"partial":        {catalog: fakeCatalog{partial: true}, want: "inconclusive no-rules"},
		"nothing in use": {catalog: fakeCatalog{empty: true}, want: "unchecked no-rules"},
		"used pattern":   {query: "pattern=example.com/m.git", want: "no-findings no-rules"},
		"package path":   {query: "pattern=example.com/m/p", want: "unchecked no-rules"},
		"one typo":       {query: "pattern=example.com,typo.example", want: "unchecked no-rules"},
		"partial list":   {catalog: fakeCatalog{partialList: true}, query: "pattern=typo.example", want: "inconclusive no-rules"},
		"withdrawn":      {catalog: fakeCatalog{withdrawn: true}, want: "withdrawn no-rules"},
		"too many":       {catalog: fakeCatalog{findings: manyFindings(maxFindings + 1)}, want: "omitted no-rules"},
		"off":            {catalog: fakeCatalog{databaseErr: vulndb.ErrDisabled}, want: "problem no-rules"},
		"not loaded":     {catalog: fakeCatalog{databaseErr: vulndb.ErrNotLoaded}, want: "problem no-rules"},
		"no node":        {catalog: fakeCatalog{err: status.Error(codes.Unavailable, "down")}, want: "problem no-rules"},
		"panic":          {catalog: fakeCatalog{panics: true}, want: "problem no-rules"},
		"bad pattern":    {query: "pattern=%5B", want: "problem no-rules", status: http.StatusBadRequest},
		"bad ID":         {query: "id=%ff", want: "problem no-rules", status: http.StatusBadRequest},
	} {
		code, body := get(t, tc.catalog.handler(t), viewer.Unrestricted(), tc.query, false)
		var states []string
		for _, m := range stateID.FindAllStringSubmatch(body, -1) {
			states = append(states, m[1])
		}
		if got := strings.Join(states, " "); got != tc.want || code != cmp.Or(tc.status, http.StatusOK) {
			t.Errorf("%s: got %d with %q, want %q", name, code, got, tc.want)
		}
		if tc.catalog.databaseErr != nil && tc.catalog.queries > 0 {
			t.Errorf("%s: the page ran a query, which loads the database", name)
		}
	}
}

func TestVersionsAreOrderedByUrgency(t *testing.T) {
	t.Parallel()
	at := func(s int64) *timestamppb.Timestamp { return &timestamppb.Timestamp{Seconds: s} }
	var r report
	b := builder{report: &r, db: vulndbtest.Snapshot(t, time.Now(), vulndbtest.Record{ID: "GO-2000-0001", Module: "example.com/m", Introduced: "1.5.0"}), ids: map[string]bool{}}
	for _, f := range []*ringmodv1.VulnFinding{
		{Id: "A", Module: "example.com/unfixed", LastUsed: at(9)},
		{Id: "GO-2000-0001", Module: "example.com/m", Fixed: "v1.2.0", LastUsed: at(1)},
		{Id: "A", Module: "example.com/m", Fixed: "v1.10.0", LastUsed: at(1)},
		{Id: "A", Module: "golang.org/toolchain", Fixed: "go1.26.9", LastUsed: at(2)},
		{Id: "B", Module: "golang.org/toolchain", Fixed: "go1.26.10", LastUsed: at(2)},
		{Id: "C", Module: "example.com/malware", Malware: true},
	} {
		b.add(f)
	}
	b.finish()
	var got []string
	for _, v := range r.Versions {
		got = append(got, fmt.Sprint(v.Module, " ", v.Upgrade, " ", v.Fixes))
	}
	want := []string{"example.com/malware  0", "golang.org/toolchain go1.26.10 2", "example.com/m v1.10.0 1", "example.com/unfixed  0"}
	if !slices.Equal(got, want) || r.Advisories != 4 || r.Fixable != 2 || r.Malware != 1 {
		t.Errorf("got %q in %+v, want %q", got, r, want)
	}
}

func TestPagesListEachVersionOnce(t *testing.T) {
	t.Parallel()
	c := &fakeCatalog{findings: manyFindings(2*pageSize + 1)}
	h, next, all := c.handler(t), regexp.MustCompile(`rel="next" href="/-/security\?([^"]*)"`), ""
	for link := []string{"", "page=-3"}; link != nil; {
		_, body := get(t, h, viewer.Unrestricted(), link[1], false)
		all, link = all+body, next.FindStringSubmatch(body)
	}
	for _, f := range c.findings {
		if n := strings.Count(all, f.GetModule()+"@"); n != 1 {
			t.Errorf("%s is listed %d times", f.GetModule(), n)
		}
	}
}

func TestLiveUpdatesShareAReportOnlyAmongEqualViewers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := &fakeCatalog{}
		h, admin := c.handler(t), viewer.Unrestricted()
		for i, step := range []struct {
			wait    time.Duration
			viewer  viewer.Viewer
			live    bool
			queries int
		}{
			{0, admin, false, 1},
			{refresh, admin, true, 1},
			{0, viewer.Viewer{Name: "other", Read: admin.Read, Admin: true}, true, 1},
			{0, viewer.Viewer{Read: admin.Read}, true, 2},
			{0, viewer.Viewer{Read: []patterns.Set{{Include: "*", Exclude: "corp.example"}}}, true, 3},
			{0, viewer.Viewer{}, false, 3},
			{0, admin, false, 4},
			{liveAge, admin, true, 5},
		} {
			time.Sleep(step.wait)
			if get(t, h, step.viewer, "", step.live); c.queries != step.queries {
				t.Fatalf("step %d: got %d queries, want %d", i, c.queries, step.queries)
			}
		}
	})
}

func TestOnlyPublicAdvisoriesAreLinked(t *testing.T) {
	t.Parallel()
	for _, tc := range [][3]string{
		{"GO-2022-1059", "example.com/m", "https://pkg.go.dev/vuln/GO-2022-1059"},
		{"MAL-2025-12", "example.com/m", "https://osv.dev/vulnerability/MAL-2025-12"},
		{"GO-2022-1059", "corp.example/m", ""},
		{"ACME-2026-0001", "example.com/m", ""},
		{"GO-2026-0001-ACME", "example.com/m", ""},
	} {
		if got := AdvisoryURL(tc[0], tc[1], isCorporate); got != tc[2] {
			t.Errorf("%s for %s: got %q, want %q", tc[0], tc[1], got, tc[2])
		}
	}
}

func TestUntrustedTextStaysText(t *testing.T) {
	t.Parallel()
	const text = "<img src=x>\x1b\u202e"
	c := &fakeCatalog{
		findings: []*ringmodv1.VulnFinding{{
			Id: text, Module: "example.com/m", Summary: text, Aliases: []string{text}, Packages: []string{text}, Readers: []*ringmodv1.Reader{{Name: text}},
		}},
		decisions: []*ringmodv1.PolicyDecision{{Module: "example.com/m", Reason: text, Reader: text}, {Module: "example.com/m", Exception: text}},
	}
	_, body := get(t, c.handler(t), viewer.Unrestricted(), "", false)
	if strings.Contains(body, "<img src=x") || strings.ContainsAny(body, "\x1b\u202e") || strings.Count(body, "&lt;img src=x") != 8 {
		t.Errorf("want the text escaped 8 times:\n%s", body)
	}
}

func isCorporate(path string) bool { return strings.HasPrefix(path, "corp.example") }

func TestMalwareBeyondTheLimitOnFindingsIsCountedAndListedFirst(t *testing.T) {
	t.Parallel()
	c := &fakeCatalog{findings: manyFindings(3 * maxFindings)}
	last := c.findings[len(c.findings)-1]
	last.Malware = true
	if _, body := get(t, c.handler(t), viewer.Unrestricted(), "", false); !strings.Contains(body, last.GetModule()) || !strings.Contains(body, `class="alarm">1<`) {
		t.Errorf("the page does not report %s", last.GetModule())
	}
}
