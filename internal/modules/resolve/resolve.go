// Package resolve decides version lists, @latest and version queries by the rules of the go command.
// It performs no I/O: callers supply the known facts. See https://go.dev/ref/mod#version-queries.
//
// It also decides which further versions a list must omit if some are hidden, so that the go command does not
// select a worse one. Package document decides when a node resolves among stored versions instead of using
// upstream's response.
package resolve

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
)

// Module is what is known about the versions of one module. It is not safe for concurrent use.
type Module struct {
	Path string
	// Listed are the versions in upstream's list, which may be stale.
	Listed []string
	// Available are the files that can be served without upstream.
	Available Inventory
	// Offline restricts all results to available versions.
	Offline bool
	// Excluded reports whether a version must be treated as absent, for example because it is purged. It may be nil.
	Excluded func(version string) bool
	// Read returns the Info or Mod file of a version, or nil if it cannot be read.
	Read func(version string, file Files) []byte

	times  map[string]time.Time // commit times that upstream's list states
	goMods map[string][]byte
}

// List returns the versions for @v/list in ascending order. Online, it includes retracted versions, as the
// go command reads the retractions itself. Offline, it is chosen so that the go command selects
// neither an unavailable nor a retracted version.
func (m *Module) List() []string {
	listed := m.tagged(m.Listed)
	complete := m.tagged(m.Available.With(Complete))
	if !m.Offline {
		// Upstream omits +incompatible versions by rules that depend on the repository.
		return sorted(append(listed, slices.DeleteFunc(complete, isIncompatible)...))
	}
	if authority := m.Authority(); authority != "" && !m.Available.Has(authority, Complete) {
		retracted := m.retracted()
		if retracted(authority) && m.Available.Has(authority, Info|Mod) && len(m.Available.With(Complete)) > 0 {
			complete = sorted(append(complete, m.tagged([]string{authority})...)) // read for its retractions, never selected
		} else {
			complete = slices.DeleteFunc(complete, retracted)
		}
	}
	compatible := len(m.eligible(complete))
	return append(complete[:compatible:compatible], slices.DeleteFunc(complete[compatible:], func(v string) bool {
		_, found := slices.BinarySearchFunc(listed, v, Compare)
		return !found
	})...)
}

// Latest returns the version that "latest" selects, or "" if there is none.
func (m *Module) Latest() string {
	list, pseudo := m.List(), m.pseudo(m.candidates())
	retracted := m.retracted()
	return cmp.Or(preferred(m.eligible(slices.DeleteFunc(list, retracted))), m.youngest(slices.DeleteFunc(pseudo, retracted)))
}

// Authority returns the version whose go.mod declares the retractions and the deprecation of the module:
// the latest one, ignoring retractions. Offline, it is the latest one whose go.mod is available.
func (m *Module) Authority() string {
	if m.Offline {
		known := m.Available.With(Mod)
		return cmp.Or(preferred(m.eligible(m.tagged(known))), m.youngest(m.pseudo(known)))
	}
	return cmp.Or(preferred(m.eligible(m.List())), m.youngest(m.pseudo(m.candidates())))
}

// Supersede returns the version that should replace upstream's answer to @latest, or "" to keep that answer.
// Upstream does not know versions that were published, imported or deleted. It may, however, have skipped
// a version because it is retracted, so its answer stands unless the retractions can be read.
func (m *Module) Supersede(upstream string) string {
	if m.goMod(m.Authority()) == nil {
		return ""
	}
	if latest := m.Latest(); m.Available.Has(latest, Info|Mod) && Outranks([]string{latest}, upstream) {
		return latest
	}
	return ""
}

// Outranks reports whether any of versions could replace upstream's answer to @latest.
func Outranks(versions []string, upstream string) bool {
	return slices.ContainsFunc(versions, func(v string) bool {
		return !isIncompatible(v) && !module.IsPseudoVersion(v) && CompareLatest(v, upstream) > 0
	})
}

