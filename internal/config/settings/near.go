package settings

import (
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// DidYouMean returns a suffix for an error message that suggests name.
func DidYouMean(name string) string { return ": did you mean " + name + "?" }

// Names returns the names of all flags except help.
func Names(flags *pflag.FlagSet) (names []string) {
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Name != "help" {
			names = append(names, f.Name)
		}
	})
	return names
}

// Near returns the entry in names that its first argument misspells, abbreviates or extends, or ""
// if there is no clear match. It ignores case and leading dashes, and treats _ as -.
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

// hasWords reports whether long starts with short+"-" or ends with "-"+short.
func hasWords(long, short string) bool {
	return strings.HasPrefix(long, short+"-") || strings.HasSuffix(long, "-"+short)
}

// Typo returns the element of names that is closest to name, or "" if none is within two edits.
// Short names allow fewer edits.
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

// distance returns the edit distance (optimal string alignment). A transposition is one edit.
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
