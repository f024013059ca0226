package store

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Modules calls visit with the escaped path of each module that has objects, until visit returns
// false. Paths are sorted bytewise by path+"/@v/". No lock is held while visit runs.
func (d *Disk) Modules(ctx context.Context, visit func(path string) bool) error {
	for from := ""; ctx.Err() == nil; {
		paths, err := d.ModulesFrom(from, scanPage)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(paths, func(path string) bool { return ctx.Err() != nil || !visit(path) }) || len(paths) < scanPage {
			break
		}
		from = paths[len(paths)-1] + "/@v0"
	}
	return context.Cause(ctx)
}

// ModulesFrom returns the escaped paths of the first limit modules that have an object whose name
// sorts at or after from. It reads one name per module.
func (d *Disk) ModulesFrom(from string, limit int) (paths []string, err error) {
	if err := d.Dead(); err != nil {
		return nil, err
	}
	err = d.index.view(func(s *snapshot) error {
		paths = nil
		c := s.cursor(bucketObjects)
		for k, v := c.seek([]byte(from)); k != nil && len(paths) < limit; {
			if s.payload(bucketObjects, string(k), v) == nil { // a corrupt name could skip other modules
				k, v = c.next()
				continue
			}
			path, next := moduleOf(string(k))
			if path != "" {
				paths = append(paths, path)
			}
			k, v = c.seek([]byte(next))
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("reading the index: %w", err)
	}
	return paths, nil
}

// Version summarizes the stored files of a module version.
type Version struct {
	Version   string    // escaped as in a GOPROXY path
	Stored    time.Time // when its oldest file was stored
	Used      time.Time // last request for any of its files; zero if there was none
	ZipSize   int64
	ZipStored time.Time // zero without a zip
}

// Versions returns the stored versions of each escaped module path, including purged versions that
// have not been deleted yet. It omits the remaining paths once it has read enough versions, which must be positive.
// The call does not count as a use for eviction.
func (d *Disk) Versions(enough int, paths ...string) (all [][]Version, err error) {
	if err := d.Dead(); err != nil || len(paths) == 0 {
		return nil, err
	}
	err = d.index.view(func(s *snapshot) error {
		all = make([][]Version, 0, len(paths))
		c := s.cursor(bucketObjects)
		for read := 0; len(all) < len(paths) && read < enough; {
			versions := d.versionsIn(s, c, paths[len(all)]+"/@v/")
			all, read = append(all, versions), read+len(versions)
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("reading the index: %w", err)
	}
	return all, nil
}

func (d *Disk) versionsIn(s *snapshot, c *cursor, dir string) (all []Version) {
	prefix := []byte(dir)
	// Remember each version's position, because its files are not always adjacent: v1.0.0-a.j.mod
	// sorts between v1.0.0-a.info and v1.0.0-a.mod.
	positions := map[string]int{}
	for k, value := c.seek(prefix); bytes.HasPrefix(k, prefix); k, value = c.next() {
		name := string(k)
		e, err := decodeEntry(name, s.payload(bucketObjects, name, value))
		key := versionOf(name)
		if err != nil || key == name {
			continue
		}
		i, ok := positions[key]
		if !ok {
			i, positions[key] = len(all), len(all)
			unsaved, _ := d.uses.get(key)
			all = append(all, Version{Version: key[len(dir) : len(key)-1], Stored: e.Stored, Used: s.savedUses(key).merge(unsaved).last})
		}
		v := &all[i]
		if e.Stored.Before(v.Stored) {
			v.Stored = e.Stored
		}
		if strings.HasSuffix(name, ".zip") {
			v.ZipSize, v.ZipStored = e.Size, e.Stored
		}
	}
	return all
}

// moduleOf returns the escaped path of an object's module, or "" if it has none. The second result
// is a key to seek to in order to skip the rest of that module or, if there is no module, the rest
// of the object's top-level directory.
func moduleOf(name string) (path, next string) {
	if path, _, ok := strings.Cut(name, "/@v/"); ok {
		return path, path + "/@v0" // '0' is the byte after '/'
	}
	first, _, _ := strings.Cut(name, "/") // a name without a module, such as sumdb/...
	return "", first + "0"
}
