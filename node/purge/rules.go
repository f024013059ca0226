package purge

import (
	"bytes"
	"maps"
	"slices"
	"sort"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/target"
)

// rules are tombstones made for looking up; those that were lifted are left out. They never
// change.
type rules struct {
	exact map[string]*Tombstone
	names []string // of exact, sorted
	// Sorted by name. None begins with another one, so that the only one that a name can
	// begin with is the last that is not greater.
	prefixes []*Tombstone
}

func newRules(all []*Tombstone) *rules {
	r := &rules{exact: make(map[string]*Tombstone)}
	for _, t := range all {
		switch {
		case t.Lifted:
		case t.Prefix:
			r.prefixes = append(r.prefixes, t)
		default:
			r.exact[t.Name.Name] = t
		}
	}
	r.names = slices.Sorted(maps.Keys(r.exact))
	slices.SortFunc(r.prefixes, func(a, b *Tombstone) int { return strings.Compare(a.Name.Name, b.Name.Name) })
	minimal := r.prefixes[:0]
	for _, t := range r.prefixes {
		if n := len(minimal); n == 0 || !strings.HasPrefix(t.Name.Name, minimal[n-1].Name.Name) {
			minimal = append(minimal, t)
		}
	}
	r.prefixes = minimal
	return r
}

// haveEnded reports whether any of the tombstones is no longer in force.
func (r *rules) anyExpired() bool {
	for _, t := range r.exact {
		if t.hasExpired() {
			return true
		}
	}
	return slices.ContainsFunc(r.prefixes, (*Tombstone).hasExpired)
}

// find returns the tombstone that keeps a target away, nil where there is none.
func (r *rules) find(name string) *Tombstone {
	if t := r.exact[name]; t != nil {
		return t
	}
	i := sort.Search(len(r.prefixes), func(i int) bool { return r.prefixes[i].Name.Name > name })
	if i > 0 && strings.HasPrefix(name, r.prefixes[i-1].Name.Name) {
		return r.prefixes[i-1]
	}
	return nil
}

// touches reports whether any target that begins with prefix may be purged.
func (r *rules) touches(prefix string) bool {
	if i := sort.SearchStrings(r.names, prefix); i < len(r.names) && strings.HasPrefix(r.names[i], prefix) {
		return true
	}
	i := sort.Search(len(r.prefixes), func(i int) bool { return r.prefixes[i].Name.Name >= prefix })
	return i < len(r.prefixes) && strings.HasPrefix(r.prefixes[i].Name.Name, prefix) || r.find(prefix) != nil
}

func (r *rules) purged(name string) bool { return r.find(name) != nil }

// Purged reports whether a target must not be here.
func (s *Set) Purged(name string) bool { return s.rules.Load().purged(name) }

// Check returns the *cache.Error to answer with in place of a target that is purged, else
// nil.
func (s *Set) Check(name string) error {
	if t := s.rules.Load().find(name); t != nil {
		return t.err()
	}
	return nil
}

// Find returns the tombstone that keeps a target away.
func (s *Set) Find(name string) (Tombstone, bool) {
	if t := s.rules.Load().find(name); t != nil {
		return *t, true
	}
	return Tombstone{}, false
}

// CheckVersion is Check for a version: it is purged if any of its files is.
func (s *Set) CheckVersion(m module.Version) error {
	r := s.rules.Load()
	dir, ok := versionPrefix(m.Path)
	if !ok || !r.touches(dir) {
		return nil
	}
	if t := r.version(dir, m.Version); t != nil {
		return t.err()
	}
	return nil
}

// List returns the lines of a list that are of no purged version. It is list where
// nothing is purged.
func (s *Set) List(path string, list []byte) []byte {
	dir, ok := versionPrefix(path)
	if !ok {
		return list
	}
	return s.filterList(dir, list)
}

func (s *Set) filterList(dir string, list []byte) []byte {
	r := s.rules.Load()
	if !r.touches(dir) {
		return list
	}
	var kept []byte
	for line := range bytes.Lines(list) {
		if fields := bytes.Fields(line); len(fields) == 0 || r.version(dir, string(fields[0])) == nil {
			kept = append(kept, line...)
		}
	}
	if len(kept) == len(list) {
		return list
	}
	return kept
}

// folder returns what the targets of versions of a module begin with.
func versionPrefix(path string) (dir string, ok bool) {
	escaped, err := module.EscapePath(path)
	return escaped + "/@v/", err == nil
}

func (r *rules) version(dir, version string) *Tombstone {
	escaped, err := module.EscapeVersion(version)
	if err != nil {
		return nil
	}
	for _, suffix := range [...]string{".info", ".mod", ".zip"} {
		if t := r.find(dir + escaped + suffix); t != nil {
			return t
		}
	}
	return nil
}

// Names returns the names that a module, or one version of it, is purged by. The version
// must be canonical.
func Names(m module.Version) ([]Name, error) {
	if m.Version == "" {
		latest, err := target.ForModule(m.Path, target.Latest)
		if err != nil {
			return nil, err
		}
		return []Name{{strings.TrimSuffix(latest.String(), "@latest") + "@v/", true}, {latest.String(), false}}, nil
	}
	var names []Name
	for _, kind := range []target.Kind{target.Info, target.Mod, target.Zip} {
		t, err := target.ForVersion(m, kind)
		if err != nil {
			return nil, err
		}
		if t.Kind == target.Query {
			if module.CanonicalVersion(m.Version) == m.Version {
				return nil, module.Check(m.Path, m.Version)
			}
			return nil, errQuery
		}
		names = append(names, Name{t.String(), false})
	}
	return names, nil
}
