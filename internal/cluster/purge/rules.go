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

// rules is an immutable lookup index of tombstones, excluding lifted ones.
type rules struct {
	exact map[string]*Tombstone
	names []string // sorted keys of the exact map
	// prefixes is sorted by name, and no entry is a prefix of another. The only entry that can
	// match a target is therefore the last one that does not sort after the target.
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
			if name, ok := provisionalOf(t.Name.Name); ok {
				r.exact[name] = t
			}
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

// provisionalOf returns the name of the provisional copy that is purged with a .mod file. ok is false for other files.
// It does not parse the name, because the index is rebuilt for each change.
func provisionalOf(name string) (provisional string, ok bool) {
	version, ok := strings.CutSuffix(name, ".mod")
	if !ok {
		return "", false
	}
	return strings.Replace(version, "/@v/", "/@v/"+target.ProvisionalPrefix, 1) + ".info", true
}

// find returns the tombstone that blocks a target, or nil.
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

// touches reports whether any target that starts with prefix may be purged.
func (r *rules) touches(prefix string) bool {
	if i := sort.SearchStrings(r.names, prefix); i < len(r.names) && strings.HasPrefix(r.names[i], prefix) {
		return true
	}
	i := sort.Search(len(r.prefixes), func(i int) bool { return r.prefixes[i].Name.Name >= prefix })
	purgedBelow := i < len(r.prefixes) && strings.HasPrefix(r.prefixes[i].Name.Name, prefix)
	return purgedBelow || r.find(prefix) != nil
}

func (r *rules) purged(name string) bool { return r.find(name) != nil }

// Purged reports whether a target is blocked by a purge.
func (s *Set) Purged(name string) bool { return s.rules.Load().purged(name) }

// Check returns a *cacheapi.Error with the reason Purged if a target is purged, and nil otherwise.
func (s *Set) Check(name string) error {
	if t := s.rules.Load().find(name); t != nil {
		return t.err()
	}
	return nil
}

// Find returns the tombstone that blocks a target, if any.
func (s *Set) Find(name string) (Tombstone, bool) {
	if t := s.rules.Load().find(name); t != nil {
		return *t, true
	}
	return Tombstone{}, false
}

// CheckVersion is like Check for a version, which counts as purged if any of its files is purged.
func (s *Set) CheckVersion(m module.Version) error {
	r := s.rules.Load()
	// Listings check each version, and validating the path is most of the cost.
	if strings.ToLower(m.Path) == m.Path && !r.touches(m.Path+"/@v/") {
		return nil
	}
	dir, ok := versionPrefix(m.Path)
	if !ok || !r.touches(dir) {
		return nil
	}
	if t := r.version(dir, m.Version); t != nil {
		return t.err()
	}
	return nil
}

// List returns list, a version list of the given module, with the purged versions removed.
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

// versionPrefix returns the common prefix of a module's version targets, which ends in "/@v/".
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

// Names returns the tombstone names that purge m: the whole module if m.Version is empty, and
// otherwise that version, which must be canonical.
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
