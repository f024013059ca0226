// Package patterns parses and validates lists of module patterns.
//
// The syntax is that of GOPRIVATE. module.MatchPrefixPatterns silently ignores a pattern that
// cannot match, such as one with a space, or with an uppercase letter or a port in its host, which
// would expose the modules that it was meant to protect. All user-supplied patterns therefore pass
// through this package. It normalizes unambiguous input, rejects patterns that cannot match with a
// suggested spelling, and never changes the meaning of a valid pattern.
package patterns

import (
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/config/textfile"
)

// none is the word of the go command for a list that matches nothing.
const none = "none"

// Parse returns a list for module.MatchPrefixPatterns. White space and ; separate as
// commas do. Quotes, the scheme, user and port of a URL, a slash or /... at the end and
// capitals in a host are taken off. Its errors are one line and hold no password.
func Parse(text string) (string, error) {
	var list []string
	for _, word := range split(text) {
		p, ok := normalizeURL(word)
		if !ok {
			return "", invalidPatternError(word)
		}
		list = append(list, gitVariants(p)...)
	}
	return join(list), nil
}

// Rule reads what a reader may read, a list in which ! takes out what the pattern behind
// it matches. It is stricter than Parse: what is no pattern, such as a URL, is refused,
// and so is a comma without a pattern on both sides.
func ParseRule(text string) (include, exclude string, err error) {
	if emptyElement.MatchString(textfile.Unquote(text)) {
		return "", "", errors.New("empty pattern next to a comma")
	}
	var in, out []string
	for _, word := range split(text) {
		pattern, negated := strings.CutPrefix(word, "!")
		found, err := ParseOne(pattern)
		switch corrected, ok := normalize(strings.TrimLeft(pattern, `-!\`)); {
		case err != nil && ok:
			return "", "", fmt.Errorf("%q: write !%s", word, corrected)
		case err != nil && negated:
			return "", "", fmt.Errorf("after !: %w", err)
		case err != nil:
			return "", "", err
		case negated:
			out = append(out, found...)
		default:
			in = append(in, found...)
		}
	}
	return join(in), join(out), nil
}

// gap matches a separator at an end of a list or beside another one.
var emptyElement = regexp.MustCompile(`(^|[,;])([,;]|$)`)

// One reads a single pattern that is a key, as strictly as Rule does. It returns each
// spelling of it.
func ParseOne(text string) ([]string, error) {
	p, ok := normalize(text)
	if !ok {
		return nil, invalidPatternError(text)
	}
	return gitVariants(p), nil
}

// Strict is like One, but it rejects a pattern that needs normalizing, and the word none.
func ParseStrict(text string) ([]string, error) {
	p, ok := normalize(text)
	switch {
	case p == none:
		return nil, fmt.Errorf("%q matches no module: remove it", text)
	case ok && p != text:
		return nil, fmt.Errorf("%q cannot match any module path: write %s", abbreviate(text), abbreviate(p))
	}
	return ParseOne(text)
}

// split returns the patterns of a list as they are written. What lies between two commas
// and matches something stays whole: its white space is part of a class. Brackets around
// the whole are those of a JSON list, as a class no path matches them.
func split(list string) (words []string) {
	list = textfile.Unquote(strings.TrimFunc(list, isSeparator))
	if inner := strings.TrimPrefix(strings.TrimSuffix(list, "]"), "["); "["+inner+"]" == list && !strings.ContainsAny(inner, "[]") {
		list = inner
	}
	for part := range strings.SplitSeq(list, ",") {
		if matchable(strings.TrimSuffix(part, "/")) {
			words = append(words, part)
			continue
		}
		for word := range strings.FieldsFuncSeq(part, isSeparator) {
			if word = textfile.Unquote(word); word != "" {
				words = append(words, word)
			}
		}
	}
	return words
}

func isSeparator(c rune) bool { return c == ',' || c == ';' || unicode.IsSpace(c) }

// url has as groups the scheme, the host and the path. Without a scheme, a user has no
// dot: in example.com@v1.2.3 the host comes first.
var urlPattern = regexp.MustCompile(`^(?:([A-Za-z][A-Za-z0-9+.-]*://)(?:[^/]*@)?|[^/@.]*@)?([^/@:]+)(?::[0-9]+)?(/.*)?$`)

// bare returns the host and path of text, and whether it is a URL.
func stripURL(text string) (path string, isURL bool) {
	text = strings.TrimRight(text, "/")
	parts := urlPattern.FindStringSubmatch(text)
	if matchable(text) || parts == nil {
		return text, false
	}
	return parts[2] + parts[3], parts[1] != ""
}

// readURL is read for what may have the form of a URL. It takes none of a repository or of
// a page about one: the module has another path.
func normalizeURL(text string) (pattern string, ok bool) {
	path, isURL := stripURL(text)
	pattern, ok = normalize(path)
	if ok && isURL && !strings.ContainsAny(pattern, wildcards) {
		module := moduleName(text).Path
		ok = module == "" || module == pattern
	}
	return pattern, ok
}

// read returns the pattern that text means, and whether it can match a module path.
func normalize(text string) (pattern string, ok bool) {
	if matchable(text) {
		return text, true
	}
	text = strings.TrimSuffix(text, "/...")
	host, _, _ := strings.Cut(text, "/")
	text = strings.ToLower(host) + text[len(host):]
	return text, text == none || matchable(text)
}

// spellings returns a pattern, and beside the path of a repository with .git the one
// without: many hosts take both, and the module has either.
func gitVariants(pattern string) []string {
	trimmed, ok := strings.CutSuffix(pattern, ".git")
	if ok && strings.Contains(trimmed, "/") && !strings.ContainsAny(trimmed, wildcards) && !strings.HasSuffix(trimmed, ".git") && matchable(trimmed) {
		return []string{pattern, trimmed}
	}
	return []string{pattern}
}

// join returns a list without what it has twice.
func join(list []string) string {
	seen := make(map[string]bool)
	return strings.Join(slices.DeleteFunc(list, func(p string) bool {
		duplicate := seen[p]
		seen[p] = true
		return duplicate
	}), ",")
}

// matchable reports whether a pattern can match a module path.
func matchable(pattern string) bool { return check(pattern) == nil }

// check returns why a pattern cannot match any module path. It never errs that way; a few
// patterns that match nothing pass, such as com[1-9], a name that Windows reserves.
func check(pattern string) error { return module.CheckPath(samplePath(pattern)) }

// wildcards are the characters that do not stand for themselves in a pattern.
const wildcards = `*?[\`

// special finds what does not stand for itself in a pattern.
var special = regexp.MustCompile(`(?s)\\.|\[(?:\\.|[^\\\]])*\]|[*?]`)

// single stands for one character, whichever a path may have there.
const anyChar = "?"

// ends finds single at an end of an element.
var anyCharAtEdge = regexp.MustCompile(`(^|/)\?|\?(/|$)`)

// sample returns a module path below what a pattern matches, and an invalid one where it
// matches none. No rule of module paths objects to a q. A wildcard may be the dot that a
// host needs, though no single character at an end of an element is one.
func samplePath(pattern string) string {
	path := special.ReplaceAllStringFunc(pattern, func(s string) string {
		switch s[0] {
		case '\\':
			if strings.ContainsAny(s[1:], wildcards) {
				return s // which no path holds
			}
			return s[1:]
		case '[':
			return sampleClass(s)
		case '?':
			return anyChar
		default:
			return "q.q"
		}
	})
	path = anyCharAtEdge.ReplaceAllString(path, "${1}q$2")
	return strings.ReplaceAll(path, anyChar, "q.q") + "/q.v1" // the end that gopkg.in wants
}

// member returns what stands for the characters of a class.
func sampleClass(class string) string {
	has := func(chars string) bool {
		return strings.ContainsFunc(chars, func(c rune) bool {
			ok, _ := path.Match(class, string(c))
			return ok
		})
	}
	dot, host := has("."), has("abcdefghijklmnopqrstuvwxyz0123456789-")
	switch {
	case strings.Contains(class, "/"): // it counts as one between elements
		return "/"
	case dot && host:
		return anyChar
	case dot:
		return "."
	case host:
		return "q"
	case has("ABCDEFGHIJKLMNOPQRSTUVWXYZ_~"):
		return "Q"
	default:
		return class
	}
}
