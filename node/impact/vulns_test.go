package impact

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const toolchain = "golang.org/toolchain@v0.0.1-go1.22.1.linux-amd64"

func vulnCluster(t *testing.T) *cluster {
	t.Helper()
	c := newCluster(t,
		vulndbtest.Record{ID: "GO-1", Module: "example.com/a", Fixed: "1.11.0", Aliases: []string{"CVE-2026-1"}},
		vulndbtest.Record{ID: "GO-2", Module: "example.com/a", Fixed: "1.10.0"},
		vulndbtest.Record{ID: "GO-3", Module: "example.com/a", Withdrawn: true},
		vulndbtest.Record{ID: "GO-4", Module: "stdlib", Fixed: "1.22.2"},
		vulndbtest.Record{ID: "GO-5", Module: "corp.example/secret"})
	c.inUse = []string{"corp.example/secret@v1.0.0", "example.com/a@v1.9.0", "example.com/a@v1.10.0", "example.com/a@v1.11.0", toolchain}
	return c
}

// vulns reads all pages from alternating nodes, and checks their totals.
func (c *cluster) vulns(req *ringmodv1.VulnsRequest) (all []string) {
	c.t.Helper()
	for i := 0; ; i++ {
		resp, err := c.nodes[fmt.Sprint("n", 1+i%3)].Vulns(c.t.Context(), req)
		if err != nil {
			c.t.Fatal(err)
		}
		for _, f := range resp.GetFindings() {
			all = append(all, f.GetModule()+"@"+f.GetVersion()+" "+f.GetId())
		}
		if req.PageToken = resp.GetNextPageToken(); req.GetPageToken() == "" {
			if int(resp.GetTotal()) != len(all) {
				c.t.Errorf("total is %d for %q", resp.GetTotal(), all)
			}
			return all
		}
	}
}

func TestVulnsSelectsAndPagesFindings(t *testing.T) {
	t.Parallel()
	c := vulnCluster(t)
	all := []string{"corp.example/secret@v1.0.0 GO-5", "example.com/a@v1.9.0 GO-1", "example.com/a@v1.9.0 GO-2", "example.com/a@v1.10.0 GO-1", toolchain + " GO-4"}
	for size := range uint32(7) {
		expect(t, c.vulns(&ringmodv1.VulnsRequest{PageSize: size}), all...)
	}
	expect(t, c.vulns(&ringmodv1.VulnsRequest{Pattern: "example.com"}), all[1:4]...)
	expect(t, c.vulns(&ringmodv1.VulnsRequest{Pattern: "other.example"}))
	expect(t, c.vulns(&ringmodv1.VulnsRequest{Id: "cve-2026-1"}), all[1], all[3])
	expect(t, c.vulns(&ringmodv1.VulnsRequest{Id: "GO-4"}), all[4])
	expect(t, c.vulns(&ringmodv1.VulnsRequest{Viewer: restricted("example.com"), PageSize: 1}), all[1:4]...)
	expect(t, c.vulns(&ringmodv1.VulnsRequest{Viewer: &ringmodv1.Viewer{}}))
	unused := &ringmodv1.ModuleVersion{Path: "example.com/a", Version: "v1.10.5"}
	expect(t, c.vulns(&ringmodv1.VulnsRequest{Versions: []*ringmodv1.ModuleVersion{unused, unused}}), "example.com/a@v1.10.5 GO-1")
}

func TestEveryPageOfVulnsNamesTheReaders(t *testing.T) {
	t.Parallel()
	c := vulnCluster(t)
	for size := range uint32(4) {
		req := &ringmodv1.VulnsRequest{PageSize: size}
		for more := true; more; more = req.GetPageToken() != "" {
			resp, err := c.nodes["n1"].Vulns(t.Context(), req)
			if err != nil {
				t.Fatal(err)
			}
			for _, f := range resp.GetFindings() {
				if len(f.GetReaders()) == 0 {
					t.Errorf("page size %d: no readers in %v", size, f)
				}
			}
			req.PageToken = resp.GetNextPageToken()
		}
	}
}

