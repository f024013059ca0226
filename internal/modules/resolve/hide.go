package resolve

import (
	"slices"
	"strings"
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
	visible := without(slices.Concat(tagged, pseudo), hidden)
	if len(visible) == 0 || len(visible) == len(tagged)+len(pseudo) {
		return m.listing(visible)
	}
	authority := m.authorityOf(tagged, pseudo)
	declared := m.retractedBy(authority)
	if anyRemains(tagged, declared) {
		pseudo = nil
	}
	tags, commits := m.unpromoted(tagged, hidden, declared), without(pseudo, hidden)
	next := m.authorityOf(tags, commits)
	if next == authority {
		return m.listing(append(tags, commits...))
	}

	// The go command would read the retractions of next instead, so the list has to apply them.
	retracted := declared
	if declared(next) {
		byNext := m.retractedBy(next)
		retracted = func(v string) bool { return declared(v) || byNext(v) }
	}
	tags = m.unpromoted(tagged, func(v string) bool { return hidden(v) || retracted(v) }, declared)
	commits = without(commits, retracted)
	if kept := slices.Concat(tags, commits); anyRemains(kept, m.retractedBy(m.authorityOf(tags, commits))) {
		return m.listing(kept)
	}

	// A hijacked release could otherwise retract every good one before it is old enough.
	if len(tagged) == 0 {
		return m.listing(visible)
	}
	// The go command still applies the retractions of the highest visible version.
	return m.listing(m.unpromoted(tagged, hidden, m.retractedBy(m.authorityOf(without(tagged, hidden), nil))))
}

func anyRemains(versions []string, retracted func(string) bool) bool {
	return slices.ContainsFunc(versions, func(v string) bool { return !retracted(v) })
}

// listing returns a module with the same files as m and another list.
func (m *Module) listing(versions []string) *Module {
	return &Module{Path: m.Path, Listed: versions, Read: m.Read, times: m.times, goMods: m.goMods}
}

// unpromoted returns the sorted versions without the hidden ones, and without those that the go command
// would select only because the hidden ones are missing. Retracted versions win no selection.
func (m *Module) unpromoted(versions []string, hidden, retracted func(string) bool) []string {
	// A prerelease wins if no release matches a query. Queries cover the whole module (latest,
	// upgrade), a major version (v1) or a minor version (patch), from the current version upward.
	promoted := map[string]bool{}
	for dots := range 3 {
		for rest := versions; len(rest) > 0; {
			n := 1
			for n < len(rest) && sameSeries(rest[0], rest[n], dots) {
				n++
			}
			for _, v := range contested(rest[:n], hidden, retracted) {
				promoted[v] = isPrerelease(v)
			}
			rest = rest[n:]
		}
	}
	kept := without(versions, func(v string) bool { return hidden(v) || promoted[v] })
	if slices.ContainsFunc(kept, isIncompatible) {
		ignoresIncompatible := func(list []string) bool {
			list = without(list, retracted)
			return len(m.eligible(list)) < len(list)
		}
		if ignoresIncompatible(versions) && !ignoresIncompatible(kept) {
			kept = slices.DeleteFunc(kept, isIncompatible)
		}
	}
	return kept
}

// contested returns the versions above the highest visible release of a sorted series, if its
// highest release is hidden.
func contested(series []string, hidden, retracted func(string) bool) (above []string) {
	for i, v := range slices.Backward(series) {
		switch {
		case isPrerelease(v) || retracted(v):
		case hidden(v):
			above = series
		case above != nil:
			return series[i+1:]
		default:
			return nil
		}
	}
	return above
}

// sameSeries reports whether two versions agree up to the given number of dots. +incompatible versions
// are a series of their own, because the go command may ignore them.
func sameSeries(a, b string, dots int) bool {
	end := 0
	for range dots {
		end += strings.IndexByte(a[end:], '.') + 1
	}
	return strings.HasPrefix(b, a[:end]) && isIncompatible(a) == isIncompatible(b)
}

// authorityOf is Authority for sorted tags and any pseudo-versions.
func (m *Module) authorityOf(tagged, pseudo []string) string {
	tagged = m.eligible(tagged)
	for _, v := range slices.Backward(tagged) {
		if !isPrerelease(v) {
			return v
		}
	}
	if len(tagged) > 0 {
		return tagged[len(tagged)-1]
	}
	return m.youngest(pseudo)
}

func without(versions []string, drop func(string) bool) []string {
	return slices.DeleteFunc(slices.Clone(versions), drop)
}

// isPrerelease is semver.Prerelease for a canonical version, without parsing it.
func isPrerelease(version string) bool { return strings.Contains(version, "-") }
