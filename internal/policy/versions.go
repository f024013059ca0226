package policy

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/mod/semver"
)

// lowest is the lowest semantic version.
const lowest = "v0.0.0-0"

// interval is the versions in [from, to). An empty to is unbounded.
type interval struct{ from, to string }

func (i interval) contains(v string) bool {
	return semver.Compare(i.from, v) <= 0 && below(v, i.to)
}

// below reports whether v is below the upper bound of an interval.
func below(v, to string) bool { return to == "" || semver.Compare(v, to) < 0 }

// versionSet is a sorted list of intervals that are not empty and do not touch.
type versionSet []interval

var allVersions = versionSet{{from: lowest}}

func newVersionSet(intervals ...interval) versionSet {
	slices.SortFunc(intervals, func(a, b interval) int { return semver.Compare(a.from, b.from) })
	var s versionSet
	for _, i := range intervals {
		switch last := len(s) - 1; {
		case !below(i.from, i.to):
		case last < 0 || s[last].to != "" && semver.Compare(s[last].to, i.from) < 0:
			s = append(s, i)
		case s[last].to != "" && below(s[last].to, i.to):
			s[last].to = i.to
		}
	}
	return s
}

// find returns the interval that contains v.
func (s versionSet) find(v string) (interval, bool) {
	n, found := slices.BinarySearchFunc(s, v, func(i interval, v string) int { return semver.Compare(i.from, v) })
	if !found {
		n--
	}
	if n < 0 || !s[n].contains(v) {
		return interval{}, false
	}
	return s[n], true
}

func (s versionSet) complement() versionSet {
	var gaps []interval
	from := lowest
	for _, i := range s {
		gaps = append(gaps, interval{from, i.from})
		from = i.to
	}
	if from != "" {
		gaps = append(gaps, interval{from: from})
	}
	return newVersionSet(gaps...)
}

func (s versionSet) minus(t versionSet) versionSet {
	return newVersionSet(slices.Concat(s.complement(), t)...).complement()
}

var (
	comparison   = regexp.MustCompile(`^(<=|>=|!=|==|<|>|=)?\s*([^\s,<>=!]+)[\s,]*`)
	hyphenRange  = regexp.MustCompile(`^([^\s<>=!]+)\s+[-–]\s+([^\s<>=!]+)$`)
	versionForm  = regexp.MustCompile(`^[vV]?(\d{1,9})(?:\.(\d{1,9})(?:\.(\d{1,9})(-[0-9A-Za-z.-]+)?(?:\+incompatible)?)?)?((?:\.[xX*]){0,2})$`)
	goPrerelease = regexp.MustCompile(`^(\d+\.\d+)(beta|rc)(\d+)$`)
)

// parseRange parses alternatives separated by ||.
func parseRange(text string, goVersions bool) (versionSet, error) {
	var all []interval
	for part := range strings.SplitSeq(text, "||") {
		s, err := parseTerms(strings.TrimSpace(part), goVersions)
		if err != nil {
			return nil, err
		}
		if len(s) == 0 {
			return nil, fmt.Errorf("%s matches no version: all comparisons in a range must hold; write alternatives as a list", quote(part))
		}
		all = append(all, s...)
	}
	return newVersionSet(all...), nil
}

// parseTerms parses either versions, of which any may match, or comparisons, of which all must hold.
func parseTerms(text string, goVersions bool) (versionSet, error) {
	if text == "*" {
		return allVersions, nil
	}
	rest := hyphenRange.ReplaceAllString(text, ">=$1 <=$2")
	var listed, excluded []interval
	for first := true; first || rest != ""; first = false {
		m := comparison.FindStringSubmatch(rest)
		if m == nil {
			return nil, fmt.Errorf(`%s is not a version range: write one such as ">=v1.2.0 <v1.4.0"`, quote(text))
		}
		rest = rest[len(m[0]):]
		i, err := parseVersion(m[2], goVersions)
		if err != nil {
			return nil, err
		}
		switch m[1] {
		case "<":
			excluded = append(excluded, interval{from: i.from})
		case "<=":
			excluded = append(excluded, interval{from: i.to})
		case ">":
			excluded = append(excluded, interval{lowest, i.to})
		case ">=":
			excluded = append(excluded, interval{lowest, i.from})
		case "!=":
			excluded = append(excluded, i)
		default:
			listed = append(listed, i)
		}
	}
	switch {
	case len(excluded) == 0:
		return newVersionSet(listed...), nil
	case len(listed) == 0:
		return newVersionSet(excluded...).complement(), nil
	}
	return nil, fmt.Errorf(`%s mixes versions and comparisons: write alternatives as a list, such as ["<v1.2.0", v1.3.1]`, quote(text))
}

// parseVersion returns the interval of one version, or of a series such as v1.2.
func parseVersion(text string, goVersions bool) (interval, error) {
	v, example := text, "v1.2.3, a series such as v1.2, or a full pseudo-version"
	if goVersions {
		v = goPrerelease.ReplaceAllString(strings.TrimPrefix(strings.ToLower(v), "go"), "$1.0-$2.$3")
		example = "a Go release such as go1.24.3"
	}
	m := versionForm.FindStringSubmatch(v)
	switch {
	case strings.ContainsAny(text[:1], "~^"):
		return interval{}, fmt.Errorf(`%s: ~ and ^ are not supported: write a range such as ">=v1.2.3 <v1.3"`, quote(text))
	case strings.HasPrefix(v, "go1"):
		return interval{}, errors.New("a Go release applies only to modules: " + toolchainModule)
	case m == nil, m[3] != "" && m[5] != "", goVersions && m[1] != "1":
		return interval{}, fmt.Errorf("%s is not a version: write %s", quote(text), example)
	}
	major, minor, patch, pre := "v"+m[1], m[2], m[3], m[4]
	var i interval
	switch {
	case minor == "":
		i = interval{major + ".0.0-0", "v" + increment(m[1]) + ".0.0-0"}
	case patch == "":
		i = interval{major + "." + minor + ".0-0", major + "." + increment(minor) + ".0-0"}
	case pre == "":
		i = interval{major + "." + minor + "." + patch, major + "." + minor + "." + increment(patch) + "-0"}
	default:
		i.from = major + "." + minor + "." + patch + pre
		i.to = i.from + ".0"
	}
	if !semver.IsValid(i.from) {
		return interval{}, fmt.Errorf("%s is not a version: write %s", quote(text), example)
	}
	return i, nil
}

// increment adds one to a number of at most nine digits.
func increment(digits string) string {
	n, _ := strconv.Atoi(digits)
	return strconv.Itoa(n + 1)
}
