package policy

import (
	"slices"
	"sort"

	"golang.org/x/mod/semver"
)

// bounds is the sorted ends of all version ranges of a rules file. With it, a decision parses and compares its version
// a few times, instead of a few times for each rule.
type bounds []string

// rank returns the number of bounds that are not above v.
func (b bounds) rank(v string) int {
	return sort.Search(len(b), func(i int) bool { return semver.Compare(b[i], v) > 0 })
}

// rankSet is a versionSet as the ascending ranks of its intervals' ends. It omits an unbounded end.
type rankSet []int

func (s rankSet) contains(rank int) bool {
	if len(s) == 0 || rank < s[0] {
		return false
	}
	ends, _ := slices.BinarySearch(s, rank+1)
	return ends%2 == 1
}

// rankVersions sets the ranks of the rules, and returns the bounds to which they refer.
func rankVersions(rules []*rule) bounds {
	var b bounds
	for _, r := range rules {
		b = append(b, r.versions.ends()...)
	}
	semver.Sort(b)
	b = slices.Compact(b)
	for _, r := range rules {
		for _, end := range r.versions.ends() {
			r.ranks = append(r.ranks, b.rank(end))
		}
	}
	return b
}

// ends returns the bounded ends of the intervals, in ascending order.
func (s versionSet) ends() []string {
	var ends []string
	for _, i := range s {
		if ends = append(ends, i.from); i.to != "" {
			ends = append(ends, i.to)
		}
	}
	return ends
}
