package impact

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/catalog"
	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// uses reads all pages from alternating nodes.
func (c *cluster) uses(req *ringmodv1.UsesRequest) (all []string) {
	c.t.Helper()
	for i := 0; i == 0 || req.GetPageToken() != ""; i++ {
		resp, err := c.nodes[fmt.Sprint("n", 1+i%3)].Uses(c.t.Context(), req)
		if err != nil || resp.GetCoverage().GetPartial() {
			c.t.Fatalf("got %v, %v", resp, err)
		}
		for _, r := range resp.GetRequirements() {
			all = append(all, fromProto(r.GetBy()).String())
		}
		for _, r := range resp.GetReaders() {
			all = append(all, r.GetVersion()+" "+r.GetReader().GetName())
		}
		req.PageToken = resp.GetNextPageToken()
	}
	return all
}

func TestUsesCoversTheCluster(t *testing.T) {
	t.Parallel()
	const lib, v1, v2 = "example.com/lib", "require example.com/lib v1.0.0", "require example.com/lib v1.1.0"
	for _, limit := range []int{maxCacheBytes, 0} {
		c := newCluster(t)
		for _, n := range c.nodes {
			n.files.limit = limit
		}
		c.inUse, c.purged = []string{lib + "@v1.0.0"}, []string{"corp.example/app@v1.12.0", lib + "@v1.1.0"}
		c.mod("corp.example/app@v1.9.0", v1, "n1", "n2")
		c.mod("corp.example/app@v1.10.0", v2, "n2", "n3")
		c.mod("corp.example/app@v1.11.0-rc.1", v1, "n2")
		c.mod("corp.example/app@v1.12.0", v1, "n1")
		c.mod("corp.example/app-x@v1.0.0", v1, "n2")
		c.mod("corp.example/Old@v1.0.0", v1, "n1")
		c.mod("corp.example/Old@v1.1.0", "go 1.22", "n3")
		c.mod("corp.example/broken@v1.0.0", "require (", "n3")
		c.mod("example.com/public@v1.0.0", v1, "n1")
		c.mod("example.com/published@v1.0.0", v1, "n3")
		put(t, c.nodes["n3"].objects, "example.com/published@v1.0.0", target.Info, `{"Origin":{"VCS":"ringmod"}}`)
		for size := range uint32(9) {
			expect(t, c.uses(&ringmodv1.UsesRequest{Module: lib, PageSize: size}),
				"corp.example/app-x@v1.0.0", "corp.example/app@v1.10.0", "example.com/published@v1.0.0", "v1.0.0 ", "v1.0.0 ci")
			expect(t, c.uses(&ringmodv1.UsesRequest{Module: lib, PageSize: size, AllVersions: true, Viewer: restricted("corp.example," + lib)}),
				"corp.example/Old@v1.0.0", "corp.example/app-x@v1.0.0", "corp.example/app@v1.9.0", "corp.example/app@v1.10.0", "corp.example/app@v1.11.0-rc.1")
		}
		expect(t, c.uses(&ringmodv1.UsesRequest{Module: lib, Version: "v1.1.0"}), "corp.example/app@v1.10.0")
		if used := c.nodes["n1"].files.bytes; used > limit {
			t.Errorf("the cache has %d bytes, limit %d", used, limit)
		}
	}
}

// slowObjects takes some time to open each file.
type slowObjects struct {
	Objects

	delay time.Duration
}

func (s slowObjects) Open(ctx context.Context, name string) (*store.Object, error) {
	if err := work.Sleep(ctx, s.delay); err != nil {
		return nil, err
	}
	return s.Objects.Open(ctx, name)
}

func TestUsesWaitsForALongScanButNotForAStalledOne(t *testing.T) {
	t.Parallel()
	const modules = 20
	for _, id := range []string{"n1", "n2"} { // the called node, and another one
		for delay, want := range map[time.Duration]int{catalog.NodeTimeout / 2: modules, time.Hour: 0} {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t)
				for i := range modules {
					c.mod(fmt.Sprintf("corp.example/m%d@v1.0.0", i), fmt.Sprintf("require example.com/lib v1.%d.0", i), id)
				}
				c.nodes[id].files.objects = slowObjects{c.nodes[id].objects, delay}
				start := time.Now()
				resp, err := c.nodes["n1"].Uses(t.Context(), &ringmodv1.UsesRequest{Module: "example.com/lib"})
				if err != nil || len(resp.GetRequirements()) != want || resp.GetCoverage().GetPartial() != (want == 0) {
					t.Errorf("%s takes %v per file: got %v, %v, want %d dependents", id, delay, resp, err, want)
				}
				if took := time.Since(start); want == 0 && took != catalog.NodeTimeout {
					t.Errorf("waited %v for stalled %s", took, id)
				}
			})
		}
	}
}

