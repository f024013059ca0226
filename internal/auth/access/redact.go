package access

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/config/secret"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/sliceutil"
)

const (
	shortHash   = len(hashField) + 8
	hiddenValue = "=(hidden)"
)

var (
	shortenedHash = regexp.MustCompile(`sha256:([0-9a-f]{8})(\.\.\.|…)`)
	// A padded hash stands for a shortened one while a file is parsed. Its end makes it unique.
	paddedHash = regexp.MustCompile(`sha256:([0-9a-f]{8})0{47}1[0-9a-f]{8}`)
)

// Redact hides the secrets and the names that look like tokens, and shortens the hashes, in lines that Normalize returned.
func Redact(normalized string) string {
	lines := strings.Split(normalized, "\n")
	for n, line := range lines {
		fields := strings.Split(line, " ")
		fields[0] = secret.ShownName(fields[0])
		for i, field := range fields {
			if name, _, ok := strings.Cut(field, "="); ok && isSecretField(name) {
				fields[i] = name + hiddenValue
			} else if strings.HasPrefix(field, hashField) && len(field) > shortHash {
				fields[i] = field[:shortHash] + "..."
			}
		}
		lines[n] = strings.Join(fields, " ")
	}
	return strings.Join(lines, "\n")
}

// Redacted is a token file in which parts of the output of Redact may stand for secrets.
type Redacted string

// HasRedactions reports whether the file has a shortened hash or a hidden value.
func (r Redacted) HasRedactions() bool {
	return shortenedHash.MatchString(string(r)) || strings.Contains(string(r), hiddenValue)
}

// Normalize is like [Vet] followed by [Normalize], and keeps the redactions.
func (r Redacted) Normalize() (Redacted, error) {
	const secretValue = "=Zq8Kx3Vw7Tn2Lp5Rd9Hs4Bm6" // passes for a secret
	n := 0
	text := shortenedHash.ReplaceAllStringFunc(string(textfile.Decode([]byte(r))), func(hash string) string {
		n++
		return fmt.Sprintf("%s%047d1%08x", hash[:shortHash], 0, n)
	})
	text = strings.ReplaceAll(text, hiddenValue, secretValue)
	if _, err := Vet([]byte(text), ""); err != nil { // first, because a hash hides a placeholder
		return "", err
	}
	text, err := Normalize([]byte(text))
	return Redacted(strings.ReplaceAll(paddedHash.ReplaceAllString(text, "sha256:$1..."), secretValue, hiddenValue)), err
}

// Resolve replaces the redactions in a result of Normalize with what they stand for in the normalized file current.
func (r Redacted) Resolve(current string) (string, error) {
	if !r.HasRedactions() {
		return string(r), nil
	}
	known := make(map[string][]entry) // by the redacted second field
	for _, e := range entriesOf(current) {
		key := Redact(e[0] + " " + e[1])
		key = key[strings.Index(key, " ")+1:]
		known[key] = append(known[key], e)
	}
	lines := entriesOf(string(r))
	for _, e := range lines {
		if err := e.resolve(known[e[1]]); err != nil {
			return "", fmt.Errorf("the line %s: %w; run 'ringmod settings show' again, or write the secret itself", secret.ShownName(e[0]), err)
		}
	}
	return Normalize([]byte(format(lines)))
}

// resolve restores e from the current lines whose second field is shown as its own.
func (e entry) resolve(candidates []entry) error {
	named := sliceutil.Filter(candidates, func(c entry) bool { return secret.ShownName(c[0]) == e[0] })
	if len(named) > 0 {
		candidates, e[0] = named, named[0][0]
	}
	if shortenedHash.MatchString(e[1]) {
		if len(candidates) != 1 {
			return fmt.Errorf("%s matches %d of the current tokens", e[1], len(candidates))
		}
		e[1] = candidates[0][1]
	}
	for i, field := range e {
		name, isHidden := strings.CutSuffix(field, hiddenValue)
		if !isHidden || !isSecretField(name) {
			continue
		}
		fields := slices.Concat(named...)
		at := slices.IndexFunc(fields, func(f string) bool { return strings.HasPrefix(f, name+"=") })
		if at < 0 {
			return fmt.Errorf("the current settings have no %s for this provider", name)
		}
		e[i] = fields[at]
	}
	return nil
}
