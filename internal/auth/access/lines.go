package access

import (
	"crypto/sha256"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/config/secret"
)

// Line is a line of a normalized token file that grants access.
type Line struct{ fields entry }

func entriesOf(normalized string) (all []entry) {
	for _, fields := range splitLines([]byte(normalized)) {
		if len(fields) > 1 {
			all = append(all, fields)
		}
	}
	return all
}

// Grants returns the lines that grant access in a result of Normalize.
func Grants(normalized string) (lines []Line) {
	for _, e := range entriesOf(normalized) {
		if len(e) > 2 && !isBlock(e) && !isSignIn(e) && e[1] != nobody[1] {
			lines = append(lines, Line{e})
		}
	}
	return lines
}

// Name returns the line's name, as it may be shown.
func (l Line) Name() string { return secret.ShownName(l.fields[0]) }

// Hash returns the hash of a static token. ok is false for other lines.
func (l Line) Hash() (sum [sha256.Size]byte, ok bool) {
	sum, plaintext, err := tokenHash(l.fields[1])
	return sum, err == nil && !plaintext
}

// Shown returns the line's fields without its secret: the name, the token, the patterns and any options.
func (l Line) Shown() []string { return strings.Fields(Redact(strings.Join(l.fields, " "))) }

// String returns the line as it is stored.
func (l Line) String() string { return format([]entry{l.fields}) }

// Without returns a result of Normalize without the static tokens that match. The result is never empty,
// because no token file would mean that public modules need no token.
func Without(normalized string, match func(sum [sha256.Size]byte) bool) string {
	kept := slices.DeleteFunc(entriesOf(normalized), func(e entry) bool {
		sum, isStatic := Line{e}.Hash()
		return isStatic && !isBlock(e) && match(sum)
	})
	if !slices.ContainsFunc(kept, func(e entry) bool { return !isBlock(e) }) {
		kept = slices.Insert(kept, 0, nobody)
	}
	return format(kept)
}

// With returns a result of Normalize, or "", with a further line.
func With(normalized string, l Line) string {
	return strings.Replace(normalized, format([]entry{nobody}), "", 1) + l.String()
}
