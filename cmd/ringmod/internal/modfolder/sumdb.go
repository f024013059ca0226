package modfolder

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/ringmod/ringmod/internal/target"
)

// Proof returns a checksum database file, or nil if the directory does not have it. If a partial
// tile is missing, Proof returns the matching prefix of a wider tile.
func (d *Dir) Proof(t target.Target) []byte {
	d.mu.Lock()
	stores := slices.Clone(d.stores)
	d.mu.Unlock()
	for _, s := range stores {
		if data := s.proof(t); data != nil {
			return data
		}
	}
	return nil
}

func (s store) proof(t target.Target) []byte {
	if data, err := s.readSum(t.String()); err == nil {
		return data
	}
	tile, err := tlog.ParseTilePath(t.Rest)
	if err != nil || tile.L < 0 {
		return nil
	}
	size := tile.W * tlog.HashSize
	for _, name := range s.widerTiles(t, tile) {
		if data, err := s.readSum(name); err == nil && len(data) >= size {
			return data[:size]
		}
	}
	return nil
}

const maxSumFileSize = 64 << 10

func (s store) readSum(name string) ([]byte, error) {
	name = filepath.FromSlash(name)
	if info, err := s.sums.Stat(name); err != nil || !info.Mode().IsRegular() || info.Size() > maxSumFileSize {
		return nil, os.ErrNotExist
	}
	return s.sums.ReadFile(name)
}

// widerTiles lists the wider tiles at the same position. The last one, a full tile, may not exist.
func (s store) widerTiles(t target.Target, tile tlog.Tile) (names []string) {
	full := tile
	full.W = 1 << tile.H
	name := "sumdb/" + t.DB + "/" + full.Path()
	entries, _ := fs.ReadDir(s.sums.FS(), name+".p")
	for _, e := range entries {
		if w, err := strconv.Atoi(e.Name()); err == nil && w > tile.W {
			names = append(names, name+".p/"+e.Name())
		}
	}
	return append(names, name)
}
