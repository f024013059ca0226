package access

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/ringmod/ringmod/internal/config/secret"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
)

const hashField = "sha256:"

// nobody is a valid line that grants nothing, because no token with its hash is known.
var nobody = entry{"nobody", hashField + strings.Repeat("0", 2*sha256.Size), "nobody.invalid"}

// entry is the fields of a valid line, with a hash instead of a token.
type entry []string

func newEntry(fields []string) entry {
	e := entry(slices.Clone(fields))
	e[1] = textfile.Unquote(e[1])
	if !isTrust(fields) && !isBlock(fields) && e[1] != noToken {
		sum, _, _ := tokenHash(e[1])
		e[1] = formatHash(sum)
	}
	return e
}

func formatHash(sum [sha256.Size]byte) string { return fmt.Sprintf("%s%x", hashField, sum) }

func (e entry) isForPeople() bool {
	hasAudience := func(field string) bool {
		value, ok := strings.CutPrefix(field, audienceField)
		return ok && textfile.Unquote(value) != ""
	}
	return isTrust(e) && !isSignIn(e) && !slices.ContainsFunc(e[2:], hasAudience)
}

// meaning is equal for entries that differ only in quotes, or in the order of fields or list elements.
func (e entry) meaning() string {
	fields := sliceutil.Map(e[2:], func(field string) string {
		name := field[:strings.Index(field, "=")+1]
		values := strings.Split(textfile.Unquote(field[len(name):]), ",")
		slices.Sort(values)
		return name + strings.Join(values, ",")
	})
	if isSignIn(e) || isBlock(e) {
		slices.Sort(fields)
	} else {
		slices.Sort(fields[1:]) // after the patterns
	}
	return e[0] + " " + e[1] + " " + strings.Join(fields, " ")
}

func meanings(entries []entry) map[string]bool {
	set := make(map[string]bool, len(entries))
	for _, e := range entries {
		set[e.meaning()] = true
	}
	return set
}

func format(entries []entry) string {
	return strings.Join(sliceutil.Map(entries, func(e entry) string { return strings.Join(e, " ") + "\n" }), "")
}

// hash identifies the table's entries, in any order. It is empty only for noFile.
func (t *table) hash() string {
	if t == noFile {
		return ""
	}
	lines := sliceutil.Map(t.lines, entry.meaning)
	slices.Sort(lines)
	return fmt.Sprintf("%.8x", sha256.Sum256([]byte(strings.Join(slices.Compact(lines), "\n"))))
}

// namesNotIn lists, for the log, the entries that other lacks.
func (t *table) namesNotIn(other *table) string {
	const maxText = 2000
	var names []string
	known := meanings(other.lines)
	for _, e := range t.lines {
		switch {
		case known[e.meaning()]:
		case isBlock(e):
			names = append(names, strings.Join(e, " "))
		case slices.Contains(e[3:], admin):
			names = append(names, secret.ShownName(e[0])+" (admin)")
		default:
			names = append(names, secret.ShownName(e[0]))
		}
	}
	return textfmt.Line(strings.Join(names, ", "), maxText)
}

// Normalize validates a token file, and returns it with hashed tokens, without comments, and with one entry per line.
// It is idempotent. The result still has the secrets of the sign-in line.
func Normalize(data []byte) (string, error) {
	t, err := parse(data, false)
	if err != nil {
		return "", err
	}
	text := format(t.lines)
	switch {
	case len(text) > maxFile:
		return "", fmt.Errorf("with hashed tokens, the file is larger than %d MiB", maxFile>>20)
	case !utf8.ValidString(text) || strings.Contains(text, "\x00"):
		return "", errors.New("the file is not valid text: save it as UTF-8")
	}
	return text, nil
}

// StaticTokens yields the name, as it may be shown, and the hash of each static token in lines that Normalize returned.
func StaticTokens(normalized string) iter.Seq2[string, [sha256.Size]byte] {
	return func(yield func(string, [sha256.Size]byte) bool) {
		for _, fields := range splitLines([]byte(normalized)) {
			if len(fields) < 2 || !strings.HasPrefix(fields[1], hashField) || fields[1] == nobody[1] {
				continue
			}
			if sum, _, err := tokenHash(fields[1]); err == nil && !yield(secret.ShownName(fields[0]), sum) {
				return
			}
		}
	}
}

// Intersect returns a valid token file with the grants that are in all of the files, and the blocks of any.
// An empty file stands for none and restricts nothing; an invalid one grants nothing. The result is never empty.
func Intersect(normalized ...string) string {
	var grants, blocks []entry
	for i, text := range slices.DeleteFunc(slices.Clone(normalized), func(text string) bool { return text == "" }) {
		var lines []entry
		if t, err := parse([]byte(text), false); err == nil {
			lines = t.lines
		}
		if i == 0 {
			grants = slices.Clone(lines)
		}
		present, blocked := meanings(lines), meanings(blocks)
		grants = slices.DeleteFunc(grants, func(e entry) bool { return isBlock(e) || !present[e.meaning()] })
		blocks = append(blocks, slices.DeleteFunc(lines, func(e entry) bool { return !isBlock(e) || blocked[e.meaning()] })...)
	}
	return formatValid(grants, blocks)
}

// formatValid returns a valid token file with some of the grants of another, and with blocks. It may modify grants.
func formatValid(grants, blocks []entry) string {
	hasSignIn := slices.ContainsFunc(grants, func(e entry) bool { return isSignIn(e) })
	if !hasSignIn || !slices.ContainsFunc(grants, entry.isForPeople) { // each is invalid without the other
		grants = slices.DeleteFunc(grants, func(e entry) bool { return isSignIn(e) || e.isForPeople() })
	}
	if len(grants) == 0 {
		grants = []entry{nobody}
	}
	return format(append(grants, blocks...))
}
