package settings

import (
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// Meant ends a message about a name that does not exist with the one that may have been meant.
func DidYouMean(name string) string { return ": did you mean " + name + "?" }

// Names returns the names of flags.
func Names(flags *pflag.FlagSet) (names []string) {
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Name != "help" {
			names = append(names, f.Name)
		}
	})
	return names
}

// Near returns the one of names that a misspelt or shortened one was to be, "" where none is
// near. Case, dashes in front, and _ for - do not count.
func Near(name string, names []string) string {
	if found := Typo(name, names); found != "" {
		return found
	}
	name = normalizeName(name)
	var found []string
	for _, candidate := range names {
		if len(name) > 2 && !slices.Contains(found, candidate) && (hasWords(candidate, name) || hasWords(name, candidate)) {
			found = append(found, candidate)
		}
	}
	if len(found) != 1 {
		return ""
	}
	return found[0]
}

func normalizeName(name string) string {
	return strings.ToLower(strings.ReplaceAll(strings.TrimLeft(name, "-"), "_", "-"))
}

// hasWords reports whether long begins or ends with the words of short.
func hasWords(long, short string) bool {
	return strings.HasPrefix(long, short+"-") || strings.HasSuffix(long, "-"+short)
}

// Typo returns the one of names that differs least from a misspelt one, by two letters at most,
// "" where there is none.
func Typo(name string, names []string) (found string) {
	name = normalizeName(name)
	best := min(2, len(name)/3) + 1
	for _, candidate := range names {
		if d := distance(name, candidate); d < best {
			found, best = candidate, d
		}
	}
	return found
}

// distance counts the letters to insert, remove, replace or swap with the next one to make
// b of a (optimal string alignment).
func distance(a, b string) int {
	prevPrev, prev := make([]int, len(b)+1), make([]int, len(b)+1)
	for j := range prev {
		prev[j] = j
	}
	for i := range len(a) {
		row := make([]int, len(b)+1)
		row[0] = i + 1
		for j := range len(b) {
			cost := 1
			if a[i] == b[j] {
				cost = 0
			}
			row[j+1] = min(prev[j]+cost, prev[j+1]+1, row[j]+1)
			if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				row[j+1] = min(row[j+1], prevPrev[j-1]+1)
			}
		}
		prevPrev, prev = prev, row
	}
	return prev[len(b)]
}
