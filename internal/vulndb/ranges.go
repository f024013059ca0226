package vulndb

import (
	"encoding/json"
	"errors"
	"fmt"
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
		// Unreadable marks a range written by semverRanges that lacks a bound of the original.
		Unreadable bool `json:"ringmod_unreadable,omitempty"`
	} `json:"database_specific,omitzero"`
}

type osvEvent struct {
	Introduced   string `json:"introduced,omitempty"`
	Fixed        string `json:"fixed,omitempty"`
	LastAffected string `json:"last_affected,omitempty"`
	Limit        string `json:"limit,omitempty"`
}

// version returns the value of the event's only field.
func (e osvEvent) version() string { return e.Introduced + e.Fixed + e.LastAffected + e.Limit }

// isLoose reports whether the event's version is not a semantic version.
func (e osvEvent) isLoose() bool {
	_, ok := parseVersion(e.version())
	return !ok && e.Limit != "*"
}

// interval is the versions in [from, to). An empty bound is unbounded.
type interval struct {
	from, to string
	fixed    bool // the record names to as a fix
	// unreadable means that a bound could not be interpreted and is left open.
	unreadable bool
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
	found, commits, events := false, false, len(a.Versions)
	for _, r := range a.Ranges {
		if events += 1 + len(r.Events); events > maxEvents {
			break
		}
		switch r.Type {
		case "GIT":
			commits = commits || slices.ContainsFunc(r.Events, func(e osvEvent) bool { return e.Introduced != "0" })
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
			slices.ContainsFunc(r.Events, func(e osvEvent) bool { return e.LastAffected != "" || e.Limit != "" || e.isLoose() })
	}
	if events > maxEvents {
		return nil, false, fmt.Errorf("more than %d versions and range events", maxEvents)
	}
	rewrite = a.endAtLastKnown(all) || rewrite
	ranges := all
	for _, text := range a.Versions {
		// The list may also have tags that are not module versions.
		if i := locate(text); !i.unreadable && !contains(ranges, i.from) {
			all, found, rewrite = append(all, i), true, true
		}
	}
	switch {
	case found:
		return all, rewrite, nil
	case len(a.Versions) > 0:
		return []interval{{unreadable: true}}, true, nil
	}
	return []interval{{unreadable: commits}}, false, nil // as in govulncheck, no range means every version
}

// endAtLastKnown ends the open intervals where a GitHub advisory says that the affected versions end,
// and reports whether there were any. GitHub uses the field if it knows of no fixed release.
func (a *osvAffected) endAtLastKnown(intervals []interval) (ended bool) {
	var specific struct {
		Range string `json:"last_known_affected_version_range"`
	}
	if len(a.Database) == 0 || json.Unmarshal(a.Database, &specific) != nil {
		return false
	}
	_, bound, _ := strings.Cut(strings.ReplaceAll(specific.Range, " ", ""), "<")
	event := osvEvent{Limit: bound}
	if last, ok := strings.CutPrefix(bound, "="); ok {
		event = osvEvent{LastAffected: last}
	}
	to := new(osvRange).boundary(event).version // empty if there is no readable bound
	for n, i := range intervals {
		if i.to == "" && semver.Compare(i.from, to) < 0 {
			intervals[n].to, ended = to, true
		}
	}
	return ended
}

// boundary is an event with a parsed version.
type boundary struct {
	version      string
	start, fixed bool
	unreadable   bool
}

// boundary places an event. If its version is not a semantic version, the range gets wider rather
// than narrower, and the version is no fix, because the go command cannot select it.
func (r *osvRange) boundary(e osvEvent) boundary {
	if e.Introduced == "0" {
		return boundary{start: true}
	}
	at := locate(e.version())
	b := boundary{version: at.from, start: e.Introduced != "", unreadable: at.unreadable}
	switch {
	case b.start:
	case e.LastAffected != "", semver.Prerelease(at.from) == "-0" && e.isLoose():
		b.version = at.to
	default:
		b.fixed = e.Fixed != "" && !r.Database.NoFix && !e.isLoose()
	}
	return b
}

func (r *osvRange) intervals() ([]interval, error) {
	if len(r.Events) == 0 {
		return []interval{{}}, nil
	}
	for _, e := range r.Events {
		if text := e.version(); text == "" || !slices.Contains([]string{e.Introduced, e.Fixed, e.LastAffected, e.Limit}, text) {
			return nil, errors.New("each event needs exactly one of introduced, fixed, last_affected and limit")
		}
	}
	if slices.ContainsFunc(r.Events, osvEvent.isLoose) {
		return r.looseIntervals(), nil
	}
	var bounds []boundary
	for _, e := range r.Events {
		if e.Limit != "*" {
			bounds = append(bounds, r.boundary(e))
		}
	}
	slices.SortStableFunc(bounds, func(a, b boundary) int { return semver.Compare(a.version, b.version) })
	var list []interval
	open := false
	for _, b := range bounds {
		switch {
		case b.start && !open:
			list = append(list, interval{from: b.version, unreadable: r.Database.Unreadable})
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

// looseIntervals pairs the events in the order of the record, because inexact versions cannot be sorted.
func (r *osvRange) looseIntervals() []interval {
	var list []interval
	open := false
	for _, e := range r.Events {
		if e.Limit == "*" {
			continue
		}
		b := r.boundary(e)
		if b.start || !open {
			list = append(list, interval{})
		}
		last := &list[len(list)-1]
		if open = b.start; open {
			last.from = b.version
		} else {
			last.to, last.fixed = b.version, b.fixed
		}
		last.unreadable = last.unreadable || b.unreadable
	}
	return list
}

// semverRanges returns intervals in the form that govulncheck reads.
func semverRanges(intervals []interval) []osvRange {
	ranges := make([]osvRange, len(intervals))
	for n, i := range intervals {
		r := &ranges[n]
		r.Type, r.Events = "SEMVER", []osvEvent{{Introduced: "0"}}
		r.Database.Unreadable = i.unreadable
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
