package access

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/config/textfile"
)

const (
	minToken = 16 // characters: shorter ones can be guessed
	noToken  = "-"
	publish  = "publish=" // begins the fourth word
)

var errExposed = errors.New("it holds tokens and everybody on this machine may read it: take that right away (chmod o=) or write sha256:… in their place")

func parse(data []byte, exposed bool) (*table, error) {
	t := &table{readers: make(map[[sha256.Size]byte]rule)}
	n := 0
	for line := range bytes.Lines(textfile.Decode(data)) {
		n++
		fields := strings.Fields(string(line))
		if len(fields) == 0 || strings.HasPrefix(fields[0], "#") {
			continue
		}
		if end := slices.IndexFunc(fields, func(f string) bool { return strings.HasPrefix(f, "#") }); end > 2 {
			fields = fields[:end]
		}
		plain, err := t.add(fields)
		if err == nil && plain && exposed {
			return nil, errExposed
		}
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", n, err)
		}
	}
	if len(t.readers) == 0 && t.anyone.may == "" {
		return nil, errors.New("nobody may read anything: write a line with a name, a token and what it may read, such as *")
	}
	return t, nil
}

// add takes one line. plain: it holds a token as it is.
func (t *table) add(fields []string) (plain bool, err error) {
	publishes, may := "", len(fields) == 4 && strings.HasPrefix(fields[3], publish)
	if may {
		fields, publishes = fields[:3], strings.TrimPrefix(fields[3], publish)
	}
	if len(fields) != 3 {
		return false, fmt.Errorf("want 3 words, a name, a token and what it may read, not %d; commas and no spaces go between patterns", len(fields))
	}
	name, token := fields[0], textfile.Unquote(fields[1])
	if strings.HasPrefix(name, ";") || strings.HasPrefix(name, "//") || strings.IndexFunc(name, hidden) == 0 {
		return false, errors.New("a name cannot begin like that: # takes a line out")
	}
	r, err := ruleOf(name, token, fields[2])
	if err == nil && may {
		r.publishes, err = publisherOf(token, publishes)
	}
	if err != nil {
		return false, err
	}
	if token == noToken {
		if t.anyone.may != "" {
			return false, errors.New("a second line without a token: write all its patterns into one")
		}
		t.anyone = r
		return false, nil
	}
	sum, plain, err := sumOf(token)
	if err != nil {
		return false, err
	}
	if _, twice := t.readers[sum]; twice {
		return false, errors.New("a token that another line has: write all its patterns into one")
	}
	t.readers[sum] = r
	return plain, nil
}

// publisherOf reads what a token may publish.
func publisherOf(token, text string) (*rule, error) {
	may, not, err := patterns.Rule(text)
	switch {
	case token == noToken:
		return nil, errors.New("publishing takes a token: give one in place of -")
	case err != nil:
		return nil, fmt.Errorf("behind publish= must be patterns as in GOPRIVATE: %w", err)
	case may == "":
		return nil, errors.New("behind publish= are only patterns with a !: say what may be published as well")
	}
	return &rule{may: may, not: not}, nil
}

// hidden reports what no editor shows, such as the byte-order mark of a file that was
// appended to another.
func hidden(c rune) bool { return !unicode.IsPrint(c) }

// hashed matches what stands before the hash of a token.
var hashed = regexp.MustCompile(`^(?i)sha-?256[:=]`)

// sumOf returns the SHA-256 of a token, and whether it stood there as it is.
func sumOf(token string) (sum [sha256.Size]byte, plain bool, err error) {
	prefix := hashed.FindString(token)
	switch {
	case prefix != "":
		if b, err := hex.DecodeString(token[len(prefix):]); err != nil || copy(sum[:], b) != len(sum) || len(b) != len(sum) {
			return sum, false, errors.New("want 64 hexadecimal digits behind sha256:, as 'printf %s TOKEN | sha256sum' prints them")
		}
		return sum, false, nil
	case len(token) < minToken:
		return sum, true, fmt.Errorf("a token of %d characters can be guessed, want %d or more", len(token), minToken)
	case strings.ContainsFunc(token, hidden):
		return sum, true, errors.New("the token holds a character that cannot be seen: type or copy it anew")
	}
	return sha256.Sum256([]byte(token)), true, nil
}

// ruleOf reads what a token may read. Its errors cite only what is no token in the wrong
// place.
func ruleOf(name, token, text string) (rule, error) {
	may, not, err := patterns.Rule(text)
	if err == nil && may == "" {
		return rule{}, errors.New("only patterns with a !: say what may be read as well, such as *")
	}
	if err == nil {
		return rule{name: name, may: may, not: not}, nil
	}
	if _, other := patterns.Parse(token); other == nil || !strings.Contains(text, ".") {
		return rule{}, errors.New("the third word, behind name and token, must be patterns as in GOPRIVATE, such as git.example.com/team, or * for all")
	}
	return rule{}, fmt.Errorf("the third word must be patterns as in GOPRIVATE: %w", err)
}
