package admin_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/store/inventory"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// fakeInventory lists a node's cached versions as MODULE@VERSION.
type fakeInventory []string

func (s fakeInventory) Versions(_ context.Context, n modname.Name) (versions []string, more bool, err error) {
	for _, text := range s {
		path, version, _ := strings.Cut(text, "@")
		if path == n.Path && (n.Version == "" || n.Version == version) || n.Below && strings.HasPrefix(path, n.Path+"/") {
			versions = append(versions, text)
		}
	}
	return versions, false, nil
}

func (s fakeInventory) Describe(_ context.Context, path string) (map[string]inventory.Version, error) {
	versions := map[string]inventory.Version{}
	for _, text := range s {
		if p, version, _ := strings.Cut(text, "@"); p == path {
			versions[version] = inventory.Version{Size: int64(len(s)), Zip: len(s) > 2, Used: time.Now().Add(-time.Duration(len(s)) * time.Minute)}
		}
	}
	return versions, nil
}

func (s fakeInventory) Near(_ context.Context, n modname.Name) ([]modname.Name, error) {
	return modname.Nearest(n, func(yield func(modname.Name) bool) {
		for _, text := range s {
			path, _, _ := strings.Cut(text, "@")
			if !yield(modname.Name{Path: path}) {
				return
			}
		}
	}, 5), nil
}

// newInventoryCluster returns a cluster of two nodes with inventories. It calls each edit function
// on the cluster before starting the nodes.
func newInventoryCluster(t *testing.T, edits ...func(*cluster)) *cluster {
	t.Helper()
	c := newCluster(t, entry("n1", "eu", ""), entry("n2", "eu", ""))
	c.inventories = map[string]fakeInventory{
		"n1": {"example.com/M@v1.0.0", "example.com/other@v1.0.0"},
		"n2": {"example.com/M@v1.0.0", "example.com/M@v1.10.0", "example.com/M@v1.2.0"},
	}
	for _, edit := range edits {
		edit(c)
	}
	for _, e := range c.entries {
		c.serve(e)
	}
	return c
}

func callHeld(t *testing.T, c *cluster, req *ringmodv1.HeldRequest) (versions, near, unknown string) {
	t.Helper()
	h, err := c.operator("n1").Held(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}
	return strings.Join(h.GetVersions(), " "), strings.Join(h.GetNear(), " "), strings.Join(h.GetUnknown(), " ")
}

func TestExplainingAModuleListsItsCachedVersions(t *testing.T) {
	t.Parallel()
	lines := func(h *ringmodv1.HeldModule) string {
		var b strings.Builder
		for _, v := range h.GetVersions() {
			fmt.Fprintf(&b, "%s %s %d %v %.0f\n", v.GetVersion(), strings.Join(v.GetNodeIds(), "+"), v.GetSize(), v.GetZip(), v.GetUsedAge().AsDuration().Minutes())
		}
		return b.String() + strings.Join(h.GetUnknown(), " ")
	}
	c := newInventoryCluster(t)
	resp, err := c.operator("n1").Explain(t.Context(), explainModuleRequest("example.com/M", ""))
	if want := "v1.10.0 n2 3 true 3\nv1.2.0 n2 3 true 3\nv1.0.0 n1+n2 3 true 2\n"; err != nil || lines(resp.GetHeld()) != want || len(resp.GetNear()) > 0 {
		t.Errorf("got %v, near %v, %v\n%s\nwant\n%s", err, resp.GetNear(), err, lines(resp.GetHeld()), want)
	}
	resp, err = c.operator("n1").Explain(t.Context(), explainModuleRequest("example.com/M", "v1.0.0"))
	if err != nil || resp.GetHeld() != nil {
		t.Errorf("with a version: got %v, %v, want no version list", resp.GetHeld(), err)
	}
	withoutN2 := newInventoryCluster(t, func(c *cluster) { c.behaviors["n2"] = dead })
	resp, err = withoutN2.operator("n1").Explain(t.Context(), explainModuleRequest("example.com/M", ""))
	if want := "v1.0.0 n1 2 false 2\nn2"; err != nil || lines(resp.GetHeld()) != want {
		t.Errorf("without n2: got %v\n%s\nwant\n%s", err, lines(resp.GetHeld()), want)
	}
}

func TestHeldRPCMergesTheCachedVersionsOfAllNodes(t *testing.T) {
	t.Parallel()
	c := newInventoryCluster(t)
	for _, row := range []struct {
		req            *ringmodv1.HeldRequest
		versions, near string
	}{
		{&ringmodv1.HeldRequest{Name: "example.com/M"}, "example.com/M@v1.0.0 example.com/M@v1.2.0 example.com/M@v1.10.0", ""},
		{&ringmodv1.HeldRequest{Name: "example.com/M", Local: true}, "example.com/M@v1.0.0", ""},
		{&ringmodv1.HeldRequest{Name: "example.com/M@v1.2.0", Near: true}, "example.com/M@v1.2.0", ""},
		{&ringmodv1.HeldRequest{Name: "example.com/..."}, "example.com/M@v1.0.0 example.com/M@v1.2.0 example.com/M@v1.10.0 example.com/other@v1.0.0", ""},
		{&ringmodv1.HeldRequest{Name: "example.com/m", Near: true}, "", "example.com/M"},
		{&ringmodv1.HeldRequest{Name: "example.com/m"}, "", ""},
	} {
		if versions, near, unknown := callHeld(t, c, row.req); versions != row.versions || near != row.near || unknown != "" {
			t.Errorf("%v: got %q, near %q, unknown %q, want %q and %q", row.req, versions, near, unknown, row.versions, row.near)
		}
	}
	for _, name := range []string{"", "m", "example.com/m@main", "example.com/m/@v/list", "sumdb/sum.test/latest"} {
		if _, err := c.operator("n1").Held(t.Context(), &ringmodv1.HeldRequest{Name: name}); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%q: got %v, want InvalidArgument", name, err)
		}
	}
}