func TestLaterPagesOfVulnsDoNotListAllVersionsAgain(t *testing.T) {
	t.Parallel()
	const modules = 60
	var records []vulndbtest.Record
	var inUse []string
	for i := range modules {
		path := fmt.Sprint("example.com/m", i)
		records, inUse = append(records, vulndbtest.Record{ID: fmt.Sprint("GO-", i), Module: path}), append(inUse, path+"@v1.0.0")
	}
	c := newCluster(t, records...)
	c.inUse = inUse
	if found := c.vulns(&ringmodv1.VulnsRequest{PageSize: 5}); len(found) != modules || c.listed.Load() > 4*modules {
		t.Errorf("%d findings took %d pages of one version", len(found), c.listed.Load())
	}
}

func TestVulnsIgnoresAPageTokenForAnUnreadableModule(t *testing.T) {
	t.Parallel()
	token := position{Path: "corp.example/secret", Version: "v1.0.0", Name: " 3"}.token("vulns")
	expect(t, vulnCluster(t).vulns(&ringmodv1.VulnsRequest{Viewer: restricted("example.com"), PageToken: token}),
		"example.com/a@v1.9.0 GO-1", "example.com/a@v1.9.0 GO-2", "example.com/a@v1.10.0 GO-1")
}

func TestVulnsNeverLooksUnaffectedByMistake(t *testing.T) {
	t.Parallel()
	c := vulnCluster(t)
	n := c.nodes["n1"]
	secret := []*ringmodv1.ModuleVersion{{Path: "corp.example/secret", Version: "v1.0.0"}}
	for name, tt := range map[string]struct {
		req   *ringmodv1.VulnsRequest
		dbErr error
		want  codes.Code
	}{
		"typo":           {req: &ringmodv1.VulnsRequest{Id: "CVE-2026-11"}, want: codes.NotFound},
		"private record": {req: &ringmodv1.VulnsRequest{Id: "GO-5", Viewer: restricted("example.com")}, want: codes.NotFound},
		"no database":    {dbErr: vulndb.ErrUnavailable, want: codes.Unavailable},
		"off":            {dbErr: vulndb.ErrDisabled, want: codes.FailedPrecondition},
		"token":          {req: &ringmodv1.VulnsRequest{PageToken: position{}.token("uses")}, want: codes.InvalidArgument},
		"version":        {req: &ringmodv1.VulnsRequest{Versions: []*ringmodv1.ModuleVersion{{Path: "example.com/a", Version: "1.9.0"}}}, want: codes.InvalidArgument},
		"too many":       {req: &ringmodv1.VulnsRequest{Versions: slices.Repeat(secret, maxVersions+1)}, want: codes.InvalidArgument},
	} {
		c.dbErr = tt.dbErr
		if _, err := n.Vulns(t.Context(), tt.req); status.Code(err) != tt.want {
			t.Errorf("%s: got %v, want %v", name, err, tt.want)
		}
	}
	c.dbErr = nil
	for id, want := range map[string]bool{"GO-3": true, "GO-1": false} {
		if resp, err := n.Vulns(t.Context(), &ringmodv1.VulnsRequest{Id: id}); err != nil || resp.GetWithdrawn() != want {
			t.Errorf("%s: got %v, %v, want withdrawn = %v", id, resp, err, want)
		}
	}
	resp, err := n.Vulns(t.Context(), &ringmodv1.VulnsRequest{Viewer: restricted("example.com"), Versions: secret})
	if err != nil || resp.GetUnchecked() != 1 || resp.GetTotal() != 0 || !resp.GetCoverage().GetPartial() {
		t.Errorf("got %v, %v, want a partial result with one unchecked version", resp, err)
	}
}

