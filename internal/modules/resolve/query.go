package resolve

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
)

const (
	minHashDigits = 7  // as in the go command
	maxOrigins    = 64 // tagged versions whose .info is searched for a commit hash, highest first
)

// CanQuery reports whether Query could resolve a query, given the right versions.
func CanQuery(query string) bool { return isHash(query) || query == "latest" || semver.IsValid(query) }

func isHash(query string) bool {
	return len(query) >= minHashDigits && strings.Trim(query, "0123456789abcdef") == ""
}

// Query returns the available version that a query selects, or "" if there is none. A commit hash, or a
// version without its +incompatible suffix, always means the same code. "latest" and version prefixes depend on
// which versions exist, so they are resolved only offline. Branch names are never resolved.
func (m *Module) Query(query string) string {
	complete := m.allowed(m.Available.With(Complete))
	switch {
	case isHash(query):
		return m.commit(complete, query)
	case semver.Canonical(query) == query:
		if slices.Contains(complete, query+"+incompatible") {
			return query + "+incompatible"
		}
	case m.Offline:
		return m.Match(query)
	}
	return ""
}

// IsPin reports whether a query always means the same code: a commit hash, or a version without its
// +incompatible suffix.
func IsPin(query string) bool { return isHash(query) || semver.Canonical(query) == query }

// IsRange reports whether a query selects among the listed versions: "latest" or a version prefix.
func IsRange(query string) bool {
	isVersionPrefix := semver.IsValid(query) && strings.Count(query, ".") < 2
	return query == "latest" || isVersionPrefix
}

// Match returns the version that "latest" or a version prefix selects, or "" if there is none.
func (m *Module) Match(query string) string {
	switch {
	case !IsRange(query):
		return ""
	case query == "latest":
		return m.Latest()
	}
	retracted := m.retracted()
	return preferred(slices.DeleteFunc(m.List(), func(v string) bool {
		return !strings.HasPrefix(v, query+".") || semver.Compare(v, query) < 0 || retracted(v)
	}))
}

// commit returns the version of the only commit that matches hash. Like the go command, it prefers the
// highest tag that is not retracted.
func (m *Module) commit(versions []string, hash string) string {
	const short = 12 // digits in a pseudo-version
	var matches []string
	commits := map[string]bool{}
	consider := func(version, commit string) {
		if len(commit) >= short && (strings.HasPrefix(commit, hash) || strings.HasPrefix(hash, commit)) {
			matches, commits[commit[:short]] = append(matches, version), true
		}
	}
	for _, v := range m.pseudo(versions) {
		commit, _ := module.PseudoVersionRev(v)
		consider(v, commit)
	}
	tagged := slices.DeleteFunc(m.tagged(versions), m.retracted())
	for _, v := range tagged[max(0, len(tagged)-maxOrigins):] {
		var info struct{ Origin struct{ Hash string } }
		_ = json.Unmarshal(m.Read(v, Info), &info) // not every source records an origin
		consider(v, info.Origin.Hash)
	}
	if len(commits) != 1 {
		return ""
	}
	return slices.MaxFunc(matches, func(a, b string) int {
		return cmp.Or(cmp.Compare(min(Stability(a), 1), min(Stability(b), 1)), Compare(a, b))
	})
}
