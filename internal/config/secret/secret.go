// Package secret recognizes text that a person or a template has put in the wrong place: a placeholder
// where a secret belongs, or a secret where a name belongs.
//
// Placeholders are refused, so their patterns must practically never match the output of a random generator.
package secret

import (
	"crypto/sha256"
	"errors"
	"regexp"
	"strings"

	"github.com/ringmod/ringmod/internal/config/textfile"
)

// ErrPlaceholder is wrapped by warnings about a value that was not filled in. 'ringmod check' treats them as errors.
var ErrPlaceholder = errors.New("is empty or a placeholder: replace it with the real value")

// ErrPassphrase is like ErrPlaceholder, for a private key that nobody can unlock.
var ErrPassphrase = errors.New("has a passphrase, so ssh cannot use it: remove that with 'ssh-keygen -p -f FILE', or use a key without one")

// references has the inline values that the credentials file rejects. A token is judged by its first characters, a password
// by its whole value.
var references = map[string]*regexp.Regexp{
	"token":    regexp.MustCompile(`^(/|~/|\$)`),
	"password": regexp.MustCompile(`^(~?/[\w.-]+/[\w./-]+|~/[\w.-]+|\$[A-Z_]+|\$\{\w+\})$`),
}

// LooksLikeReference reports whether the value of a field named token or password is probably a path or a variable.
// It also matches some random values, so a caller that refuses them must offer another way to supply one.
func LooksLikeReference(field, text string) bool {
	return references[field] != nil && references[field].MatchString(text)
}

var mayBePath = regexp.MustCompile(`(?i)^(@?\.\.?[/\\]|@~?/|[a-z]:[/\\]|file[:=])|\.(token|txt|secret|key|pat)$`)

// MayBePath reports whether text is like a relative or Windows path, or has a misspelled "file:" or a common file extension.
func MayBePath(text string) bool { return mayBePath.MatchString(text) }

// expansions are the ways in which shells and template languages refer to a variable or a command.
var expansions = []string{
	`\$\{.*\}`, `\$\(.*\)`, `\{\{.*\}\}`, `\(\([\w./-]+\)\)`, `#\{[\w.]+\}#?`, "`[\\w /.$-]+`", `<%.*%>`,
	`\$+([A-Z_][A-Z0-9_]*|[a-z_][a-z0-9_]*|[A-Za-z][a-z]+([A-Z][a-z]+)+)`,
	`%([A-Z_][A-Z0-9_]*|[a-z_][a-z0-9_]*)%`,
}

var (
	variable = regexp.MustCompile(`^([a-z0-9]+[-_.:])*((` + strings.Join(expansions, "|") + `)([-_.:][a-z0-9]+)*[-_.:]?)+$`)
	// bracketed matches a description such as <your token>. The text inside must not look random.
	bracketed = regexp.MustCompile(`^([a-z]+[-_])?(<+[\w .:/#-]+>+|\[+[\w .-]+\]+|\{[\w .-]+\}|%[\w.-]+%)$`)
	// source matches the prefixes with which other tools read a secret from elsewhere.
	source = regexp.MustCompile(`(?i)^(\$?env[:=]|file[:=]|(vault|secrets?|exec|ssm):|ref\+[a-z]+://|op://|arn:aws:)`)
	// rooted matches an absolute path. It needs a known directory, because base64 can also start with a slash.
	rooted    = regexp.MustCompile(`^(~|/(etc|home|mnt|opt|path|root|run|secrets?|srv|tmp|usr|Users|var|vault))/`)
	pathChars = regexp.MustCompile(`^[\w@~:=./\\-]+$`)
	// variableName matches the name of a variable without its value, as in CI_TOKEN, __CI_TOKEN__ or "CI_TOKEN=".
	variableName = regexp.MustCompile(`^(export +)?@?(([A-Z]+[0-9]?)?_)+(TOKEN|SECRET|PASSWORD|KEY)(_[A-Z]*[0-9]?)*@? *([=:] *(""|'')?)?$`)
	// request matches the lowercase letters of a text that asks to be replaced.
	request = regexp.MustCompile(`change(me|this)|replace(me|this|with)|placeholder|fillmein|(token|secret|password)(goes)?here|your[a-z]*(token|secret|password)`)
	// generic matches the lowercase letters of a text that has only words that anyone would try.
	generic = regexp.MustCompile(`^(access|api|auth|change|ci|client|default|dummy|example|fixme|hook|insert|key|me|my|password|real|redacted|replace|` +
		`ringmod|sample|secrets?|tbd|the|todo|token|value|web)+$`)
	masked     = regexp.MustCompile(`^([a-z]+[-_])?([xX-]{3,}|[0-]{8,}|\*{3,}|\.{3,})$`)
	nonLetters = regexp.MustCompile(`[^a-z]+`)
	manyDigits = regexp.MustCompile(`([0-9].*){5}`)
)

// unsetValues are what programs print for a variable that is not set, and what is left of an example that was copied unchanged.
var unsetValues = []string{"", " ", "\t", `""`, "''", "null", "nil", "<nil>", "None", "undefined", "<no value>", "Bearer", "Bearer ", "TOKEN", "$TOKEN", "changeme", "CHANGEME"}

// unsetHashes has the hashes of unsetValues, also with the line endings that echo adds.
var unsetHashes = func() map[[sha256.Size]byte]bool {
	hashes := make(map[[sha256.Size]byte]bool)
	for _, text := range unsetValues {
		for _, ending := range []string{"", "\n", "\r\n", " \r\n", "\r"} {
			hashes[sha256.Sum256([]byte(text+ending))] = true
		}
	}
	return hashes
}()

// IsUnsetHash reports whether sum is the hash of a variable that was not set.
func IsUnsetHash(sum [sha256.Size]byte) bool { return unsetHashes[sum] }

// IsVariable reports whether text refers to a variable or a command that nothing has expanded.
func IsVariable(text string) bool { return variable.MatchString(text) }

// IsPlaceholder reports whether text, which may be in quotes, stands for a secret instead of being one.
func IsPlaceholder(text string) bool {
	if IsVariable(text) { // backticks are also quotes
		return true
	}
	text = strings.TrimSpace(textfile.Unquote(text))
	switch {
	case IsUnsetHash(sha256.Sum256([]byte(text))), IsVariable(text), source.MatchString(text), variableName.MatchString(text), masked.MatchString(text):
		return true
	case LooksRandom(text):
		return false
	}
	isPath := (rooted.MatchString(text) || MayBePath(text)) && pathChars.MatchString(text)
	letters := nonLetters.ReplaceAllString(strings.ToLower(text), "")
	isGeneric := generic.MatchString(letters) && !manyDigits.MatchString(text)
	return isPath || isGeneric || bracketed.MatchString(text) || request.MatchString(letters)
}