// candidates returns all versions that may be selected, in any order.
func (m *Module) candidates() []string {
	if m.Offline {
		return m.Available.With(Complete)
	}
	return append(m.Available.With(Complete), m.Listed...)
}

// tagged returns the releases and prereleases among versions, sorted.
func (m *Module) tagged(versions []string) []string {
	return sorted(slices.DeleteFunc(m.allowed(versions), module.IsPseudoVersion))
}

func (m *Module) pseudo(versions []string) []string {
	return slices.DeleteFunc(m.allowed(versions), func(v string) bool { return !module.IsPseudoVersion(v) })
}

func (m *Module) allowed(versions []string) []string {
	return slices.DeleteFunc(slices.Clone(versions), func(v string) bool { return !semver.IsValid(v) || (m.Excluded != nil && m.Excluded(v)) })
}

// eligible cuts the +incompatible versions off a sorted list if the last compatible version has a go.mod.
func (m *Module) eligible(versions []string) []string {
	if i := slices.IndexFunc(versions, isIncompatible); i > 0 && m.hasGoMod(versions[i-1]) {
		return versions[:i]
	}
	return versions
}

// preferred returns the highest release of a list, or else its highest prerelease.
func preferred(versions []string) string {
	if len(versions) == 0 {
		return ""
	}
	return slices.MaxFunc(versions, CompareLatest)
}

// youngest returns the pseudo-version of the most recent commit.
func (m *Module) youngest(versions []string) string {
	if len(versions) == 0 {
		return ""
	}
	timeOf := func(version string) time.Time {
		committed, _ := module.PseudoVersionTime(version)
		return cmp.Or(m.times[version], committed)
	}
	return slices.MaxFunc(versions, func(a, b string) int { return cmp.Or(timeOf(a).Compare(timeOf(b)), Compare(a, b)) })
}

// CompareLatest orders releases above prereleases above pseudo-versions, and then by precedence.
func CompareLatest(a, b string) int {
	return cmp.Or(cmp.Compare(Stability(a), Stability(b)), Compare(a, b))
}

// Stability returns 2 for a release, 1 for a prerelease, and 0 for a pseudo-version or an invalid version.
func Stability(version string) int {
	switch {
	case module.IsPseudoVersion(version), !semver.IsValid(version):
		return 0
	case semver.Prerelease(version) != "":
		return 1
	default:
		return 2
	}
}

// Compare orders versions by precedence, and those of equal precedence by their text.
func Compare(a, b string) int { return cmp.Or(semver.Compare(a, b), strings.Compare(a, b)) }

func sorted(versions []string) []string {
	slices.SortFunc(versions, Compare)
	return slices.Compact(versions)
}

func isIncompatible(version string) bool { return strings.HasSuffix(version, "+incompatible") }

// Files is a set of the three files of a version.
type Files uint8

// The files of a version.
const (
	Info Files = 1 << iota
	Mod
	Zip
	Unreachable    // not a file: the cluster has stored the zip, and a node did not respond
	UnreachableMod // likewise for a go.mod that may retract versions

	Complete = Info | Mod | Zip
)

// AnyVersion is marked as unreachable if the stored versions are unknown.
const AnyVersion = ""

// Inventory maps versions of one module to their files.
type Inventory map[string]Files

// CompleteInventory returns an inventory with all files of the given versions.
func CompleteInventory(versions ...string) Inventory {
	i := make(Inventory, len(versions))
	for _, version := range versions {
		if version != "" {
			i[version] = Complete
		}
	}
	return i
}

// Has reports whether a version has all of files.
func (i Inventory) Has(version string, files Files) bool { return i[version]&files == files }

// With returns the versions that have all of files, in any order.
func (i Inventory) With(files Files) []string {
	return slices.DeleteFunc(slices.Collect(maps.Keys(i)), func(v string) bool { return !i.Has(v, files) })
}

// Merge adds the files of other.
func (i Inventory) Merge(other Inventory) {
	for version, files := range other {
		i[version] |= files
	}
}
