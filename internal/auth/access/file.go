package access

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"iter"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/config/secret"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/work/lru"
)

const (
	minToken = 16 // minimum length; shorter tokens can be guessed
	noToken  = "-"
	publish  = "publish="
	admin    = "admin"
	expires  = "expires="
)

var errWorldReadable = errors.New("the file contains plaintext tokens or secrets and is world-readable: run chmod o= on it, or replace the tokens with sha256: hashes")

var errOnlyExclusions = errors.New("module patterns have only exclusions (!): add a pattern to include, such as *")

func newTable() *table {
	return &table{readers: make(map[[sha256.Size]byte]identity), blocked: make(map[blockKey]bool), blockedClaims: make(map[string]map[string]bool)}
}

func startsComment(field string) bool { return strings.HasPrefix(field, "#") }

// splitLines yields the number and fields of each line that is neither blank nor a comment.
func splitLines(data []byte) iter.Seq2[int, []string] {
	return func(yield func(int, []string) bool) {
		n := 0
		for line := range bytes.Lines(textfile.Decode(data)) {
			n++
			fields := strings.Fields(string(line))
			if len(fields) == 0 || startsComment(fields[0]) {
				continue
			}
			if end := slices.IndexFunc(fields, startsComment); end > 2 {
				fields = fields[:end]
			}
			if !yield(n, fields) {
				return
			}
		}
	}
}

func parse(data []byte, worldReadable bool) (*table, error) {
	t := newTable()
	for n, fields := range splitLines(data) {
		plaintext, err := t.addLine(fields)
		if err == nil && plaintext && worldReadable {
			return nil, errWorldReadable
		}
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", n, err)
		}
		if field := unfilledField(fields); field != "" {
			t.unfilled = append(t.unfilled, fmt.Errorf("line %d: %s %w", n, field, secret.ErrPlaceholder))
		}
		if text := likelyMistake(fields); text != "" {
			t.warnings = append(t.warnings, fmt.Sprintf("line %d: %s", n, text))
		}
	}
	if err := t.checkSignIn(); err != nil {
		return nil, err
	}
	if t.signIn != nil {
		t.signIn.selection = t.selection()
		t.signIn.published = t.publishedPatterns()
	}
	if len(t.trusts) > 0 {
		t.verified = lru.New[[sha256.Size]byte, identity](maxVerified)
		return t, nil
	}
	if len(t.readers) == 0 && t.anonymous.read.Include == "" {
		return nil, errors.New("the file grants no access: add a line with a name, a token and module patterns, such as *")
	}
	return t, nil
}

// addLine parses one line into t, and reports whether the line has a plaintext token or secret.
func (t *table) addLine(fields []string) (plaintext bool, err error) {
	switch {
	case isSignIn(fields):
		plaintext, err = t.addSignIn(fields)
	case isBlock(fields):
		if len(fields) > 2 && strings.HasPrefix(fields[2], "#") {
			fields = fields[:2]
		}
		err = t.addBlock(fields)
	default:
		plaintext, err = t.add(fields)
	}
	if err == nil {
		t.lines = append(t.lines, newEntry(fields))
	}
	return plaintext, err
}

// add parses a line that grants access, and reports whether the line has a plaintext token.
func (t *table) add(fields []string) (plaintext bool, err error) {
	trusted := isTrust(fields)
	if !trusted && (len(fields) < 3 || slices.ContainsFunc(fields[3:], func(f string) bool { return !isGrant(f) })) {
		return false, fmt.Errorf("expected 3 fields (name, token, module patterns), found %d; separate patterns with commas and no spaces; only publish=, expires= and admin may follow", len(fields))
	}
	name, token := fields[0], textfile.Unquote(fields[1])
	if strings.HasPrefix(name, ";") || strings.HasPrefix(name, "//") || strings.IndexFunc(name, isInvisible) == 0 {
		return false, errors.New("name starts with an invalid character; use # to comment out a line")
	}
	if trusted {
		return false, t.addTrust(fields)
	}
	r, err := parseRule(name, token, fields[2])
	if err != nil {
		return false, err
	}
	for _, field := range fields[3:] {
		if token == noToken {
			return false, fmt.Errorf("%s requires a token: replace - with one", strings.SplitAfter(field, "=")[0])
		}
		if err := r.grant(field, parseSet); err != nil {
			return false, err
		}
	}
	if token == noToken {
		if t.anonymous.read.Include != "" {
			return false, errors.New("duplicate anonymous entry (-): combine the patterns on one line")
		}
		t.anonymous = r
		return false, nil
	}
	sum, plaintext, err := tokenHash(token)
	if err != nil {
		return false, err
	}
	if _, duplicate := t.readers[sum]; duplicate {
		return false, errors.New("duplicate token: combine the patterns on one line")
	}
	t.readers[sum] = identity{r}
	return plaintext, nil
}

