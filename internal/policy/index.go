package policy

import (
	"cmp"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/config/patterns"
)

const wildcards = `*?[]\`

// pattern is one module pattern of a rule.
type pattern struct {
	rule        *rule
	order       int // the rule's position
	text, lower string
	exclude     bool
}

func isCatchAll(pattern string) bool { return strings.Trim(pattern, "*./") == "" }

// index finds the patterns that may match a path. A pattern is filed under the literal text before
// its first wildcard or, if it starts with one, under the literal end of its host.
type index struct{ prefixes, hostSuffixes affixes }

type affixes struct {
	patterns map[string][]*pattern
	lengths  []int // of the keys, ascending
}

func (a *affixes) add(key string, p *pattern) {
	if a.patterns == nil {
		a.patterns = map[string][]*pattern{}
	}
	a.patterns[key] = append(a.patterns[key], p)
	if i, found := slices.BinarySearch(a.lengths, len(key)); !found {
		a.lengths = slices.Insert(a.lengths, i, len(key))
	}
}

func (x *index) add(r *rule, order int) {
	for n, text := range slices.Concat(r.include, r.exclude) {
		p := &pattern{rule: r, order: order, text: text, lower: strings.ToLower(text), exclude: n >= len(r.include)}
		switch i := strings.IndexAny(p.lower, wildcards); {
		case i < 0:
			x.prefixes.add(p.lower, p)
		case i > 0:
			x.prefixes.add(p.lower[:i], p)
		default:
			host, _, _ := strings.Cut(p.lower, "/")
			x.hostSuffixes.add(host[strings.LastIndexAny(host, wildcards)+1:], p)
		}
	}
}

// candidates appends the patterns that may match a lowercase path.
func (x *index) candidates(found []*pattern, path string) []*pattern {
	for _, n := range x.prefixes.lengths {
		if n > len(path) {
			break
		}
		found = append(found, x.prefixes.patterns[path[:n]]...)
	}
	host, _, _ := strings.Cut(path, "/")
	for _, n := range x.hostSuffixes.lengths {
		if n > len(host) {
			break
		}
		found = append(found, x.hostSuffixes.patterns[host[len(host)-n:]]...)
	}
	return found
}

// Module holds the rules and exceptions that can apply to one module.
type Module struct {
	path    string
	matches []match // in the order of Rules.rules
	bounds  bounds
}

// match is a rule whose patterns select a module.
type match struct {
	*rule
	pattern string // the longest one that matches
	exact   bool   // the path itself matches, not only its alias
	named   bool   // a pattern other than a catch-all matches
}

// For returns the rules that can apply to a module.
func (r *Rules) For(path string) Module {
	m := Module{path: path}
	if r == nil {
		return m
	}
	m.bounds = r.bounds
	lower, alias := strings.ToLower(path), patterns.Alias(path)
	found := r.index.candidates(make([]*pattern, 0, 16), lower)
	if alias != lower {
		found = r.index.candidates(found, alias)
	}
	slices.SortFunc(found, func(a, b *pattern) int { return cmp.Compare(a.order, b.order) })
	for len(found) > 0 {
		current, excluded := match{rule: found[0].rule}, false
		for ; len(found) > 0 && found[0].rule == current.rule; found = found[1:] {
			p := found[0]
			exact := p.text == "*" || module.MatchPrefixPatterns(p.text, path)
			switch {
			case !exact && !module.MatchPrefixPatterns(p.lower, alias):
			case p.exclude:
				excluded = true
			default:
				current.exact = current.exact || exact
				current.named = current.named || !isCatchAll(p.text)
				if len(p.text) > len(current.pattern) {
					current.pattern = p.text
				}
			}
		}
		if current.pattern != "" && !excluded {
			m.matches = append(m.matches, current)
		}
	}
	return m
}

// Empty reports whether no rule affects [Module.Decide]. Facts.MinAge can still deny the module's versions.
func (m Module) Empty() bool { return !slices.ContainsFunc(m.matches, match.affectsDecide) }
