package impact

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// fixture is an in-memory store and inventory, so the benchmark excludes the cost of reading the index.
type fixture struct {
	entries []store.Entry
	inUse   []*ringmodv1.InventoryVersion
}

func (f *fixture) Walk(_ context.Context, prefix string, visit func(store.Entry) bool) error {
	for _, e := range f.entries {
		if strings.HasPrefix(e.Name, prefix) && !visit(e) {
			break
		}
	}
	return nil
}

func (f *fixture) Open(_ context.Context, name string) (*store.Object, error) {
	var b strings.Builder
	first := int(sha256.Sum256([]byte(name))[0])
	for i := range 30 {
		fmt.Fprintf(&b, "require example.com/m%05d v1.0.0\n", first+i)
	}
	file := struct {
		*strings.Reader
		io.Closer
	}{strings.NewReader(b.String()), io.NopCloser(nil)}
	return &store.Object{Entry: store.Entry{Size: int64(b.Len())}, File: file}, nil
}

func (f *fixture) ListVersions(_ context.Context, req *ringmodv1.ListVersionsRequest) (*ringmodv1.ListVersionsResponse, error) {
	modules := make(map[string]bool)
	for _, path := range req.GetModules() {
		modules[path] = true
	}
	resp := &ringmodv1.ListVersionsResponse{}
	for i, _ := strconv.Atoi(req.GetPageToken()); i < len(f.inUse) && resp.GetNextPageToken() == ""; i++ {
		if len(resp.GetVersions()) == int(req.GetPageSize()) {
			resp.NextPageToken = strconv.Itoa(i)
		} else if modules[f.inUse[i].GetModule()] {
			resp.Versions = append(resp.Versions, f.inUse[i])
		}
	}
	return resp, nil
}

// BenchmarkQueries has three nodes that each store all versions, 10 per module. 30% of the modules
// are private, with 30 requirements per version, and 15% have three records each.
func BenchmarkQueries(b *testing.B) {
	for _, versions := range []int{10_000, 100_000} {
		var (
			f       fixture
			records []vulndbtest.Record
		)
		modules := versions / 10
		for i := range modules {
			path, public := fmt.Sprintf("corp.example/m%05d", i), i-modules*3/10
			if public >= 0 {
				path = fmt.Sprintf("example.com/m%05d", public)
			}
			for r := 0; r < 3 && public >= 0 && public < modules*15/100; r++ {
				records = append(records, vulndbtest.Record{ID: fmt.Sprintf("GO-%d-%d", i, r), Module: path, Fixed: "1.5.0"})
			}
			for minor := range 10 {
				version := fmt.Sprintf("v1.%d.0", minor)
				f.inUse = append(f.inUse, &ringmodv1.InventoryVersion{Module: path, Version: version})
				for _, kind := range []string{".info", ".mod", ".zip"} {
					name := path + "/@v/" + version + kind
					f.entries = append(f.entries, store.Entry{Name: name, SHA256: sha256.Sum256([]byte(name)), Proof: store.Proof{Verified: public >= 0}})
				}
			}
		}
		c := newCluster(b)
		c.db.Store(vulndbtest.Snapshot(b, time.Now(), records...))
		for _, n := range c.nodes {
			n.cfg.Inventory, n.cfg.Objects, n.files.objects = &f, &f, &f
		}
		first := c.nodes["n1"]
		if _, err := first.scan(b.Context(), &ringmodv1.ScanRequirementsRequest{AllVersions: true}, func() {}); err != nil { // fills the cache
			b.Fatal(err)
		}
		for _, n := range c.nodes {
			n.files.mods = first.files.mods // only read from now on
		}
		b.Run(fmt.Sprint("vulns/", versions), func(b *testing.B) {
			for b.Loop() {
				if resp, err := c.nodes["n1"].Vulns(b.Context(), &ringmodv1.VulnsRequest{}); err != nil || resp.GetCoverage().GetPartial() {
					b.Fatal(err, resp.GetCoverage())
				}
			}
		})
		b.Run(fmt.Sprint("uses-all-versions/", versions), func(b *testing.B) {
			for b.Loop() {
				req := &ringmodv1.UsesRequest{Module: "example.com/unused", AllVersions: true}
				if resp, err := c.nodes["n1"].Uses(b.Context(), req); err != nil || resp.GetCoverage().GetPartial() {
					b.Fatal(err, resp.GetCoverage())
				}
			}
			b.ReportMetric(float64(c.nodes["n1"].files.bytes), "cache-bytes")
		})
	}
}
