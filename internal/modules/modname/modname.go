// Package modname parses module names as users type them or copy them from a browser, a log, a
// go.mod file or a clone command.
//
// Ambiguous or invalid input yields an *Error, with a suggested spelling where there is one. An
// empty path or version is an error: "m@" usually comes from an unset shell variable and does not
// mean all versions of m. Nearest suggests existing names that are similar to a given one.
package modname

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/target"
)

// Name is a parsed module, version, path prefix or GOPROXY request.
type Name struct {
	Path    string // unescaped module path; empty for checksum database requests other than lookups
	Version string // canonical version or query; empty for the whole module
	Below   bool   // selects all modules at or below Path, which need not be a module path itself
	Target  string // the escaped target if the input is a GOPROXY request, otherwise empty
}

// String returns the normalized form of n, which Parse accepts.
func (n Name) String() string {
	switch {
	case n.Target != "":
		return n.Target
	case n.Below:
		return n.Path + "/..."
	case n.Version != "":
		return n.Path + "@" + n.Version
	default:
		return n.Path
	}
}

// Escaped returns n.Path in GOPROXY encoding, in which "A" becomes "!a".
func (n Name) Escaped() string { return target.Escape(n.Path) }

// IsCanonical reports whether n's version is empty or canonical, rather than a query.
func (n Name) IsCanonical() bool {
	return n.Version == "" || module.CanonicalVersion(n.Version) == n.Version && module.Check(n.Path, n.Version) == nil
}

// Canonical returns an error if n's version is a query. Use it for operations that must apply to a
// fixed version, since a query can resolve differently later.
func (n Name) Canonical() error {
	if n.IsCanonical() {
		return nil
	}
	e := &Error{Text: n.String(), Reason: n.Version + " is a query; use a canonical version, such as v1.2.3"}
	if canonical := module.CanonicalVersion(n.Version); canonical != "" {
		e.Suggestions = suggest(n.Path, canonical)
	}
	return e
}

// Error describes an invalid or ambiguous name.
type Error struct {
	Text        string
	Reason      string
	Suggestions []string // valid input for Parse, most likely first
}

func (e *Error) Error() string {
	text := fmt.Sprintf("%q: %s", e.Text, e.Reason)
	if len(e.Suggestions) > 0 {
		text += "; did you mean " + strings.Join(e.Suggestions, " or ") + "?"
	}
	return text
}

// maxText is the input limit in bytes, far more than a real module URL needs.
const maxText = 4096

// Parse parses one name. Errors are of type *Error.
func Parse(text string) (Name, error) {
	n, err := parse(text)
	if err == nil {
		return n, nil
	}
	err.Text = text
	if trimmed := strings.Trim(text, punctuation); len(err.Suggestions) == 0 && trimmed != text {
		if n, trimmedErr := parse(trimmed); trimmedErr == nil {
			err.Suggestions = []string{n.String()}
		}
	}
	return Name{}, err
}

// punctuation is the set of characters that may surround a name copied from a sentence or a log.
const punctuation = " \t\r\n\"'`<>()[]{},;:.!?"

func parse(text string) (Name, *Error) {
	text = unwrap(text)
	switch {
	case text == "":
		return Name{}, &Error{Reason: "the name is empty"}
	case len(text) > maxText:
		return Name{}, &Error{Reason: "too long for a module path"}
	}
	l, err := parseLink(text)
	if err != nil {
		return Name{}, err
	}
	return l.name()
}

// unwrap removes surrounding white space, invisible characters, quotes and angle brackets.
func unwrap(text string) string {
	for {
		text = strings.Trim(strings.TrimSpace(text), "\u200b\u200e\u200f\ufeff")
		trimmed := text
		for _, pair := range [...][2]string{{`"`, `"`}, {"'", "'"}, {"`", "`"}, {"<", ">"}, {"“", "”"}, {"‘", "’"}} {
			if inner, ok := strings.CutPrefix(trimmed, pair[0]); ok && strings.HasSuffix(inner, pair[1]) {
				trimmed = strings.TrimSuffix(inner, pair[1])
			}
		}
		if trimmed == text {
			return text
		}
		text = trimmed
	}
}

// newName unescapes and validates a module path and an optional version.
func newName(path, version string) (Name, *Error) {
	path, err := normalizePath(path)
	if err != nil {
		return Name{}, err
	}
	if versionLike.MatchString(path) {
		return Name{}, &Error{Reason: "a version without a module"}
	}
	if pathErr := module.CheckPath(path); pathErr != nil {
		msg := rootCause(pathErr)
		if host, _, _ := strings.Cut(path, "/"); !strings.Contains(host, ".") {
			msg += ", which must be a host name"
		}
		return Name{}, &Error{Reason: msg, Suggestions: suggestPath(path, version)}
	}
	if version == "" {
		return Name{Path: path}, nil
	}
	if strings.Contains(version, "!") {
		if unescaped, unescapeErr := module.UnescapeVersion(version); unescapeErr == nil {
			version = unescaped
		}
	}
	if err := checkVersion(path, version); err != nil {
		return Name{}, err
	}
	return Name{Path: path, Version: version}, nil
}

// newPrefix returns the Name for all modules at or below dir, which may be just a host.
func newPrefix(dir string) (Name, *Error) {
	dir, err := normalizePath(dir)
	if err != nil {
		return Name{}, err
	}
	if pathErr := module.CheckImportPath(dir); pathErr != nil {
		return Name{}, &Error{Reason: rootCause(pathErr)}
	}
	return Name{Path: dir, Below: true}, nil
}

// normalizePath decodes the ! escapes in path and lowercases its host.
func normalizePath(path string) (string, *Error) {
	if slices.Contains(strings.Split(path, "/"), "") {
		return "", &Error{Reason: "an element of the path is empty"}
	}
	host, rest, _ := strings.Cut(path, "/")
	path = strings.ToLower(host) + path[len(host):]
	if !strings.Contains(rest, "!") {
		return path, nil
	}
	unescaped, err := module.UnescapePath(path)
	if err != nil {
		return "", &Error{Reason: rootCause(err)}
	}
	return unescaped, nil
}

// rootCause returns the message of the innermost error, which does not repeat the path or version.
func rootCause(err error) string {
	for inner := err; inner != nil; inner = errors.Unwrap(inner) {
		err = inner
	}
	return err.Error()
}

// newRequest returns the Name for a GOPROXY request, given as a module path and a suffix such as
// "/@v/list". Either part may already be escaped.
func newRequest(path, file string) (Name, *Error) {
	if file == "/@v" {
		return Name{}, &Error{Reason: "no version after @v"}
	}
	if file == "/@v/..." { // all files of all versions
		return newName(path, "")
	}
	path, pathErr := normalizePath(path)
	if pathErr != nil {
		return Name{}, pathErr
	}
	escaped, err := module.EscapePath(path)
	if err != nil {
		return Name{}, &Error{Reason: rootCause(err), Suggestions: suggestPath(path, "")}
	}
	if version, err := module.EscapeVersion(strings.TrimPrefix(file, "/@v/")); err == nil && strings.HasPrefix(file, "/@v/") {
		file = "/@v/" + version
	}
	return fromTarget(escaped + file)
}

func fromTarget(name string) (Name, *Error) {
	t, err := target.Parse(name)
	if err != nil {
		return Name{}, &Error{Reason: rootCause(err)}
	}
	return Name{Path: t.Path, Version: t.Version, Target: name}, nil
}