func (t *table) addTrust(fields []string) error {
	line, err := parseTrust(fields, t.signIn)
	if err != nil {
		return err
	}
	for _, other := range t.trusts {
		if other.name == line.name && other.issuer != line.issuer {
			other.sharesName, line.sharesName = true, true
		}
	}
	t.trusts = append(t.trusts, line)
	if line.signIn != nil {
		t.people = append(t.people, line)
	}
	if !slices.Contains(t.issuers, line.issuer) {
		t.issuers = append(t.issuers, line.issuer)
	}
	return nil
}

func isGrant(field string) bool {
	return field == admin || strings.HasPrefix(field, publish) || strings.HasPrefix(field, expires)
}

// grant applies a field that follows the module patterns: admin, expires= or publish=.
func (r *rule) grant(field string, parsePatterns func(string) (patterns.Set, error)) error {
	if field == admin {
		if r.admin {
			return errors.New("duplicate admin: remove one")
		}
		r.admin = true
		return nil
	}
	if date, ok := strings.CutPrefix(field, expires); ok {
		return r.setExpiry(textfile.Unquote(date))
	}
	set, err := parsePatterns(strings.TrimPrefix(field, publish))
	switch {
	case r.publish.Include != "":
		return errors.New("duplicate publish=: separate its patterns with commas")
	case err != nil:
		return fmt.Errorf("publish= must list GOPRIVATE patterns: %w", err)
	case set.Include == "":
		return errors.New("publish= has only exclusions (!): add a pattern for the modules that may be published")
	}
	r.publish = set
	return nil
}

// setExpiry parses an RFC 3339 time or a date. A date is the rule's last valid day, in UTC.
func (r *rule) setExpiry(text string) (err error) {
	if !r.expires.IsZero() {
		return errors.New("duplicate expires=: remove one")
	}
	if r.expires, err = time.Parse(time.DateOnly, text); err == nil {
		r.expires = r.expires.AddDate(0, 0, 1)
	} else if r.expires, err = time.Parse(time.RFC3339, text); err != nil || r.expires.IsZero() {
		return errors.New("expires= must be a date or a time with a zone, such as 2030-01-31 or 2030-01-31T12:00:00Z")
	}
	return nil
}

// isInvisible detects characters such as a byte-order mark left by concatenating files.
func isInvisible(c rune) bool { return !unicode.IsPrint(c) }

var hashPrefix = regexp.MustCompile(`^(?i)sha-?256[:=]`)

// tokenHash returns the hash for a token field, and whether the field was plaintext.
func tokenHash(token string) (sum [sha256.Size]byte, plaintext bool, err error) {
	prefix := hashPrefix.FindString(token)
	switch {
	case prefix != "":
		if b, err := hex.DecodeString(token[len(prefix):]); err != nil || copy(sum[:], b) != len(sum) || len(b) != len(sum) {
			return sum, false, errors.New("sha256: must be followed by 64 hexadecimal digits, as printed by 'printf %s TOKEN | sha256sum'")
		}
		return sum, false, nil
	case len(token) < minToken:
		return sum, true, fmt.Errorf("token is too short: %d characters, minimum %d", len(token), minToken)
	case strings.ContainsFunc(token, isInvisible):
		return sum, true, errors.New("token contains an invisible character: retype it or copy it again")
	}
	return sha256.Sum256([]byte(token)), true, nil
}

// parseRule parses module patterns. Errors do not quote the input if it may be a misplaced token.
func parseRule(name, token, text string) (rule, error) {
	include, exclude, err := patterns.ParseRule(text)
	if err == nil && include == "" {
		return rule{}, errOnlyExclusions
	}
	if err == nil {
		return rule{name: name, read: patterns.Set{Include: include, Exclude: exclude}}, nil
	}
	if _, tokenErr := patterns.Parse(token); tokenErr == nil || !strings.Contains(text, ".") {
		return rule{}, errors.New("the third field, after name and token, must list GOPRIVATE patterns, such as git.example.com/team, or * for all")
	}
	return rule{}, fmt.Errorf("the third field must list GOPRIVATE patterns: %w", err)
}
