package modfolder

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
)

// sumFiles reads the checksum database files of a store. Names are relative to the store's root.
type sumFiles interface {
	read(name string) ([]byte, error)
	list(dir string) []string
}

// Proof implements [Source]. If a partial tile is missing, it returns the matching prefix of a wider tile.
func (l *layout) Proof(t target.Target) []byte {
	l.mu.Lock()
	stores := slices.Clone(l.stores)
	l.mu.Unlock()
	for _, s := range stores {
		if data := s.proof(t); data != nil {
			return data
		}
	}
	return nil
}

func (s store) proof(t target.Target) []byte {
	if data, err := s.sums.read(t.String()); err == nil {
		return data
	}
	tile, err := tlog.ParseTilePath(t.Rest)
	if err != nil || tile.L < 0 {
		return nil
	}
	size := tile.W * tlog.HashSize
	for _, name := range s.widerTiles(t, tile) {
		if data, err := s.sums.read(name); err == nil && len(data) >= size {
			return data[:size]
		}
	}
	return nil
}

const maxSumFileSize = 64 << 10

type rootSums struct{ root *os.Root }

func (s rootSums) read(name string) ([]byte, error) {
	name = filepath.FromSlash(name)
	if info, err := s.root.Stat(name); err != nil || !info.Mode().IsRegular() || info.Size() > maxSumFileSize {
		return nil, os.ErrNotExist
	}
	return s.root.ReadFile(name)
}

func (s rootSums) list(dir string) []string {
	entries, _ := fs.ReadDir(s.root.FS(), dir)
	return sliceutil.Map(entries, fs.DirEntry.Name)
}

// widerTiles lists the wider tiles at the same position. The last one, a full tile, may not exist.
func (s store) widerTiles(t target.Target, tile tlog.Tile) (names []string) {
	full := tile
	full.W = 1 << tile.H
	name := "sumdb/" + t.DB + "/" + full.Path()
	for _, width := range s.sums.list(name + ".p") {
		if w, err := strconv.Atoi(width); err == nil && w > tile.W {
			names = append(names, name+".p/"+width)
		}
	}
	return append(names, name)
}
