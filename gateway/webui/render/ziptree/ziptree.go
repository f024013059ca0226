// Package ziptree reads a module zip as a tree of directories.
package ziptree

import (
	"archive/zip"
	"errors"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"

	"golang.org/x/mod/module"
)

// Tree is the content of a module zip. Names are relative to the module root, which is "".
type Tree struct {
	Module module.Version
	Dirs   map[string]*Dir
	Files  map[string]*File
}

// Dir is a directory. Its entries are sorted by name.
type Dir struct {
	Name  string
	Size  int64 // the total of all files below it
	Dirs  []*Dir
	Files []*File
}

// File is a regular file.
type File struct {
	Name string
	Size int64
	zip  *zip.File
}

// Open reads the index of the zip of m. It ignores entries outside the module root.
func Open(r io.ReaderAt, size int64, m module.Version) (*Tree, error) {
	z, err := zip.NewReader(r, size)
	if err != nil {
		return nil, err
	}
	t := &Tree{Module: m, Dirs: map[string]*Dir{"": {}}, Files: map[string]*File{}}
	prefix := m.String() + "/"
	for _, entry := range z.File {
		name, ok := strings.CutPrefix(entry.Name, prefix)
		if !ok || name == "." || !fs.ValidPath(name) || t.Files[name] != nil {
			continue
		}
		f := &File{Name: name, Size: entry.FileInfo().Size(), zip: entry}
		t.Files[name] = f
		d := t.dir(parent(name))
		d.Files = append(d.Files, f)
	}
	t.Dirs[""].finish()
	return t, nil
}

// dir returns the named directory, adding it and its parents if necessary.
func (t *Tree) dir(name string) *Dir {
	d := t.Dirs[name]
	if d == nil {
		d = &Dir{Name: name}
		t.Dirs[name] = d
		p := t.dir(parent(name))
		p.Dirs = append(p.Dirs, d)
	}
	return d
}

func parent(name string) string {
	dir, _ := path.Split(name)
	return strings.TrimSuffix(dir, "/")
}

// finish sorts the entries and computes the sizes of d and the directories below it.
func (d *Dir) finish() {
	slices.SortFunc(d.Dirs, func(a, b *Dir) int { return strings.Compare(a.Name, b.Name) })
	slices.SortFunc(d.Files, func(a, b *File) int { return strings.Compare(a.Name, b.Name) })
	for _, sub := range d.Dirs {
		sub.finish()
		d.Size += sub.Size
	}
	for _, f := range d.Files {
		d.Size += f.Size
	}
}

// Read returns at most limit bytes from the start of the file.
func (f *File) Read(limit int64) ([]byte, error) {
	r, err := f.zip.Open()
	if err != nil {
		return nil, err
	}
	data := make([]byte, max(0, min(f.Size, limit)))
	_, err = io.ReadFull(r, data)
	return data, errors.Join(err, r.Close())
}
