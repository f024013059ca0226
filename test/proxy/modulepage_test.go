package proxy

import (
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

func TestViewingAModulePageNeitherFetchesNorMarksTheModuleAsUsed(t *testing.T) {
	t.Parallel()
	const path, name = "example.com/lib", "example.com/lib@v1.0.0"
	m := upstreamtest.Module{Path: path, Version: "v1.0.0", Commit: strings.Repeat("a", 40), Pad: 1 << 20, Files: map[string]string{
		"go.mod":    "module " + path + "\nrequire example.com/dep v1.0.0\n",
		"README.md": "# marker-readme\n",
		"sub/a.go":  "package sub\n\n// Run has marker-doc.\nfunc Run() {} // marker-source\n",
		"a.svg":     "<svg onload='alert(1)'/>",
	}}
	fake := upstreamtest.New(t, m, upstreamtest.Module{Path: "example.com/dep", Version: "v1.0.0"})
	c := harness.NewCluster(t, "--upstream", fake.URL)
	nodes := []*harness.Process{c.StartNode(harness.Spec{Name: "n1"}), c.StartServe(harness.Spec{Name: "n2"})}
	gateways := []*harness.Process{c.StartGateway(harness.Spec{Name: "g1"}), nodes[1]}
	c.WaitConverged()
	// Cache the version list, so that the module pages also read the latest go.mod file to look for
	// a deprecation and retractions. That read must not count as a use of the module either.
	if status, _, err := systest.Get(gateways[0], path+"/@v/list"); status != 200 {
		t.Fatalf("list: %d, %v", status, err)
	}
	// Write the files directly to the data directories, because a download would count as a use. A
	// node indexes such a file when it first reads it.
	for _, file := range c.Place(fake, m) {
		for _, node := range nodes {
			obj, err := wire.Get(t.Context(), node.Conn(), cacheapi.Request{Target: target.MustParse(file), Mode: cacheapi.Peek}, wire.Options{})
			if err != nil {
				t.Fatal(err)
			}
			obj.Body.Close()
		}
	}

	// uses returns the time since each copy's last use in nanoseconds, or 0 if it was never used.
	uses := func() (ages []int64) {
		for _, node := range nodes {
			resp, err := ringmodv1.NewCacheServiceClient(node.Conn()).Stat(t.Context(), &ringmodv1.StatRequest{Targets: []string{path + "/@v/v1.0.0.zip", path + "/@v/v1.0.0.mod"}})
			if err != nil {
				t.Fatal(err)
			}
			for _, h := range resp.GetHoldings() {
				ages = append(ages, int64(h.GetCopy().GetUsedAge().AsDuration()))
			}
		}
		return ages
	}
	shows := func(p *harness.Process, address string, status int, text string) bool {
		got, body, err := systest.Get(p, "-/m/"+address)
		return err == nil && got == status && strings.Contains(body, text)
	}
	pages := map[string]string{
		name: "marker-readme", path + "/sub": "marker-doc", name + "/sub/a.go?tab=source": "marker-source", name + "/a.svg?tab=source": "&lt;svg",
		name + "?tab=versions": `id="versions"`, name + "?tab=requirements": "example.com/dep", name + "?tab=users": "Downloaded by",
		name + "?tab=vulnerabilities": "ringmod vuln",
	}
	fake.Reset()
	for _, gateway := range gateways {
		for address, text := range pages {
			systest.Eventually(t, address, func() bool { return shows(gateway, address, 200, text) })
		}
		if !shows(gateway, "example.com/dep@v1.0.0", 404, "") {
			t.Error("the page of an uncached module did not return 404")
		}
	}
	if requests := fake.Requests(); len(requests) > 0 {
		t.Errorf("upstream requests: %v", requests)
	}
	for i, age := range uses() {
		if age != 0 {
			t.Errorf("copy %d counts as used", i)
		}
	}
	list, err := ringmodv1.NewInventoryServiceClient(nodes[0].Conn()).ListVersions(t.Context(), &ringmodv1.ListVersionsRequest{})
	if v := list.GetVersions(); len(v) != 1 || v[0].GetInUse() || v[0].GetLastUsed() != nil {
		t.Errorf("got %v, %v, want one unused version", v, err)
	}
	if status, _, err := systest.Get(gateways[1], path+"/@v/v1.0.0.zip"); status != 200 {
		t.Fatalf("zip: %d, %v", status, err)
	}
	systest.Eventually(t, "a download to count as a use", func() bool { return uses()[2] > 0 })

	m.Commit = strings.Repeat("b", 40)
	fake.Add(m)
	if status, out, stderr := harness.Run(t, nil, "audit", "--now", "--addr", nodes[0].GRPC); status != 0 {
		t.Fatalf("audit: %s%s", out, stderr)
	}
	fresh := c.StartGateway(harness.Spec{Name: "g2"}) // the other gateways still have the old audit findings cached
	systest.Eventually(t, "the moved tag", func() bool { return shows(fresh, name, 200, "bbbbbbbbbbbb") })

	if status, out, stderr := harness.Run(t, nil, "purge", name, "--reason", "marker-purge", "--addr", nodes[0].GRPC); status != 0 {
		t.Fatalf("purge: %s%s", out, stderr)
	}
	for _, gateway := range gateways {
		for _, address := range []string{name, name + "/sub", name + "/sub/a.go?tab=source"} {
			systest.Eventually(t, address+" to be gone", func() bool { return shows(gateway, address, 410, "marker-purge") })
		}
	}
}
