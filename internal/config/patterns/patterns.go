// Package patterns parses and validates lists of GOPRIVATE patterns.
//
// module.MatchPrefixPatterns silently ignores a pattern that cannot match, such as one with a port,
// and so exposes the modules that the pattern was meant to protect. This package corrects such a
// pattern if its meaning is clear, and otherwise rejects it, suggesting a spelling if it can. A
// valid pattern still matches every module that it matched before parsing.
package patterns

import (
	"errors"
	"fmt"
	"path"
	"regexp"
	"strings"
	"unicode"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/sliceutil"
)

// none is the go command's keyword for a list that matches nothing.
const none = "none"

// Parse normalizes a pattern list for module.MatchPrefixPatterns. Commas, semicolons and white
// space separate patterns. It removes quotes, a URL's scheme, user and port, and a trailing / or
// /..., and it lowercases hosts. Errors are one line and never contain a password.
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

// ParseRule parses the pattern list of an access rule, in which a leading ! marks an exclusion. It
// is stricter than Parse: it rejects URLs and empty list elements.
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

var emptyElement = regexp.MustCompile(`(^|[,;])([,;]|$)`)

// ParseOne parses a single pattern as strictly as ParseRule. It returns the pattern and, for a
// repository path without wildcards that ends in .git, the path without that suffix.
func ParseOne(text string) ([]string, error) {
	p, ok := normalize(text)
	if !ok {
		return nil, invalidPatternError(text)
	}
	return gitVariants(p), nil
}

// ParseStrict is like ParseOne, but it rejects "none" and any pattern that needs normalizing.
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

// split splits a list into unnormalized patterns. A comma-separated part that is already valid
// stays whole, because any white space in it belongs to a character class. Brackets around the
// whole list are treated as a JSON array: as a character class, they would match no module path.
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

// urlPattern captures the scheme, host and path of a URL. Without a scheme, the user name must not
// contain a dot, so that example.com@v1.2.3 is not read as user@host.
var urlPattern = regexp.MustCompile(`^(?:([A-Za-z][A-Za-z0-9+.-]*://)(?:[^/]*@)?|[^/@.]*@)?([^/@:]+)(?::[0-9]+)?(/.*)?$`)

// stripURL returns the host and path of text, and whether text has a scheme.
func stripURL(text string) (path string, isURL bool) {
	text = strings.TrimRight(text, "/")
	parts := urlPattern.FindStringSubmatch(text)
	if matchable(text) || parts == nil {
		return text, false
	}
	return parts[2] + parts[3], parts[1] != ""
}

// normalizeURL is like normalize but also accepts URLs. It rejects a URL whose host and path are
// not the module path, as with some clone URLs and repository web pages.
func normalizeURL(text string) (pattern string, ok bool) {
	path, isURL := stripURL(text)
	pattern, ok = normalize(path)
	if ok && isURL && !strings.ContainsAny(pattern, wildcards) {
		module := moduleName(text).Path
		ok = module == "" || module == pattern
	}
	return pattern, ok
}

// normalize returns text with a lowercase host and without a trailing /..., unless it is already
// valid. ok reports whether the result is "none" or can match a module path.
func normalize(text string) (pattern string, ok bool) {
	if matchable(text) {
		return text, true
	}
	text = strings.TrimSuffix(text, "/...")
	host, _, _ := strings.Cut(text, "/")
	text = strings.ToLower(host) + text[len(host):]
	return text, text == none || matchable(text)
}

// gitVariants returns pattern and, if it is a literal repository path ending in .git, the path
// without that suffix. Many hosts accept both, so the module may use either.
func gitVariants(pattern string) []string {
	trimmed, ok := strings.CutSuffix(pattern, ".git")
	if ok && strings.Contains(trimmed, "/") && !strings.ContainsAny(trimmed, wildcards) && !strings.HasSuffix(trimmed, ".git") && matchable(trimmed) {
		return []string{pattern, trimmed}
	}
	return []string{pattern}
}

func join(list []string) string {
	return strings.Join(sliceutil.Unique(list), ",")
}

func matchable(pattern string) bool { return check(pattern) == nil }

// check returns an error if it finds that pattern cannot match any module path. It misses a few
// such patterns, for example com[1-9], which matches only names that are reserved on Windows.
func check(pattern string) error { return module.CheckPath(samplePath(pattern)) }

const wildcards = `*?[\`

// special matches an escape, a character class or a wildcard.
var special = regexp.MustCompile(`(?s)\\.|\[(?:\\.|[^\\\]])*\]|[*?]`)

// anyChar is samplePath's placeholder for one character that may be either a dot or a letter.
const anyChar = "?"

// anyCharAtEdge matches anyChar at the start or end of a path element.
var anyCharAtEdge = regexp.MustCompile(`(^|/)\?|\?(/|$)`)

// samplePath replaces the wildcards in pattern to make a path that is valid if pattern can match a
// module. A wildcard becomes "q.q", because the letter q is valid anywhere and a host needs a dot.
// A one-character wildcard at either end of an element cannot be a dot, so it becomes "q".
func samplePath(pattern string) string {
	path := special.ReplaceAllStringFunc(pattern, func(s string) string {
		switch s[0] {
		case '\\':
			if strings.ContainsAny(s[1:], wildcards) {
				return s // an escaped metacharacter is invalid in any path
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
	return strings.ReplaceAll(path, anyChar, "q.q") + "/q.v1" // gopkg.in paths need a .vN suffix
}

func sampleClass(class string) string {
	has := func(chars string) bool {
		return strings.ContainsFunc(chars, func(c rune) bool {
			ok, _ := path.Match(class, string(c))
			return ok
		})
	}
	dot, host := has("."), has("abcdefghijklmnopqrstuvwxyz0123456789-")
	switch {
	case strings.Contains(class, "/"): // MatchPrefixPatterns counts this slash as a separator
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