func TestUnreadableModuleIsAGapWhetherOrNotItIsUsed(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.inUse = []string{"corp.example/secret@v1.0.0"}
	c.mod("corp.example/app@v1.0.0", "require corp.example/secret v1.0.0", "n1", "n2")
	v := restricted("corp.example/app,example.com")
	for _, v.Admin = range []bool{false, true} {
		hidden, err := c.nodes["n1"].Uses(t.Context(), &ringmodv1.UsesRequest{Viewer: v, Module: "corp.example/secret"})
		unused, _ := c.nodes["n1"].Uses(t.Context(), &ringmodv1.UsesRequest{Viewer: v, Module: "corp.example/unused"})
		if err != nil || !proto.Equal(hidden, unused) || !hidden.GetCoverage().GetPartial() || len(hidden.GetRequirements())+len(hidden.GetReaders()) > 0 {
			t.Errorf("got %v, %v, want %v", hidden, err, unused)
		}
	}
}

func TestUsesIsPartialOnANodeThatCannotFindItsCluster(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.view = ringtest.View(t, ringtest.Node("n1", "r"))
	cfg := c.nodes["n1"].cfg
	cfg.Presence = presence.Open(presence.Config{Peers: peersync.Cluster{Self: cfg.Self}, Membership: isolated{}, Tables: cfg.Tables})
	resp, err := New(cfg).Uses(t.Context(), &ringmodv1.UsesRequest{Viewer: restricted("example.com"), Module: "example.com/a"})
	if err != nil || !resp.GetCoverage().GetPartial() {
		t.Errorf("got %v, %v", resp, err)
	}
}

const replacing = `module corp.example/app
require example.com/a v1.0.0 // indirect
require (
	example.com/b v1.0.0 // indirect; needed by a
	example.com/c v1.0.0 // not indirect
)
replace example.com/a => corp.example/fork v1.0.1
replace (
	example.com/b v0.9.0 => example.com/unused v1.0.0
	"example.com/c" => ../c
	example.com/d => example.com/e v1.2.0
)
`

func TestBothSidesOfReplaceAreDependencies(t *testing.T) {
	t.Parallel()
	describe := func(v viewer.Viewer) (all []string) {
		for _, d := range parseDirectives([]byte(replacing)) {
			r := d.proto(d.requires, v)
			all = append(all, fmt.Sprintf("%s %v by:%s for:%s", d.requires, r.GetIndirect(), r.GetReplacedBy().GetPath(), r.GetReplaces().GetPath()))
		}
		return all
	}
	expect(t, describe(viewer.Unrestricted()),
		"example.com/a@v1.0.0 true by:corp.example/fork for:", "example.com/b@v1.0.0 true by: for:", "example.com/c@v1.0.0 false by:../c for:",
		"corp.example/fork@v1.0.1 true by: for:example.com/a", "example.com/e@v1.2.0 true by: for:example.com/d")
	expect(t, describe(viewer.FromProto(restricted("example.com")))[:1], "example.com/a@v1.0.0 true by: for:")
}

func FuzzDirectivesCanBeSent(f *testing.F) {
	f.Add([]byte(replacing))
	f.Add([]byte("require \"\\xff\" v1.0.0\nreplace =>\nreplace a => \"\\xff\" v1"))
	f.Fuzz(func(t *testing.T, data []byte) {
		for _, d := range parseDirectives(data) {
			if _, err := proto.Marshal(d.proto(d.requires, viewer.Unrestricted())); err != nil {
				t.Error(err)
			}
		}
	})
}

// isolated is the member table of a node that cannot reach its seeds.
type isolated struct{}

func (isolated) Changed() <-chan struct{} { return nil }

func (isolated) Members() []member.Status { return nil }

func (isolated) JoinError() error { return errors.New("no seed responds") }
