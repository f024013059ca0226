package access

import (
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/sliceutil"
)

// salvage returns the table that applies while the token file has an error. It grants nothing that the last valid
// table did not, and obeys the revocations and blocks that the invalid file clearly has.
func salvage(valid *table, data []byte) *table {
	d := readDraft(data)
	present := meanings(d.lines)
	var kept []entry
	for _, e := range valid.lines {
		switch {
		case isBlock(e):
		case present[e.meaning()]:
			kept = append(kept, e)
		case isTrust(e): // it has no secret by which to recognize it after an edit
		case d.mistyped[e[1]]:
			kept = append(kept, e)
		default:
			if common := commonRule(valid.ruleFor(e[1]), d.ruleFor(e[1])); common.read.Include != "" {
				kept = append(kept, common.entry(e[1]))
			}
		}
	}
	blocks := sliceutil.Filter(slices.Concat(valid.lines, d.lines), func(e entry) bool { return isBlock(e) })
	t, err := parse([]byte(formatValid(kept, sliceutil.UniqueBy(blocks, entry.meaning))), false)
	if err != nil {
		return newTable()
	}
	t.lines = slices.DeleteFunc(t.lines, func(e entry) bool { return slices.Equal(e, nobody) })
	return t
}

// draft is a token file with errors.
type draft struct {
	*table // of the valid lines

	// mistyped has each field of the other lines that may be a token, in the form that it has in an entry.
	mistyped map[string]bool
}

func readDraft(data []byte) draft {
	d := draft{table: newTable(), mistyped: make(map[string]bool)}
	for _, fields := range splitLines(data) {
		if _, err := d.addLine(fields); err == nil || isForeignComment(fields[0]) {
			continue
		}
		for i, field := range fields {
			if startsComment(field) {
				break
			}
			token := textfile.Unquote(field)
			if sum, _, err := tokenHash(token); err == nil {
				d.mistyped[formatHash(sum)] = true
			} else if token == noToken && i == 1 {
				d.mistyped[noToken] = true
			}
		}
	}
	return d
}

// isForeignComment reports whether an invalid line starts like a comment of another format, such as ; or //.
func isForeignComment(first string) bool {
	c, _ := utf8.DecodeRuneInString(first)
	return unicode.IsPunct(c) || unicode.IsSymbol(c) || strings.EqualFold(first, "rem")
}

// ruleFor returns the rule for the token field of an entry, or the zero rule.
func (t *table) ruleFor(token string) rule {
	if token == noToken {
		return t.anonymous
	}
	sum, _, _ := tokenHash(token)
	if id := t.readers[sum]; len(id) > 0 {
		return id[0]
	}
	return rule{}
}

// commonRule returns a rule with the name of a that grants only what both rules do.
func commonRule(a, b rule) rule {
	common := rule{name: a.name, read: commonSet(a.read, b.read), publish: commonSet(a.publish, b.publish), admin: a.admin && b.admin, expires: a.expires}
	if a.expires.IsZero() || (!b.expires.IsZero() && b.expires.Before(a.expires)) {
		common.expires = b.expires
	}
	return common
}

// commonSet returns a subset of both sets. It omits patterns that overlap only in part.
func commonSet(a, b patterns.Set) patterns.Set {
	within := func(inner, outer patterns.Set) []string {
		return sliceutil.Filter(splitPatterns(inner.Include), func(pattern string) bool {
			// Matching treats the pattern as a path, so ? and [...] could match a wildcard that stands for more.
			covers := func(wider string) bool {
				return wider == pattern || (!strings.ContainsAny(wider, "?[") && patterns.Set{Include: wider}.Match(pattern))
			}
			return slices.ContainsFunc(splitPatterns(outer.Include), covers)
		})
	}
	return patterns.Set{
		Include: strings.Join(sliceutil.Unique(append(within(a, b), within(b, a)...)), ","),
		Exclude: strings.Join(sliceutil.Unique(splitPatterns(a.Exclude+","+b.Exclude)), ","),
	}
}

func splitPatterns(list string) []string {
	return strings.FieldsFunc(list, func(c rune) bool { return c == ',' })
}

// entry returns the line that gives r to a token, which is a hash or noToken.
func (r *rule) entry(token string) entry {
	formatSet := func(s patterns.Set) string {
		return strings.Join(append([]string{s.Include}, splitPatterns(s.Exclude)...), ",!")
	}
	e := entry{r.name, token, formatSet(r.read)}
	if r.publish.Include != "" {
		e = append(e, publish+formatSet(r.publish))
	}
	if !r.expires.IsZero() {
		e = append(e, expires+r.expires.Format(time.RFC3339))
	}
	if r.admin {
		e = append(e, admin)
	}
	return e
}
