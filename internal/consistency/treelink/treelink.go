// Package treelink links the checksum database tree of a bundle to those of earlier bundles.
//
// Proving that a tree extends an older one takes the tiles that were incomplete in the older one. Only
// the later bundle can have them, so the exporting cluster records the sizes of the trees that it has
// exported. It cannot know which bundles were imported, and linking to every tree that it has seen would make
// bundles grow with its traffic.
package treelink

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	maxTrees   = 1024 // each adds up to one tile per level to a bundle
	tileHeight = 8
)

// Size returns the size of the tree in a signed head, or 0 if it is malformed. It ignores the signature.
func Size(head []byte) int64 {
	tree, _ := tlog.ParseTree(head)
	return tree.N
}

// Newer returns the signed head of the larger tree. Either may be nil.
func Newer(a, b []byte) []byte {
	if Size(b) > Size(a) {
		return b
	}
	return a
}

// Merge returns the newest head of the parts, and the largest maxTrees sizes up to and including its own.
func Merge(database string, parts ...*ringmodv1.ExportedTrees) *ringmodv1.ExportedTrees {
	var head []byte
	var sizes []int64
	for _, p := range parts {
		head = Newer(head, p.GetHead())
		sizes = append(append(sizes, p.GetSizes()...), Size(p.GetHead()))
	}
	limit := Size(head)
	sizes = slices.DeleteFunc(sizes, func(size int64) bool { return size <= 0 || size > limit })
	return &ringmodv1.ExportedTrees{Database: database, Head: head, Sizes: largest(sizes, maxTrees)}
}

// largest returns up to n sizes in descending order. Of the trees that end in the same tile, it keeps
// the largest, whose link includes those of the others.
func largest(sizes []int64, n int) []int64 {
	slices.SortFunc(sizes, func(a, b int64) int { return cmp.Compare(b, a) })
	sizes = slices.CompactFunc(sizes, func(a, b int64) bool { return a>>tileHeight == b>>tileHeight })
	return sizes[:min(n, len(sizes))]
}

// Tiles returns the tiles, by path, that link the signed head to the trees of the given sizes. They are
// verified against the head. If a link fails, Tiles returns the others along with the first error.
func Tiles(ctx context.Context, head []byte, sizes []int64, parallel int, read func(path string) ([]byte, error)) (map[string][]byte, error) {
	tree, err := tlog.ParseTree(head)
	if err != nil {
		return nil, err
	}
	r := &tileReader{read: read, verified: map[string][]byte{}}
	work.Each(ctx, parallel, sizes, func(size int64) {
		_, linkErr := tlog.TreeHash(size, tlog.TileHashReader(tree, r))
		r.mu.Lock()
		defer r.mu.Unlock()
		err = cmp.Or(err, linkErr)
	})
	return r.verified, cmp.Or(ctx.Err(), err)
}

type tileReader struct {
	read func(path string) ([]byte, error)

	mu       sync.Mutex
	verified map[string][]byte
}

// Height implements tlog.TileReader.
func (r *tileReader) Height() int { return tileHeight }

// ReadTiles implements tlog.TileReader.
func (r *tileReader) ReadTiles(tiles []tlog.Tile) (all [][]byte, err error) {
	for _, tile := range tiles {
		r.mu.Lock()
		data := r.verified[tile.Path()]
		r.mu.Unlock()
		if data == nil {
			if data, err = r.read(tile.Path()); err != nil {
				return nil, err
			}
		}
		all = append(all, data)
	}
	return all, nil
}

// SaveTiles implements tlog.TileReader.
func (r *tileReader) SaveTiles(tiles []tlog.Tile, data [][]byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, tile := range tiles {
		r.verified[tile.Path()] = data[i]
	}
}
