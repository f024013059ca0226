package store_test

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/catalog"
	"github.com/ringmod/ringmod/internal/catalog/usage"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/node/listing"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// inventoryNode serves ScanInventory without a network. Responses are still encoded and decoded.
type inventoryNode struct {
	grpc.ClientConnInterface
	*listing.Service
}

func (inventoryNode) Names(string) []string                      { return nil }
func (inventoryNode) Pending(string) ([]byte, store.Proof, bool) { return nil, store.Proof{}, false }

func (n inventoryNode) Invoke(ctx context.Context, _ string, req, reply any, _ ...grpc.CallOption) error {
	resp, err := n.ScanInventory(ctx, req.(*ringmodv1.ScanInventoryRequest))
	if err != nil {
		return err
	}
	data, err := proto.Marshal(resp)
	if err != nil {
		return err
	}
	return proto.Unmarshal(data, reply.(proto.Message))
}

type inventoryNodes map[string]inventoryNode

func (c inventoryNodes) Conn(id string) (grpc.ClientConnInterface, error) { return c[id], nil }

func benchModule(i int) string { return fmt.Sprintf("code.example/owner%05d/repository", i) }

// newInventory returns three nodes that together store two replicas of each version. Each module
// has ten versions, of which three were downloaded today.
func newInventory(b *testing.B, versions int) inventoryNodes {
	b.Helper()
	ids, nodes := []string{"a", "b", "c"}, inventoryNodes{}
	view := ringtest.View(b, ringtest.Node("a", "r"), ringtest.Node("b", "r"), ringtest.Node("c", "r"))
	for n, id := range ids {
		disk, err := store.OpenDisk(store.DiskConfig{Dir: b.TempDir()})
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { _ = disk.Close() })
		nodes[id] = inventoryNode{Service: listing.New(listing.Config{
			Cluster: &catalog.Cluster{Self: id, View: func() *ring.View { return view }, Conns: nodes}, Disk: disk, Pending: inventoryNode{}, Purges: purge.NewSet(),
		})}
		var names []string
		var downloads []*ringmodv1.Download
		for i := range versions {
			if i%3 == n {
				continue
			}
			path, version := benchModule(i/10), fmt.Sprintf("v1.%d.0", i%10)
			names = append(names, path+"/@v/"+version+".info", path+"/@v/"+version+".mod", path+"/@v/"+version+".zip")
			if i%10 < 3 {
				downloads = append(downloads, &ringmodv1.Download{Module: path, Version: version, Reader: &ringmodv1.Reader{Name: "ci", LastDay: time.Now().UTC().Format(time.DateOnly)}})
			}
		}
		if err := disk.AddEntries(names); err != nil {
			b.Fatal(err)
		}
		records := usage.NewReplicator(usage.ReplicatorConfig{Store: usage.NewStore(disk.Tables())})
		for batch := range slices.Chunk(downloads, 500) {
			if _, err := records.RecordUsage(b.Context(), &ringmodv1.RecordUsageRequest{Downloads: batch}); err != nil {
				b.Fatal(err)
			}
		}
	}
	return nodes
}

func liveHeap() float64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return float64(stats.HeapAlloc) / 1e6
}

// BenchmarkInventory measures ListVersions queries across three in-process nodes.
func BenchmarkInventory(b *testing.B) {
	for _, versions := range []int{10_000, 100_000} {
		b.Run(fmt.Sprint(versions), func(b *testing.B) {
			nodes := newInventory(b, versions)
			var advised []string // 1,500 modules with vulnerability advisories, of which a fifth are cached
			for i := range 300 {
				path := benchModule(i * versions / 3000)
				advised = append(advised, path, path+"/a", path+"/b", path+"/c", path+"/d")
			}
			last := benchModule(versions/10 - 1)
			for _, query := range []struct {
				name string
				req  *ringmodv1.ListVersionsRequest
				want int
			}{
				{"page", &ringmodv1.ListVersionsRequest{PageSize: 1000}, 1000},
				{"search", &ringmodv1.ListVersionsRequest{Search: "99/repo", PageSize: 100}, 100},
				{"no-match", &ringmodv1.ListVersionsRequest{Search: "absent"}, 0},
				{"restricted", &ringmodv1.ListVersionsRequest{Search: "repo", Viewer: &ringmodv1.Viewer{Read: []*ringmodv1.PatternSet{{Include: last}}}}, 10},
				{"vuln", &ringmodv1.ListVersionsRequest{Modules: advised, InUse: true, Readers: true, PageSize: 1000}, 900},
			} {
				b.Run(query.name, func(b *testing.B) {
					b.ReportAllocs()
					before := liveHeap()
					for b.Loop() {
						resp, err := nodes["a"].ListVersions(b.Context(), query.req)
						if err != nil || len(resp.GetVersions()) != query.want || resp.GetCoverage().GetPartial() {
							b.Fatalf("%d versions, coverage %v, error %v", len(resp.GetVersions()), resp.GetCoverage(), err)
						}
					}
					b.ReportMetric(liveHeap()-before, "retained-MB")
				})
			}
		})
	}
}
