package vulndb

import (
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strings"

	"golang.org/x/mod/semver"
)

type osvRange struct {
	Type     string     `json:"type"`
	Events   []osvEvent `json:"events"`
	Database struct {
		// NoFix marks a range written by semverRanges whose "fixed" event is only an upper bound.
		NoFix bool `json:"ringmod_no_fix"`
	} `json:"database_specific,omitzero"`
}

type osvEvent struct {
	Introduced   string `json:"introduced,omitempty"`
	Fixed        string `json:"fixed,omitempty"`
	LastAffected string `json:"last_affected,omitempty"`
	Limit        string `json:"limit,omitempty"`
}

// interval is the versions in [from, to). An empty bound is unbounded.
type interval struct {
	from, to string
	fixed    bool // to is a released fix
}

func (i interval) contains(version string) bool {
	return semver.Compare(i.from, version) <= 0 && (i.to == "" || semver.Compare(version, i.to) < 0)
}

func contains(intervals []interval, version string) bool {
	return slices.ContainsFunc(intervals, func(i interval) bool { return i.contains(version) })
}

// intervals returns the affected versions. rewrite reports that they depend on something
// govulncheck ignores: it reads only the introduced and fixed events of SEMVER ranges.
func (a *osvAffected) intervals() (all []interval, rewrite bool, err error) {
	found, events := false, len(a.Versions)
	for _, r := range a.Ranges {
		if events += 1 + len(r.Events); events > maxEvents {
			break
		}
		switch r.Type {
		case "GIT":
			continue
		case "SEMVER", "ECOSYSTEM":
		default:
			return nil, false, fmt.Errorf("invalid range type %q: use SEMVER", short(r.Type))
		}
		list, err := r.intervals()
		if err != nil {
			return nil, false, err
		}
		all, found = append(all, list...), true
		rewrite = rewrite || r.Type != "SEMVER" ||
			slices.ContainsFunc(r.Events, func(e osvEvent) bool { return e.LastAffected != "" || e.Limit != "" })
	}
	if events > maxEvents {
		return nil, false, fmt.Errorf("more than %d versions and range events", maxEvents)
	}
	ranges := all
	for _, text := range a.Versions {
		// The list may also have tags that are not module versions.
		if v, err := parseVersion(text); err == nil && !contains(ranges, v) {
			all, found, rewrite = append(all, interval{from: v, to: successor(v)}), true, true
		}
	}
	switch {
	case found:
		return all, rewrite, nil
	case len(a.Versions) > 0:
		_, err := parseVersion(a.Versions[0])
		return nil, false, err
	}
	return []interval{{}}, false, nil // as in govulncheck, no range means every version
}

// boundary is an event with a parsed version.
type boundary struct {
	version      string
	start, fixed bool
}

func (r *osvRange) intervals() ([]interval, error) {
	if len(r.Events) == 0 {
		return []interval{{}}, nil
	}
	var bounds []boundary
	for _, e := range r.Events {
		text := e.Introduced + e.Fixed + e.LastAffected + e.Limit
		if text == "" || !slices.Contains([]string{e.Introduced, e.Fixed, e.LastAffected, e.Limit}, text) {
			return nil, errors.New("each event needs exactly one of introduced, fixed, last_affected and limit")
		}
		b := boundary{start: e.Introduced != "", fixed: e.Fixed != "" && !r.Database.NoFix}
		if e.Limit == "*" {
			continue
		}
		if e.Introduced != "0" {
			var err error
			if b.version, err = parseVersion(text); err != nil {
				return nil, err
			}
		}
		if e.LastAffected != "" {
			b.version = successor(b.version)
		}
		bounds = append(bounds, b)
	}
	slices.SortStableFunc(bounds, func(a, b boundary) int { return semver.Compare(a.version, b.version) })
	var list []interval
	open := false
	for _, b := range bounds {
		switch {
		case b.start && !open:
			list = append(list, interval{from: b.version})
		case !b.start && open:
			last := &list[len(list)-1]
			last.to, last.fixed = b.version, b.fixed
		}
		open = b.start
	}
	if len(list) == 0 {
		return nil, errors.New(`a range has no introduced event: add {"introduced": "0"}`)
	}
	return list, nil
}

// semverRanges returns intervals in the form that govulncheck reads.
func semverRanges(intervals []interval) []osvRange {
	ranges := make([]osvRange, len(intervals))
	for n, i := range intervals {
		r := &ranges[n]
		r.Type, r.Events = "SEMVER", []osvEvent{{Introduced: "0"}}
		if i.from != "" {
			r.Events[0].Introduced = i.from[1:]
		}
		if i.to != "" {
			r.Events = append(r.Events, osvEvent{Fixed: i.to[1:]})
			r.Database.NoFix = !i.fixed
		}
	}
	return ranges
}

// parseVersion returns a version of a record with the "v" prefix.
func parseVersion(text string) (string, error) {
	v := "v" + strings.TrimPrefix(strings.TrimPrefix(text, "v"), "go")
	if !semver.IsValid(v) || len(v) > 256 {
		return "", fmt.Errorf("%q is not a semantic version", short(text))
	}
	if semver.Build(v) == "" {
		v = semver.Canonical(v)
	}
	return v, nil
}

// successor returns the lowest version above v.
func successor(v string) string {
	v = semver.Canonical(v)
	if semver.Prerelease(v) != "" {
		return v + ".0"
	}
	prefix := semver.MajorMinor(v) + "."
	patch, _ := new(big.Int).SetString(v[len(prefix):], 10)
	return prefix + patch.Add(patch, big.NewInt(1)).String() + "-0"
}
