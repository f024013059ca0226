package listing

import (
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/store"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestRangesAndTheTableOfPathsSelectTheSameModulesAsTheFilter(t *testing.T) {
	t.Parallel()
	n := newCluster(t, "a")["a"]
	random := rand.New(rand.NewPCG(1, 1))
	pick := func(all ...string) string { return all[random.IntN(len(all))] }
	randomPath := func() string {
		return pick("corp.example", "m.example", "m.example.org") + pick("/a", "/A", "/a-b", "/a.git", "/b") + pick("", "", "/0", "/B", "/c")
	}
	randomPattern := func() string {
		return pick("*", "*", "m.example", "m.ex*", "*/a", "m.example/[Ab]", "*.example/*/B", randomPath(), randomPath()+","+randomPath())
	}
	known, found := map[string]bool{}, 0
	for round := range 6 { // the table is first absent, and then current and behind in turns
		for range 8 {
			p, _ := positionOf(randomPath(), "")
			switch known[p.path] = true; random.IntN(3) {
			case 0:
				n.put(t, p.dir+"v1.0.0.zip")
			case 1:
				n.pending[p.dir+"v1.0.0.mod"] = nil
			default:
				n.download(t, p.path, "v1.0.0", "ci")
			}
		}
		if round%2 == 1 {
			if err := n.updatePaths(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		for range 300 {
			req := &ringmodv1.ScanInventoryRequest{Private: random.IntN(4) == 0, Query: &ringmodv1.ListVersionsRequest{
				Pattern: randomPattern(), Search: pick("", "", "/a", "B"), PageSize: 1 + random.Uint32N(9),
				Viewer: &ringmodv1.Viewer{Read: []*ringmodv1.PatternSet{{Include: randomPattern(), Exclude: pick("", "", randomPath())}}},
			}}
			if random.IntN(3) == 0 {
				req.Query.Modules, req.Query.AnySpelling = []string{randomPath(), randomPath()}, true
			}
			f, err := newFilter(req, n.cfg.Private)
			if err != nil {
				t.Fatal(err)
			}
			want := slices.DeleteFunc(slices.Sorted(maps.Keys(known)), func(path string) bool { return !f.matchModule(path) || !f.private.Match(path) })
			var got []string
			gaps, err := n.walk(t.Context(), req, position{}, func(v *ringmodv1.InventoryVersion) bool { got = append(got, v.GetModule()); return true })
			if slices.Sort(got); err != nil || len(gaps) > 0 || !slices.Equal(got, want) {
				t.Fatalf("round %d, %v: got %q, %v, %v, want %q", round, req, got, gaps, err, want)
			}
			found += len(got)
		}
	}
	if found < 1000 {
		t.Errorf("the queries found only %d modules", found)
	}
}

func TestListIsPartialUntilALostIndexIsRebuilt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir, inspected := t.TempDir(), make(chan struct{})
		if err := os.CopyFS(dir, fstest.MapFS{"objects/m.example/a/@v/v1.0.0.mod": {}}); err != nil {
			t.Fatal(err)
		}
		disk, err := store.OpenDisk(store.DiskConfig{Dir: dir, Inspect: func(string, *os.File) (store.Proof, error) { <-inspected; return store.Proof{}, nil }})
		if err != nil {
			t.Fatal(err)
		}
		defer disk.Close()
		c := newCluster(t, "a", "b")
		c["b"].cfg.Disk = disk
		resp, _ := c["a"].list(t, &ringmodv1.ListVersionsRequest{})
		if gaps := resp.GetCoverage().GetGaps(); len(gaps) != 1 || gaps[0].GetReason() != ringmodv1.GapReason_GAP_REASON_INDEX || gaps[0].GetMember() != "b" {
			t.Errorf("during the rebuild: %v", resp)
		}
		close(inspected)
		time.Sleep(time.Second)
		if resp, names := c["a"].list(t, &ringmodv1.ListVersionsRequest{}); resp.GetCoverage().GetPartial() || len(names) != 1 {
			t.Errorf("after the rebuild: %v", resp)
		}
	})
}
