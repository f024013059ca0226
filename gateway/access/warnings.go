package access

import (
	"strings"

	"github.com/ringmod/ringmod/internal/config/textfile"
)

// foreignListSyntax has the characters with which other formats write lists.
const foreignListSyntax = ";[]{}<>"

// Warnings describes the lines of a token file that are valid, but probably not what their author meant.
// It returns nil for an invalid file.
func Warnings(data []byte) []string {
	if t, err := parse(data, false); err == nil {
		return t.warnings
	}
	return nil
}

// likelyMistake returns a warning about a valid line, or "".
func likelyMistake(fields []string) string {
	switch {
	case isSignIn(fields), isBlock(fields):
		return ""
	case strings.EqualFold(fields[0], blockName):
		return "this line has module patterns, so it grants access to a token named block: " + errBlockSyntax.Error()
	}
	for _, field := range fields[3:] {
		name, value, _ := strings.Cut(field, "=")
		separators := foreignListSyntax + "|"
		if strings.HasPrefix(field, claimField) {
			separators = ";[]" // subjects contain the others
		}
		if !isGrant(field) && name+"=" != audienceField && strings.ContainsAny(textfile.Unquote(value), separators) {
			return field + " is matched literally: separate values with commas, without brackets"
		}
	}
	return ""
}
