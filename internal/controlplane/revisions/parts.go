package revisions

import (
	"cmp"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Part is a setting that changes independently of the others.
type Part int

// The parts of a revision.
const (
	Tokens Part = iota
	Rules
	URLs
)

// Parts returns all parts.
func Parts() []Part { return []Part{Tokens, Rules, URLs} }

// Of returns the part's value in r. The URLs are one per line.
func (p Part) Of(r *revision) string {
	switch p {
	case Tokens:
		return r.GetTokens()
	case Rules:
		return r.GetRules()
	default:
		return strings.Join(r.GetUrls(), "\n")
	}
}

// Set records that r, a result of [History.Next], changes the part to a value in the form of Of.
func (p Part) Set(r *revision, value string) { p.set(r, value, r.GetId()) }

func (p Part) set(r *revision, value string, origin uint64) {
	switch p {
	case Tokens:
		r.Tokens, r.Origins.Tokens = value, origin
	case Rules:
		r.Rules, r.Origins.Rules = value, origin
	default:
		r.Urls, r.Origins.Urls = strings.Fields(value), origin
	}
}

// origin returns the ID of the revision that gave r its value of the part, or 0 if none has.
func (p Part) origin(r *revision) uint64 {
	switch origins := r.GetOrigins(); {
	case origins == nil:
		return r.GetId()
	case p == Tokens:
		return origins.GetTokens()
	case p == Rules:
		return origins.GetRules()
	default:
		return origins.GetUrls()
	}
}

// supersedes reports whether a's value of the part was set in the knowledge of b's.
func (p Part) supersedes(a, b *revision) bool {
	earlier := p.origin(b)
	return p.origin(a) != earlier && (earlier == 0 || slices.Contains(a.GetReplaces(), earlier))
}

// versions returns one head for each value of a part that no other head supersedes. More than one is a conflict.
func (h History) versions(p Part) (versions History) {
	heads := h.Heads()
	latest := sliceutil.Filter(heads, func(r *revision) bool {
		return !slices.ContainsFunc(heads, func(other *revision) bool { return p.supersedes(other, r) && !p.supersedes(r, other) })
	})
	if len(latest) == 0 { // three or more heads supersede each other in a cycle
		latest = heads
	}
	for _, r := range latest {
		if !slices.ContainsFunc(versions, func(other *revision) bool { return p.Of(other) == p.Of(r) }) {
			versions = append(versions, r)
		}
	}
	return versions
}

// Conflicts reports whether concurrent revisions have changed a part in different ways.
func (h History) Conflicts(p Part) bool { return len(h.versions(p)) > 1 }

// HasConflict reports whether any part conflicts.
func (h History) HasConflict() bool { return slices.ContainsFunc(Parts(), h.Conflicts) }

// IsMerged reports whether the content in force combines several revisions that do not conflict.
func (h History) IsMerged() bool { return len(h.Current()) > 1 && !h.HasConflict() }

// Effective returns the content in force, with the highest number.
func (h History) Effective() *revision {
	effective := &revision{Origins: &ringmodv1.SettingsOrigins{}}
	if len(h) == 0 {
		return effective
	}
	effective.Number = h.Heads()[0].GetNumber()
	for _, p := range Parts() {
		versions := h.versions(p)
		p.set(effective, p.combine(sliceutil.Map(versions, p.Of)), p.origin(versions[0]))
	}
	return effective
}

// combine returns the value that applies while the given ones, newest first, conflict.
// The removal of a file never wins.
func (p Part) combine(values []string) string {
	files := sliceutil.Filter(values, func(value string) bool { return value != "" })
	switch {
	case p == URLs:
		return values[0]
	case p == Tokens && len(files) > 1:
		return access.Intersect(files...)
	default:
		return cmp.Or(values...)
	}
}