func TestFindingsNameOnlyVisibleUsersAndAllGaps(t *testing.T) {
	t.Parallel()
	c := vulnCluster(t)
	c.mod("corp.example/app@v1.0.0", "require example.com/a v1.9.0", "n1")
	c.mod("corp.example/secret@v1.0.0", "require example.com/a v1.9.0", "n1")
	c.gaps = []*ringmodv1.Gap{{Reason: ringmodv1.GapReason_GAP_REASON_ARCHIVE}}
	c.nodes["n2"].down = true
	c.start("n3", false)
	for v, want := range map[*ringmodv1.Viewer][]string{
		nil: {"corp.example/app", "corp.example/secret", "ci", "", "UNREACHABLE n2", "OLD_RELEASE n3", "ARCHIVE "},
		restricted("example.com,corp.example/app"): {"corp.example/app", "UNREACHABLE ", "OLD_RELEASE ", "ARCHIVE "},
	} {
		resp, err := c.nodes["n1"].Vulns(t.Context(), &ringmodv1.VulnsRequest{Viewer: v, Id: "GO-2"})
		if err != nil || len(resp.GetFindings()) != 1 || !resp.GetCoverage().GetPartial() {
			t.Fatalf("got %v, %v", resp, err)
		}
		var got []string
		for _, m := range resp.GetFindings()[0].GetRequiredBy() {
			got = append(got, m.GetPath())
		}
		for _, r := range resp.GetFindings()[0].GetReaders() {
			got = append(got, r.GetName())
		}
		for _, g := range resp.GetCoverage().GetGaps() {
			got = append(got, g.GetReason().String()[len("GAP_REASON_"):]+" "+g.GetMember())
		}
		expect(t, got, want...)
	}
}

func TestVersionsInUseMatchAsGivenVersionsDo(t *testing.T) {
	t.Parallel()
	c := newCluster(t,
		vulndbtest.Record{ID: "MAL-1", Module: "example.com/evil"},
		vulndbtest.Record{ID: "GHSA-1", Module: "example.com/a/cmd/tool", GitHub: true},
		vulndbtest.Record{ID: "GHSA-2", Module: "example.com/b", GitHub: true},
		vulndbtest.Record{ID: "GO-2", Module: "example.com/b", Aliases: []string{"GHSA-2"}},
		vulndbtest.Record{ID: "INT-1", Module: "corp.example/secret", Aliases: []string{"GO-2"}})
	c.inUse = []string{"example.com/Evil@v1.0.0", "example.com/a@v1.0.0", "example.com/b@v1.0.0"}
	all := []string{c.inUse[0] + " MAL-1", c.inUse[1] + " GHSA-1", c.inUse[2] + " GO-2"}
	expect(t, c.vulns(&ringmodv1.VulnsRequest{}), all...)
	expect(t, c.vulns(&ringmodv1.VulnsRequest{Pattern: "example.com/Evil"}), all[0])
	for i, id := range []string{"MAL-1", "GHSA-1", "GHSA-2"} {
		expect(t, c.vulns(&ringmodv1.VulnsRequest{Id: id}), all[i])
	}
	_, err := c.nodes["n1"].Vulns(t.Context(), &ringmodv1.VulnsRequest{Id: "INT-1", Viewer: restricted("example.com")})
	if status.Code(err) != codes.NotFound {
		t.Errorf("private alias: got %v", err)
	}
}

func TestUnreadableBoundIsAGapOnlyForItsModule(t *testing.T) {
	t.Parallel()
	c := newCluster(t,
		vulndbtest.Record{ID: "GHSA-1", Module: "example.com/a", Fixed: "1.1.0"},
		vulndbtest.Record{ID: "GHSA-2", Module: "example.com/b", Fixed: "RELEASE.2024-06-06"})
	for path, want := range map[string]bool{"example.com/a": false, "example.com/b": true} {
		resp, err := c.nodes["n1"].Vulns(t.Context(), &ringmodv1.VulnsRequest{Versions: []*ringmodv1.ModuleVersion{{Path: path, Version: "v1.0.0"}}})
		if err != nil || resp.GetTotal() != 1 || resp.GetFindings()[0].GetUncertain() != want || resp.GetCoverage().GetPartial() != want {
			t.Errorf("%s: got %v, %v", path, resp, err)
		}
	}
}
