package access

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/config/secret"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/sliceutil"
)

// foreignListSyntax has the characters with which other formats write lists.
const foreignListSyntax = ";[]{}<>"

var joinedBlocks = regexp.MustCompile(`,(email|sub|claim\.[^,=]+)=`)

// Warnings describes the lines of a token file that are valid, but probably not what their author meant.
// It returns nil for an invalid file, and leaves placeholders to [Vet].
func Warnings(data []byte) []string {
	if t, err := parse(data, false); err == nil {
		return t.warnings
	}
	return nil
}

// Vet checks a token file that is about to be installed, before or after Normalize. It fails if the file is invalid,
// or has a placeholder in place of a secret; gateways load such a file, but accept no placeholder as a token. The warnings are in addition
// to those of [Warnings], and concern the modules that match the patterns in private.
func Vet(data []byte, private string) (warnings []string, _ error) {
	t, err := parse(data, false)
	if err != nil {
		return nil, err
	}
	if text := t.exposure(private); text != "" {
		warnings = append(warnings, text)
	}
	return warnings, cmp.Or(t.unfilled...)
}

// exposure returns a warning if the file has tokens, but private modules can be read without one, or "".
func (t *table) exposure(private string) string {
	if t.isOnlyAnonymous() {
		return ""
	}
	exposed := slices.DeleteFunc(strings.Split(private, ","), func(pattern string) bool { return !t.anonymous.read.Overlaps(pattern) })
	if len(exposed) == 0 {
		return ""
	}
	exposed = sliceutil.Unique(exposed)
	return fmt.Sprintf("the anonymous line (-) lets anyone download private modules that match %s: unless that is intended, add ,!%s to its patterns",
		strings.Join(exposed, ","), strings.Join(exposed, ",!"))
}

// logExposure logs the table's exposure unless it is last, and returns the value of last for the next call.
func (l *List) logExposure(ctx context.Context, t *table, last string) string {
	if l.cfg.Private == nil || t == noFile || t.anonymous.read.Include == "" {
		return ""
	}
	limited, cancel := context.WithTimeout(ctx, keyRefreshInterval)
	defer cancel()
	private, err := l.cfg.Private(limited)
	if err != nil {
		return last
	}
	text := t.exposure(private)
	if text != "" && text != last {
		l.cfg.OIDC.Logger.WarnContext(ctx, "the token file may have a mistake", "err", text)
	}
	return text
}

// unfilledField names the field of a valid line that is a placeholder, or returns "".
func unfilledField(fields []string) string {
	if isSignIn(fields) || isBlock(fields) {
		for _, field := range fields[1:] {
			if strings.HasPrefix(field, "#") {
				break
			}
			name, value, _ := strings.Cut(field, "=")
			unfilledSecret := isSecretField(name) && secret.IsPlaceholder(value)
			unfilledBlock := isBlock(fields) && slices.ContainsFunc(strings.Split(textfile.Unquote(value), ","), secret.IsVariable)
			if unfilledSecret || unfilledBlock {
				return "the value of " + name + "="
			}
		}
		return ""
	}
	token := textfile.Unquote(fields[1])
	if isTrust(fields) || token == noToken {
		return ""
	}
	switch sum, plaintext, _ := tokenHash(token); {
	case plaintext && secret.IsPlaceholder(token):
		return "the token"
	case secret.IsUnsetHash(sum):
		return "the token that was hashed"
	}
	return ""
}

// likelyMistake returns a warning about a valid line, or "".
func likelyMistake(fields []string) string {
	switch {
	case isBlock(fields) && slices.ContainsFunc(fields[1:], joinedBlocks.MatchString):
		return "the text after a comma is matched as a value: separate email=, sub= and claim.NAME= with spaces"
	case isSignIn(fields), isBlock(fields):
		return ""
	case secret.LooksRandom(fields[0]):
		return "the name looks like a token, so it is shown as " + secret.ShownName(fields[0]) +
			": write the name first and the token second, and replace a token that was in the first field"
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
