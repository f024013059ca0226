package direct

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
)

// confirm checks that a guessed repository contains the requested module: its latest version must have a
// go.mod that declares the path.
func (r *request) confirm(ctx context.Context, loc location) error {
	path := r.target.Path
	key := [2]any{path, loc.Tag}
	if _, ok := r.confirmed.Load(key); ok {
		return nil
	}
	if loc.Prefix == path && r.fetchedFrom(path, loc.URL) {
		return nil
	}
	return r.withRepository(ctx, loc, func(a *attempt) error {
		v, err := a.latest(ctx)
		if err != nil {
			return err
		}
		if v.root.Synthesized || modfile.ModulePath(v.root.GoMod) != path {
			return notFound("no go.mod file in the repository declares " + path)
		}
		r.confirmed.Store(key, true)
		return nil
	})
}

// oldCaches returns the module caches of 0.5.0 and earlier: one for each credentials pattern, and one for the rest.
func (d *Direct) oldCaches() []string {
	dirs := []string{filepath.Join(d.cfg.Dir, "mod")}
	private, _ := os.ReadDir(filepath.Join(d.cfg.Dir, "private")) // the directory may not exist
	for _, e := range private {
		dirs = append(dirs, filepath.Join(d.cfg.Dir, "private", e.Name()))
	}
	return dirs
}

// removeOldCaches deletes the clones of older releases. It keeps their .info files if fetchedFrom may need them.
func (d *Direct) removeOldCaches() (err error) {
	for _, dir := range d.oldCaches() {
		if d.records.HasGuesses() {
			dir = filepath.Join(dir, "cache", "vcs")
		}
		err = errors.Join(err, os.RemoveAll(dir))
	}
	return err
}

// fetchedFrom reports whether an old module cache has a version of modPath that came from url. If the
// module has no go.mod file, this is the only evidence that it belongs to that repository.
func (d *Direct) fetchedFrom(modPath, url string) bool {
	escaped, err := module.EscapePath(modPath)
	if err != nil {
		return false
	}
	for _, modCache := range d.oldCaches() {
		dir := filepath.Join(modCache, "cache", "download", escaped, "@v")
		files, _ := os.ReadDir(dir) // the directory may not exist
		for _, file := range files {
			if filepath.Ext(file.Name()) != ".info" {
				continue
			}
			var f moduleInfo
			if data, err := os.ReadFile(filepath.Join(dir, file.Name())); err == nil && json.Unmarshal(data, &f) == nil && f.Origin.URL == url {
				return true
			}
		}
	}
	return false
}
