package vulndb

import (
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/semver"
)

// toolchainModule is the module through which the go command downloads toolchains.
const toolchainModule = "golang.org/toolchain"

// The database files records about Go itself under these names.
var goModules = []string{"stdlib", "toolchain"}

var toolchainVersion = regexp.MustCompile(`^v0\.0\.1-go(\d+\.\d+)(\.\d+)?(?:(beta|rc)(\d+))?\.[a-z]`)

// Record describes a vulnerability. Callers must not modify it.
type Record struct {
	ID      string
	Aliases []string
	// Summary is untrusted text.
	Summary string
	// Reviewed is false if the source labels the record as unreviewed.
	Reviewed bool
	Malware  bool
	// Published may be zero.
	Published, Modified time.Time
	// FirstSeen is when a snapshot of this cluster first had the record.
	FirstSeen time.Time
	// Modules lists the affected modules as the record names them, including "stdlib" and "toolchain".
	Modules []string
}

// Match is a record that affects a module version.
type Match struct {
	*Record
	// Fixed is the lowest later version that the record lists as fixed, or empty. For
	// golang.org/toolchain it is a Go release, such as "go1.26.10".
	Fixed string
	// Packages lists the affected packages. If it is empty, the whole module is affected.
	Packages []string
}

// entry is a record with its ranges and its stored form.
type entry struct {
	Record
	withdrawn *time.Time
	affected  []affected
	gzip      []byte
	size      int // decompressed
}

type affected struct {
	path      string
	intervals []interval
	packages  []string
}

func (e *entry) isWithdrawn() bool { return e.withdrawn != nil && e.withdrawn.Before(time.Now()) }

func (e *entry) affects(paths []string, version string) bool {
	for _, a := range e.affected {
		if slices.Contains(paths, a.path) && contains(a.intervals, version) {
			return true
		}
	}
	return false
}

func (e *entry) match(paths []string, version string) Match {
	m := Match{Record: &e.Record}
	whole := false
	for _, a := range e.affected {
		if !slices.Contains(paths, a.path) {
			continue
		}
		if contains(a.intervals, version) {
			m.Packages = append(m.Packages, a.packages...)
			whole = whole || len(a.packages) == 0
		}
		for _, i := range a.intervals {
			if i.fixed && semver.Compare(version, i.to) < 0 &&
				(m.Fixed == "" || semver.Compare(i.to, m.Fixed) < 0) && !e.affects(paths, i.to) {
				m.Fixed = i.to
			}
		}
	}
	slices.Sort(m.Packages)
	if m.Packages = slices.Compact(m.Packages); whole {
		m.Packages = nil
	}
	return m
}

// Affecting returns the records that affect a module version on any platform, sorted by ID and
// without withdrawn records. A version of golang.org/toolchain matches the records of its Go release.
// A nil snapshot has no records.
func (s *Snapshot) Affecting(path, version string) []Match {
	if s == nil {
		return nil
	}
	entries, paths := s.byModule[path], []string{path}
	if len(entries) == 0 {
		return nil
	}
	if path == toolchainModule {
		paths, version = goModules, ToolchainSemver(version)
	}
	if !semver.IsValid(version) {
		return nil
	}
	var matches []Match
	for _, e := range entries {
		if !e.affects(paths, version) || e.isWithdrawn() {
			continue
		}
		m := e.match(paths, version)
		if path == toolchainModule && m.Fixed != "" {
			m.Fixed = goRelease(m.Fixed)
		}
		matches = append(matches, m)
	}
	return matches
}

// ToolchainSemver converts v0.0.1-go1.22rc1.linux-amd64 to v1.22.0-rc.1.
func ToolchainSemver(version string) string {
	m := toolchainVersion.FindStringSubmatch(version)
	if m == nil {
		return ""
	}
	v := semver.Canonical("v" + m[1] + m[2])
	if m[3] != "" {
		v += "-" + m[3] + "." + m[4]
	}
	return v
}

// goRelease converts v1.22.0-rc.1 to go1.22rc1.
func goRelease(v string) string {
	release, pre, _ := strings.Cut(v[1:], "-")
	if pre == "" || pre == "0" {
		return "go" + release
	}
	return "go" + strings.TrimSuffix(release, ".0") + strings.ReplaceAll(pre, ".", "")
}

// Lookup returns the records with an ID or alias, in any letter case. It includes withdrawn records,
// which affect nothing.
func (s *Snapshot) Lookup(id string) []*Record {
	var records []*Record
	equal := func(name string) bool { return strings.EqualFold(name, id) }
	for _, e := range s.entries {
		if equal(e.ID) || slices.ContainsFunc(e.Aliases, equal) {
			records = append(records, &e.Record)
		}
	}
	return records
}

// Modules returns the sorted paths of the modules that have records. It has golang.org/toolchain in
// place of stdlib and toolchain. Callers must not modify the result.
func (s *Snapshot) Modules() []string { return s.modules }

// Records returns all records, including withdrawn ones, sorted by ID.
func (s *Snapshot) Records() []*Record {
	records := make([]*Record, len(s.entries))
	for i, e := range s.entries {
		records[i] = &e.Record
	}
	return records
}

// Record returns the record with exactly this ID and its gzip-compressed OSV document, or nil.
func (s *Snapshot) Record(id string) (r *Record, gzip []byte) {
	if e := s.find(id); e != nil {
		return &e.Record, e.gzip
	}
	return nil, nil
}

// UpperBound returns the version from which a record no longer affects a module, or "" if there is none.
func (s *Snapshot) UpperBound(id, path string) string {
	e, bound := s.find(id), ""
	if e == nil {
		return ""
	}
	for _, a := range e.affected {
		if a.path != path {
			continue
		}
		for _, i := range a.intervals {
			if i.to == "" {
				return ""
			}
			if semver.Compare(i.to, bound) > 0 {
				bound = i.to
			}
		}
	}
	return bound
}

func (s *Snapshot) find(id string) *entry {
	if s == nil {
		return nil
	}
	i, ok := slices.BinarySearchFunc(s.entries, id, func(e *entry, id string) int { return strings.Compare(e.ID, id) })
	if !ok {
		return nil
	}
	return s.entries[i]
}
