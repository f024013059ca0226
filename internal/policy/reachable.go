package policy

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/config/patterns"
)

// checkBudget bounds the comparisons between patterns in one file, which are quadratic in the worst
// case. Entries past the budget are assumed to be reachable.
const checkBudget = 2_000_000

// checkReachable returns an error if r, or one of its patterns, can never apply. The index holds
// the earlier rules. The check is conservative: it accepts what it cannot prove unreachable.
func (x *index) checkReachable(r *rule, budget *int) error {
	if err := r.checkPatterns(budget); err != nil || r.exception {
		return err
	}
	var by *rule
	for p, e := range r.effects {
		if e == unset {
			continue
		}
		for _, text := range r.include {
			earlier := x.shadowing(r, text, property(p), budget)
			if earlier == nil {
				return nil
			}
			if by == nil || earlier.line < by.line {
				by = earlier
			}
		}
	}
	return fmt.Errorf("the rule never applies, because the rule in line %d matches first: move it above that rule, or remove it", by.line)
}

// checkPatterns finds patterns that the rule's own exclusions or versions contradict.
func (r *rule) checkPatterns(budget *int) error {
	for _, text := range r.include {
		if _, suffix, _ := module.SplitPathVersion(text); suffix != "" && r.versions != nil && isLiteral(text) {
			major := module.PathMajorPrefix(suffix)
			// gopkg.in/NAME.v1 also has v0.0.0 pseudo-versions.
			i, err := parseVersion(major, false)
			if err == nil && major != "v1" && slices.Equal(r.versions.minus(versionSet{i}), r.versions) {
				return fmt.Errorf("%s has only %s versions, and versions matches none of them: correct the path or the versions", text, major)
			}
		}
		if *budget -= len(r.exclude); *budget < 0 {
			continue
		}
		if i := slices.IndexFunc(r.exclude, func(e string) bool { return covers(strings.ToLower(e), strings.ToLower(text)) }); i >= 0 {
			return fmt.Errorf("!%s excludes everything that %s matches: remove one of them", r.exclude[i], text)
		}
	}
	for _, e := range r.exclude {
		if *budget -= len(r.include); *budget >= 0 && !slices.ContainsFunc(r.include, func(text string) bool { return mayOverlap(e, text) }) {
			return fmt.Errorf("!%s excludes nothing that the other patterns match: correct or remove it", e)
		}
	}
	return nil
}

// shadowing returns the first of the earlier rules that together decide a property for everything
// that r selects with one pattern, or nil.
func (x *index) shadowing(r *rule, text string, p property, budget *int) (first *rule) {
	if *budget < 0 {
		return nil
	}
	var decided []interval
	for _, c := range x.candidates(nil, strings.ToLower(text)) {
		earlier := c.rule
		*budget -= 1 + len(earlier.exclude) + len(earlier.versions)
		switch {
		case c.exclude, earlier.effects[p] == unset, earlier.dryRun && !r.dryRun:
		case earlier.versions != nil && earlier.goVersions != (text == toolchainModule):
		case !covers(c.text, text) && (earlier.effects[p] == permit || !covers(c.lower, strings.ToLower(text))):
		case slices.ContainsFunc(earlier.exclude, func(e string) bool { return mayOverlap(e, text) }):
		default:
			decided = append(decided, earlier.versionSet()...)
			if first == nil || earlier.line < first.line {
				first = earlier
			}
		}
	}
	if first == nil || len(r.versionSet().minus(decided)) > 0 {
		return nil
	}
	return first
}

func (r *rule) versionSet() versionSet {
	if r.versions == nil {
		return allVersions
	}
	return r.versions
}

func isLiteral(pattern string) bool { return !strings.ContainsAny(pattern, wildcards) }

// covers reports whether pattern a certainly matches every path that pattern b matches.
func covers(a, b string) bool {
	// If * is the only wildcard in a, only a * can match the wildcards of b, read as plain text.
	if isLiteral(b) || !strings.ContainsAny(a, `?[\`) && !strings.ContainsAny(b, `[\`) {
		return module.MatchPrefixPatterns(a, b)
	}
	return a == "*" || strings.HasPrefix(b+"/", a+"/")
}

// mayOverlap reports whether two patterns may match the same path or aliases of it.
func mayOverlap(a, b string) bool {
	for a != "" && b != "" {
		var x, y string
		x, a, _ = strings.Cut(a, "/")
		y, b, _ = strings.Cut(b, "/")
		if !isLiteral(y) {
			x, y = y, x
		}
		if !isLiteral(y) {
			continue
		}
		if isLiteral(x) {
			x = patterns.Alias(x)
		}
		x, y = strings.ToLower(x), patterns.Alias(y)
		matches, _ := path.Match(x, y)
		matchesGit, _ := path.Match(x, y+".git")
		if !matches && !matchesGit {
			return false
		}
	}
	return true
}
