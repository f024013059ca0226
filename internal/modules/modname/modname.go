// Package modname parses module names as users type them or copy them from a browser, a log, a
// go.mod file or a clone command.
//
// Ambiguous or invalid input yields an *Error, with a suggested spelling where there is one. An
// empty part is always an error: "m@" usually comes from an unset shell variable and does not mean
// all versions of m. Nearest suggests existing names that are similar to a given one.
package modname

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/target"
)

// Name is what a text stands for.
type Name struct {
	Path    string // of a module, plain form; "" for a request to a checksum database
	Version string // canonical version, or query; "" = all of the module
	Below   bool   // all modules of Path and below it; Path may be no module then
	Target  string // escaped target, where the text is one request; "" = it is none
}

// String returns the usual spelling of n. Parse takes it.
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

// Escaped returns the path as requests have it, where capitals have an exclamation mark
// before them.
func (n Name) Escaped() string {
	var b strings.Builder
	for _, r := range n.Path {
		if 'A' <= r && r <= 'Z' {
			b.WriteByte('!')
			r += 'a' - 'A'
		}
		b.WriteRune(r)
	}
	return b.String()
}

// IsCanonical reports whether n names no query, such as a branch or latest.
func (n Name) IsCanonical() bool {
	return n.Version == "" || module.CanonicalVersion(n.Version) == n.Version && module.Check(n.Path, n.Version) == nil
}

// Canonical returns an error unless n is canonical. It is for what is done to one version,
// whatever a branch may stand for tomorrow.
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

// Error says why a text names no module, and what may have been meant.
type Error struct {
	Text        string
	Reason      string
	Suggestions []string // spellings that Parse takes, the likeliest first
}

func (e *Error) Error() string {
	text := fmt.Sprintf("%q: %s", e.Text, e.Reason)
	if len(e.Suggestions) > 0 {
		text += "; did you mean " + strings.Join(e.Suggestions, " or ") + "?"
	}
	return text
}

// maxText is the length of a text that is read, in bytes: more than any URL of a module.
const maxText = 4096

// Parse reads one name. Its errors are *Error.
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

// punctuation is what a sentence or a log leaves at the ends of a name.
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

// unwrap takes off what stands around a name: spaces, marks that cannot be seen, and pairs
// of quotes or brackets.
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

// named returns the module of that path, or that version of it.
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

// below returns all modules of that path and below it. Below a host there are modules,
// though it is none itself.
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

// plain returns a path as it is written in source code: its host in small letters, and
// capitals for the exclamation marks of requests.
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

// reason returns what is wrong with a path or version, without repeating it.
func rootCause(err error) string {
	for inner := err; inner != nil; inner = errors.Unwrap(inner) {
		err = inner
	}
	return err.Error()
}

// request returns the file of a module that a request is about. module may be written in
// plain or in escaped form, and so may the file.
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
