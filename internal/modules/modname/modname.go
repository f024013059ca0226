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
	e := &Error{Text: n.String(), Why: n.Version + " is a query; use a canonical version, such as v1.2.3"}
	if whole := module.CanonicalVersion(n.Version); whole != "" {
		e.Instead = spellings(n.Path, whole)
	}
	return e
}

// Error says why a text names no module, and what may have been meant.
type Error struct {
	Text    string
	Why     string
	Instead []string // spellings that Parse takes, the likeliest first
}

func (e *Error) Error() string {
	text := fmt.Sprintf("%q: %s", e.Text, e.Why)
	if len(e.Instead) > 0 {
		text += "; did you mean " + strings.Join(e.Instead, " or ") + "?"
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
	if bare := strings.Trim(text, punctuation); len(err.Instead) == 0 && bare != text {
		if n, bad := parse(bare); bad == nil {
			err.Instead = []string{n.String()}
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
		return Name{}, &Error{Why: "the name is empty"}
	case len(text) > maxText:
		return Name{}, &Error{Why: "too long for a module path"}
	}
	l, err := open(text)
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
		bare := text
		for _, pair := range [...][2]string{{`"`, `"`}, {"'", "'"}, {"`", "`"}, {"<", ">"}, {"“", "”"}, {"‘", "’"}} {
			if inner, ok := strings.CutPrefix(bare, pair[0]); ok && strings.HasSuffix(inner, pair[1]) {
				bare = strings.TrimSuffix(inner, pair[1])
			}
		}
		if bare == text {
			return text
		}
		text = bare
	}
}

// named returns the module of that path, or that version of it.
func named(path, version string) (Name, *Error) {
	path, err := plain(path)
	if err != nil {
		return Name{}, err
	}
	if numbered.MatchString(path) {
		return Name{}, &Error{Why: "a version without a module"}
	}
	if bad := module.CheckPath(path); bad != nil {
		why := reason(bad)
		if host, _, _ := strings.Cut(path, "/"); !strings.Contains(host, ".") {
			why += ", which must be a host name"
		}
		return Name{}, &Error{Why: why, Instead: mendPath(path, version)}
	}
	if version == "" {
		return Name{Path: path}, nil
	}
	if strings.Contains(version, "!") {
		if plain, bad := module.UnescapeVersion(version); bad == nil {
			version = plain
		}
	}
	if err := checkVersion(path, version); err != nil {
		return Name{}, err
	}
	return Name{Path: path, Version: version}, nil
}

// below returns all modules of that path and below it. Below a host there are modules,
// though it is none itself.
func below(dir string) (Name, *Error) {
	dir, err := plain(dir)
	if err != nil {
		return Name{}, err
	}
	if bad := module.CheckImportPath(dir); bad != nil {
		return Name{}, &Error{Why: reason(bad)}
	}
	return Name{Path: dir, Below: true}, nil
}

// plain returns a path as it is written in source code: its host in small letters, and
// capitals for the exclamation marks of requests.
func plain(path string) (string, *Error) {
	if slices.Contains(strings.Split(path, "/"), "") {
		return "", &Error{Why: "an element of the path is empty"}
	}
	host, rest, _ := strings.Cut(path, "/")
	path = strings.ToLower(host) + path[len(host):]
	if !strings.Contains(rest, "!") {
		return path, nil
	}
	unescaped, err := module.UnescapePath(path)
	if err != nil {
		return "", &Error{Why: reason(err)}
	}
	return unescaped, nil
}

// reason returns what is wrong with a path or version, without repeating it.
func reason(err error) string {
	for inner := err; inner != nil; inner = errors.Unwrap(inner) {
		err = inner
	}
	return err.Error()
}

// request returns the file of a module that a request is about. module may be written in
// plain or in escaped form, and so may the file.
func request(path, file string) (Name, *Error) {
	if file == "/@v" {
		return Name{}, &Error{Why: "no version after @v"}
	}
	if file == "/@v/..." { // all files of all versions
		return named(path, "")
	}
	path, bad := plain(path)
	if bad != nil {
		return Name{}, bad
	}
	escaped, err := module.EscapePath(path)
	if err != nil {
		return Name{}, &Error{Why: reason(err), Instead: mendPath(path, "")}
	}
	if version, err := module.EscapeVersion(strings.TrimPrefix(file, "/@v/")); err == nil && strings.HasPrefix(file, "/@v/") {
		file = "/@v/" + version
	}
	return requested(escaped + file)
}

func requested(name string) (Name, *Error) {
	t, err := target.Parse(name)
	if err != nil {
		return Name{}, &Error{Why: reason(err)}
	}
	return Name{Path: t.Path, Version: t.Version, Target: name}, nil
}
