// Package inventory looks up the cached versions that match a name on one node, and suggests similar names,
// for admin commands such as purge and explain. The cluster-wide inventory of 'ringmod list', the HTTP API
// and the web UI is package listing.
//
// It never opens objects. Versions returns up to 1000 versions, and Describe
// returns all versions of one module. Near reads one name per module, so only one call of it runs
// at a time.
package inventory

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/paths"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	// Most is the maximum number of versions that Matching, Versions and Merge return.
	Most = 1000
	// MostNear is the maximum number of names that Near returns.
	MostNear = 5
)

// Disk is the store that an Inventory lists. It is implemented by *store.Disk.
type Disk interface {
	Walk(ctx context.Context, prefix string, visit func(store.Entry) bool) error
	Modules(ctx context.Context, visit func(path string) bool) error
	// Used returns when the object's version was last requested, or the zero time if it never was.
	Used(name string) (last time.Time, recent float64)
	Tables() table.DB
}

// Inventory lists the versions on a Disk. It is safe for concurrent use.
type Inventory struct {
	disk    Disk
	tables  table.DB // of disk
	pending func(prefix string) []string
	reading chan struct{} // semaphore held while Near scans all modules
}

// New returns an Inventory of disk.
func New(disk Disk) *Inventory {
	return &Inventory{disk, disk.Tables(), func(string) []string { return nil }, make(chan struct{}, 1)}
}

// Use makes results include objects that are waiting to be written to disk. The pending function
// lists those with a given prefix. Use must be called before any other method.
func (i *Inventory) Use(pending func(prefix string) []string) { i.pending = pending }

// Matching returns the versions that have an object called name or, if prefix is true, an object
// whose name starts with name. They are sorted and have the form MODULE@VERSION. more reports
// whether the list is truncated.
func (i *Inventory) Matching(ctx context.Context, name string, prefix bool) (versions []string, more bool, err error) {
	return i.versions(ctx, name, func(t target.Target) bool { return prefix || t.String() == name })
}

// Versions is like Matching, but returns the cached versions that match n, which must be canonical.
func (i *Inventory) Versions(ctx context.Context, n modname.Name) (versions []string, more bool, err error) {
	prefix := n.Escaped() + "/"
	if !n.Below {
		prefix += "@v/"
	}
	return i.versions(ctx, prefix, func(t target.Target) bool { return n.Version == "" || t.Version == n.Version })
}

func (i *Inventory) versions(ctx context.Context, prefix string, wanted func(target.Target) bool) (versions []string, more bool, err error) {
	var unwritten []string
	for _, name := range i.pending(prefix) {
		if t, err := target.Parse(name); err == nil && !t.Kind.Sumdb() && wanted(t) {
			unwritten = append(unwritten, t.Module().String())
		}
	}
	last := module.Version{}
	err = store.WalkAll(ctx, i.disk, prefix, func(e store.Entry) bool {
		t, err := target.Parse(e.Name)
		if err != nil || t.Kind.Sumdb() || t.Module() == last || !wanted(t) {
			return true
		}
		last = t.Module()
		more = len(versions) == Most
		if !more {
			versions = append(versions, last.String())
		}
		return !more
	})
	versions, truncated := Merge(versions, unwritten)
	return versions, more || truncated, err
}

// Version describes the cached files of a module version.
type Version struct {
	Size int64     // bytes on disk, excluding files that are waiting to be written
	Zip  bool      // its zip is cached
	Used time.Time // time of the last request; zero if there was none
	Mod  bool      // its go.mod is cached
	Info bool      // its .info is cached
}

// Describe returns all versions of a module that have at least one cached file.
func (i *Inventory) Describe(ctx context.Context, path string) (map[string]Version, error) {
	prefix := modname.Name{Path: path}.Escaped() + "/@v/"
	versions, sizes := make(map[string]Version), make(map[string]int64)
	add := func(name string, size int64) {
		t, err := target.Parse(name)
		if err != nil {
			return
		}
		v, known := versions[t.Version]
		if !known {
			v.Used, _ = i.disk.Used(name)
		}
		v.Size, v.Zip = v.Size+size-sizes[name], v.Zip || t.Kind == target.Zip
		sizes[name] = size
		v.Mod, v.Info = v.Mod || t.Kind == target.Mod, v.Info || t.Kind == target.Info
		versions[t.Version] = v
	}
	for _, name := range i.pending(prefix) {
		add(name, 0)
	}
	err := store.WalkAll(ctx, i.disk, prefix, func(e store.Entry) bool {
		add(e.Name, e.Size)
		return true
	})
	return versions, err
}

// Merge combines lists of versions into one sorted list without duplicates, truncated to [Most]
// entries. more reports whether it was truncated.
func Merge(lists ...[]string) (versions []string, more bool) {
	versions = slices.Concat(lists...)
	slices.SortFunc(versions, func(a, b string) int {
		pathA, versionA, _ := strings.Cut(a, "@")
		pathB, versionB, _ := strings.Cut(b, "@")
		return cmp.Or(cmp.Compare(pathA, pathB), semver.Compare(versionA, versionB), cmp.Compare(versionA, versionB))
	})
	versions = slices.Compact(versions)
	return versions[:min(len(versions), Most)], len(versions) > Most
}

// Near returns cached modules and versions whose names resemble n, best match first.
func (i *Inventory) Near(ctx context.Context, n modname.Name) ([]modname.Name, error) {
	if !work.Send(ctx, i.reading, struct{}{}) {
		return nil, context.Cause(ctx)
	}
	defer func() { <-i.reading }()
	var others []string
	var err error
	if n.Version != "" {
		if others, _, err = i.Versions(ctx, modname.Name{Path: n.Path}); err != nil {
			return nil, err
		}
	}
	near := modname.Nearest(n, func(yield func(modname.Name) bool) {
		for _, text := range others {
			path, version, _ := strings.Cut(text, "@")
			if !yield(modname.Name{Path: path, Version: version}) {
				return
			}
		}
		err = i.modules(ctx, func(escaped string) bool {
			path, unescapeErr := module.UnescapePath(escaped)
			return unescapeErr != nil || yield(modname.Name{Path: path})
		})
	}, 4*MostNear)
	near = slices.DeleteFunc(near, func(name modname.Name) bool { // the table of paths keeps evicted and purged modules
		cached, _, _ := i.Versions(ctx, name)
		return len(cached) == 0
	})
	return near[:min(len(near), MostNear)], err
}

// maxSearched is the number of objects above which Near reads the table of paths. That is much
// smaller than the index, but lacks the last few seconds.
const maxSearched = 10_000

// modules visits the escaped paths of the modules that may be cached, until visit returns false.
func (i *Inventory) modules(ctx context.Context, visit func(escaped string) bool) error {
	if i.tables.Stats().Objects <= maxSearched {
		return i.disk.Modules(ctx, visit)
	}
	for from := paths.All; strings.HasPrefix(from, paths.All); {
		rows, next, err := i.tables.Scan(paths.Table, from, 1024)
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		for _, row := range rows {
			if dir, ok := strings.CutPrefix(row.Key, paths.All); !ok || !visit(strings.TrimSuffix(dir, "/@v/")) {
				return nil
			}
		}
		from = next
	}
	return nil
}