// A node that is unreachable or does not support the request must not be treated as having no
// cached versions.
func TestHeldRPCReportsFailingNodesAsUnknown(t *testing.T) {
	t.Parallel()
	for name, m := range map[string]behavior{"hangs": hanging, "is dead": dead, "cannot be reached": noConn} {
		synctest.Test(t, func(t *testing.T) {
			c := newInventoryCluster(t, func(c *cluster) {
				c.behaviors["n2"] = m
			})
			began := time.Now()
			versions, near, unknown := callHeld(t, c, &ringmodv1.HeldRequest{Name: "example.com/m", Near: true})
			if versions != "" || near != "example.com/M" || unknown != "n2" || time.Since(began) > 3*time.Second {
				t.Errorf("n2 %s: got %q, near %q, unknown %q after %v", name, versions, near, unknown, time.Since(began))
			}
		})
	}
}

// noMatchPurger is a Purger whose purges match nothing.
type noMatchPurger struct{ fakePurger }

func (e *noMatchPurger) Purge(context.Context, []purge.Name, bool, string, bool) (*ringmodv1.PurgeResponse, error) {
	return &ringmodv1.PurgeResponse{Held: &ringmodv1.HeldResponse{}}, nil
}

func TestPurgeWithoutMatchesSuggestsSimilarNames(t *testing.T) {
	t.Parallel()
	c := newInventoryCluster(t, func(c *cluster) { c.purger = &noMatchPurger{} })
	for want, req := range map[string]*ringmodv1.PurgeRequest{
		"example.com/M":     moduleRequest("example.com/m", "v1.0.0"),
		"example.com/M ":    {Subject: &ringmodv1.PurgeRequest_Target{Target: "example.com/m/@v/v1.0.0.zip"}},
		"example.com/other": {Subject: &ringmodv1.PurgeRequest_Prefix{Prefix: "example.com/other/pkg/"}},
		"":                  {Subject: &ringmodv1.PurgeRequest_Prefix{Prefix: "example.com/m/@v/v1."}},
	} {
		resp, err := c.operator("n1").Purge(t.Context(), req)
		if got := strings.Join(resp.GetHeld().GetNear(), " "); err != nil || got != strings.TrimSpace(want) {
			t.Errorf("%v: got %q, %v, want %q", req, got, err, want)
		}
	}
}

func TestExplainSuggestsSimilarNamesIfNothingIsCached(t *testing.T) {
	t.Parallel()
	c := newInventoryCluster(t)
	c.setHolding("n1", &ringmodv1.Holding{Target: zip, Copy: &ringmodv1.Copy{Target: zip}})
	for _, row := range []struct {
		req  *ringmodv1.ExplainRequest
		want string
	}{
		{explainModuleRequest("example.com/m", ""), "example.com/M"},
		{explainModuleRequest("example.com/m", "v1.0.0"), "example.com/M"},
		{explainModuleRequest("example.com/m", "main"), "example.com/M"},
		{explainTargetRequest("example.com/m/@v/v1.0.0.zip"), "example.com/M"},
		{explainTargetRequest("sumdb/sum.test/latest"), ""},
		{explainModuleRequest("example.com/m", "v1.2.3"), ""}, // the version's zip is cached
		{explainModuleRequest("example.com/M", ""), ""},       // versions are cached, although the list is not
	} {
		resp, err := c.operator("n2").Explain(t.Context(), row.req)
		if got := strings.Join(resp.GetNear(), " "); err != nil || got != row.want {
			t.Errorf("%v: got %q, %v, want %q", row.req, got, err, row.want)
		}
	}
}

func TestExplainAndHeldReportANodeThatDoesNotRespond(t *testing.T) {
	t.Parallel()
	c := newInventoryCluster(t, func(c *cluster) {
		c.behaviors = map[string]behavior{"n2": noConn}
	})
	held, err := c.operator("n1").Held(t.Context(), &ringmodv1.HeldRequest{Name: "example.com/absent"})
	if gaps := held.GetCoverage().GetGaps(); err != nil || len(gaps) != 1 || gaps[0].GetMember() != "n2" {
		t.Errorf("Held: got %v and %v", gaps, err)
	}
	explained, err := c.operator("n1").Explain(t.Context(), &ringmodv1.ExplainRequest{Subject: &ringmodv1.ExplainRequest_Target{Target: "example.com/absent/@v/v1.0.0.zip"}})
	if gaps := explained.GetCoverage().GetGaps(); err != nil || len(gaps) != 1 || gaps[0].GetMember() != "n2" {
		t.Errorf("Explain: got %v and %v", gaps, err)
	}
}
