package treelink

import (
	"context"
	"io/fs"
	"slices"
	"testing"
	"time"

	"golang.org/x/mod/sumdb/tlog"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table/tabletest"
	"github.com/ringmod/ringmod/internal/testing/sumdbtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const database = "sum.test"

func grow(t *testing.T, log *sumdbtest.Log, n int64) *ringmodv1.ExportedTrees {
	t.Helper()
	log.Grow(n)
	head, err := log.Signed(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return &ringmodv1.ExportedTrees{Database: database, Head: head}
}

type noHeads struct{ sumdb.Heads }

func (noHeads) Head(string) ([]byte, error) { return nil, fs.ErrNotExist }

func TestExportedTreeSizesComeFromStoredTilesUntilAnExportIsRecorded(t *testing.T) {
	t.Parallel()
	log := sumdbtest.New(database, nil)
	s := &Service{Databases: []sumdb.Spec{{Name: database, Key: log.Key}}, Heads: noHeads{}, Tables: &tabletest.DB{}}
	s.Walk = func(_ context.Context, prefix string, visit func(store.Entry) bool) error {
		for _, name := range []string{"8/0/000", "8/0/001.p/3", "8/0/001.p/9", "8/1/000.p/4", "8/data/002.p/1"} {
			visit(store.Entry{Name: prefix + name})
		}
		return nil
	}
	for i, step := range []struct {
		trees *ringmodv1.ExportedTrees
		code  codes.Code
		want  []int64
	}{
		{Merge("other.test"), codes.NotFound, nil},
		{grow(t, sumdbtest.New("other.test", nil), 9000), codes.InvalidArgument, nil},
		{Merge(database), codes.OK, []int64{1024, 265}},
		{grow(t, log, 2000), codes.OK, []int64{2000}},
		{&ringmodv1.ExportedTrees{Database: database, Sizes: []int64{-1, 0, 7, 1999, 9000}}, codes.OK, []int64{2000, 7}},
	} {
		resp, err := s.SyncTrees(t.Context(), &ringmodv1.SyncTreesRequest{Trees: step.trees, Estimate: true})
		if got := resp.GetTrees().GetSizes(); status.Code(err) != step.code || !slices.Equal(got, step.want) {
			t.Errorf("step %d: got %v, %v, want %v, %v", i, got, err, step.want, step.code)
		}
	}
}

func TestCostOfLinksFollowsTheNumberOfExportsUpToALimit(t *testing.T) {
	t.Parallel()
	for _, exports := range []int{12, 120, 1200} {
		log := sumdbtest.New(database, nil)
		log.Grow(50_000_000)
		var trees *ringmodv1.ExportedTrees
		for range exports {
			trees = Merge(database, trees, grow(t, log, 1_000_003))
		}
		start := time.Now()
		tiles, err := Tiles(t.Context(), trees.GetHead(), trees.GetSizes(), 4, func(path string) ([]byte, error) {
			tile, _ := tlog.ParseTilePath(path)
			return log.ReadTileData(t.Context(), tile)
		})
		size := 0
		for _, data := range tiles {
			size += len(data)
		}
		t.Logf("%d exports: a record of %d bytes; %d tiles, %d KiB, in %v", exports, proto.Size(trees), len(tiles), size>>10, time.Since(start))
		if limit := min(exports, maxTrees) * 17 << 10; err != nil || size > limit {
			t.Errorf("%d exports: got %d bytes, %v, want at most %d", exports, size, err, limit)
		}
	}
}
