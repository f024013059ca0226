package patterns

import (
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/sliceutil"
)

// Set selects modules by two comma-separated lists of GOPRIVATE patterns. The zero Set is empty.
type Set struct{ Include, Exclude string }

// Match reports whether the set contains a module.
func (s Set) Match(path string) bool {
	return module.MatchPrefixPatterns(s.Include, path) && !s.Excludes(path)
}

// Excludes reports whether s.Exclude matches path, ignoring letter case and .git suffixes, because
// most code hosts serve a repository under those names too.
func (s Set) Excludes(path string) bool {
	if s.Exclude == "" {
		return false
	}
	return module.MatchPrefixPatterns(s.Exclude, path) || module.MatchPrefixPatterns(strings.ToLower(s.Exclude), Alias(path))
}

// Join combines comma-separated lists of patterns, without the empty ones and "none".
func Join(lists ...string) string {
	all := strings.Split(strings.Join(lists, ","), ",")
	return strings.Join(slices.DeleteFunc(all, func(pattern string) bool { return pattern == "" || pattern == none }), ",")
}

// Alias returns path in lowercase and without .git suffixes, to match against lowercased patterns.
func Alias(path string) string {
	path = strings.ToLower(path)
	if strings.Contains(path, ".git") {
		path = strings.TrimSuffix(strings.ReplaceAll(path+"/", ".git/", "/"), "/")
	}
	return path
}

// Overlaps reports whether the set contains a module that a valid pattern matches. It tries sample paths,
// so it can miss an overlap of patterns with several wildcards in one element.
func (s Set) Overlaps(pattern string) bool {
	if pattern == "" || pattern == none {
		return false
	}
	for include := range strings.SplitSeq(s.Include, ",") {
		sample := commonSample(include, pattern)
		paths := []string{sample + "/q"}
		if strings.Contains(sample, "/") { // a host alone is rarely a module
			paths = append(paths, sample)
		}
		for _, path := range paths {
			if s.Match(path) && module.MatchPrefixPatterns(pattern, path) {
				return true
			}
		}
	}
	return false
}

// commonSample returns a path that both patterns match, if it finds one.
func commonSample(a, b string) string {
	longer, shorter := strings.Split(strings.TrimSuffix(a, "/"), "/"), strings.Split(strings.TrimSuffix(b, "/"), "/")
	if len(longer) < len(shorter) {
		longer, shorter = shorter, longer
	}
	sample := func(element string) string { return strings.TrimSuffix(samplePath(element), "/q.v1") }
	elements := sliceutil.Map(longer, sample)
	for i, other := range shorter {
		// The joined candidates are for elements such as git.* and *.example.com.
		for _, candidate := range []string{elements[i], sample(other), sample(other) + elements[i], elements[i] + sample(other)} {
			if module.MatchPrefixPatterns(longer[i], candidate) && module.MatchPrefixPatterns(other, candidate) {
				elements[i] = candidate
				break
			}
		}
	}
	return strings.Join(elements, "/")
}
