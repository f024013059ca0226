package modname

import (
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/sliceutil"
)

// Prefixes selects ranges of escaped names. It is sorted, and no element starts with another.
type Prefixes []string

// NewPrefixes returns the ranges of the names that start with one of the unescaped prefixes.
func NewPrefixes(unescaped ...string) (p Prefixes) {
	escaped := sliceutil.Map(unescaped, func(prefix string) string { return Name{Path: prefix}.Escaped() })
	slices.Sort(escaped)
	for _, prefix := range escaped {
		if len(p) == 0 || !strings.HasPrefix(prefix, p[len(p)-1]) {
			p = append(p, prefix)
		}
	}
	return p
}

// PatternPrefixes returns ranges that contain the files of all modules that match a list of
// GOPRIVATE patterns. literal reports whether they contain no others.
func PatternPrefixes(list string) (p Prefixes, literal bool) {
	var prefixes []string
	literal = true
	for pattern := range strings.SplitSeq(list, ",") {
		pattern = strings.TrimSuffix(pattern, "/")
		if i := strings.IndexAny(pattern, `*?[\`); i >= 0 {
			prefixes, literal = append(prefixes, pattern[:i]), literal && pattern[i:] == "*"
		} else if pattern != "" {
			prefixes = append(prefixes, pattern+"/")
		}
	}
	return NewPrefixes(prefixes...), literal
}

// Seek returns the first key at or after from that is in a range, and whether there is one.
func (p Prefixes) Seek(from string) (string, bool) {
	i, _ := slices.BinarySearch(p, from)
	switch {
	case i > 0 && strings.HasPrefix(from, p[i-1]):
		return from, true
	case i < len(p):
		return p[i], true
	default:
		return "", false
	}
}
