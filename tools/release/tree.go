package main

import (
	"archive/tar"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// entry is a file, directory or symbolic link in an archive or image layer.
type entry struct {
	name string // slash-separated path in the archive
	mode fs.FileMode
	data []byte
	link string // if set, the target of a symbolic link
}

// load reads files and directory trees, and returns their files sorted by name. Its argument maps
// paths in the archive to paths on disk.
func load(sources map[string]string) (all []entry, err error) {
	for name, from := range sources {
		err = errors.Join(err, filepath.WalkDir(from, func(file string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return err
			}
			data, err := os.ReadFile(file)
			if err != nil {
				return err
			}
			info, err := d.Info()
			mode := fs.FileMode(0o644)
			if err == nil && info.Mode()&0o100 != 0 {
				mode = 0o755
			}
			below, _ := filepath.Rel(from, file)
			all = append(all, entry{name: path.Join(name, filepath.ToSlash(below)), mode: mode, data: data})
			return err
		}))
	}
	slices.SortFunc(all, func(a, b entry) int { return strings.Compare(a.name, b.name) })
	return all, err
}

// writeTar writes the entries reproducibly: all are owned by root and have the given modification
// time.
func writeTar(w *tar.Writer, all []entry, at time.Time) error {
	for _, e := range all {
		h := &tar.Header{
			Typeflag: tar.TypeReg, Name: e.name, Mode: int64(e.mode.Perm()), Size: int64(len(e.data)), ModTime: at, Format: tar.FormatPAX,
		}
		if e.mode&fs.ModeSticky != 0 {
			h.Mode |= 0o1000
		}
		if e.mode.IsDir() {
			h.Typeflag, h.Name = tar.TypeDir, e.name+"/"
		}
		if e.link != "" {
			h.Typeflag, h.Linkname = tar.TypeSymlink, e.link
		}
		if err := w.WriteHeader(h); err != nil {
			return err
		}
		if _, err := w.Write(e.data); err != nil {
			return err
		}
	}
	return nil
}
