package catalog

import (
	"slices"
	"strings"
)

// Search is the words of a search, in lower case.
type Search []string

// ParseSearch splits the text of a search at spaces.
func ParseSearch(text string) Search { return strings.Fields(strings.ToLower(text)) }

// Match reports whether a module path contains every word, ignoring case.
func (s Search) Match(path string) bool {
	path = strings.ToLower(path)
	return !slices.ContainsFunc(s, func(word string) bool { return !strings.Contains(path, word) })
}
