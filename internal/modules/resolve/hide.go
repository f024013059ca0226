package resolve

import (
	"cmp"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
)

// Without returns the module as a client must see it if some listed versions are hidden. The go command
// then selects what it would select anyway, or an earlier version of the same kind. To that end, more
// versions are removed:
//
//   - those that a hidden version retracts, unless nothing would remain;
//   - prereleases, +incompatible versions and pseudo-versions that lost only to a hidden version.
//
// It considers only Listed.
func (m *Module) Without(hidden func(version string) bool) *Module {
	if m.goMods == nil {
		m.goMods = map[string][]byte{}
	}
	tagged, pseudo := m.tagged(m.Listed), m.pseudo(m.Listed)
	visible := slices.DeleteFunc(slices.Concat(tagged, pseudo), hidden)
	if len(visible) == 0 || len(visible) == len(tagged)+len(pseudo) {
		return m.listing(visible)
	}
	visibleTags := slices.DeleteFunc(slices.Clone(tagged), hidden)
	authority := cmp.Or(preferred(m.eligible(tagged)), m.youngest(pseudo))
	declared := m.retractedBy(authority)

	// The go command reads retractions from the highest listed version. If that is no longer the
	// authority, the list has to apply them.
	kept := m.unpromoted(tagged, visibleTags, declared)
	next := cmp.Or(preferred(m.eligible(kept)), m.youngest(slices.DeleteFunc(slices.Clone(pseudo), hidden)))
	retracted := declared
	if next != authority {
		if declared(next) {
			byNext := m.retractedBy(next)
			retracted = func(v string) bool { return declared(v) || byNext(v) }
		}
		kept = m.unpromoted(tagged, slices.DeleteFunc(kept, retracted), declared)
	}
	if !slices.ContainsFunc(tagged, func(v string) bool { return !declared(v) }) {
		kept = append(kept, slices.DeleteFunc(slices.Clone(pseudo), func(v string) bool { return hidden(v) || retracted(v) })...)
	}
	if result := m.listing(kept); next == authority || result.selects() {
		return result
	}
	// A hijacked release could otherwise retract every good one before it is old enough.
	if len(tagged) == 0 {
		return m.listing(visible)
	}
	return m.listing(m.unpromoted(tagged, visibleTags, func(string) bool { return false }))
}

// listing returns a module with the same files as m and another list.
func (m *Module) listing(versions []string) *Module {
	return &Module{Path: m.Path, Listed: versions, Read: m.Read, times: m.times, goMods: m.goMods}
}

// selects reports whether any listed version is not retracted.
func (m *Module) selects() bool {
	tagged := slices.DeleteFunc(slices.Clone(m.Listed), module.IsPseudoVersion) // sorted by Without
	retracted := m.retractedBy(cmp.Or(preferred(m.eligible(tagged)), m.youngest(m.Listed)))
	return slices.ContainsFunc(m.Listed, func(v string) bool { return !retracted(v) })
}

// unpromoted returns visible without the versions that the go command would select only because the
// others in all are missing. Both lists are sorted. Retracted versions win no selection.
func (m *Module) unpromoted(all, visible []string, retracted func(string) bool) []string {
	live, kept := slices.DeleteFunc(slices.Clone(all), retracted), slices.Clone(visible)
	remaining := slices.DeleteFunc(slices.Clone(visible), retracted)

	// A prerelease wins if no release matches a query. Queries cover the whole module (latest,
	// upgrade), a major version (v1) or a minor version (patch), from the current version upward.
	if slices.ContainsFunc(visible, isPrerelease) {
		for _, series := range []func(string) string{func(string) string { return "" }, semver.Major, semver.MajorMinor} {
			before, after := highestReleases(live, series), highestReleases(remaining, series)
			kept = slices.DeleteFunc(kept, func(v string) bool {
				s := seriesOf(v, series)
				return before[s] != after[s] && isPrerelease(v) && compare(v, after[s]) > 0
			})
		}
		remaining = slices.DeleteFunc(slices.Clone(kept), retracted)
	}
	if slices.ContainsFunc(kept, isIncompatible) {
		ignoresIncompatible := func(list []string) bool { return len(m.eligible(list)) < len(list) }
		if ignoresIncompatible(live) && !ignoresIncompatible(remaining) {
			kept = slices.DeleteFunc(kept, isIncompatible)
		}
	}
	return kept
}

// highestReleases returns the highest release of each series in a sorted list.
func highestReleases(versions []string, series func(string) string) map[seriesKey]string {
	highest := map[seriesKey]string{}
	for _, v := range versions {
		if !isPrerelease(v) {
			highest[seriesOf(v, series)] = v
		}
	}
	return highest
}

// seriesKey keeps +incompatible versions apart, because the go command may ignore them.
type seriesKey struct {
	prefix       string
	incompatible bool
}

func seriesOf(version string, series func(string) string) seriesKey {
	return seriesKey{series(version), isIncompatible(version)}
}

// isPrerelease is semver.Prerelease for a canonical version, without parsing it.
func isPrerelease(version string) bool { return strings.Contains(version, "-") }
