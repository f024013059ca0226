package modlist

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/modules/modname"
)

type line struct {
	n    int    // line number, starting at 1
	raw  string // the line without surrounding white space
	text string // the same line without its comment
}

func split(text string) []line {
	var lines []line
	n := 0
	for raw := range strings.Lines(text) {
		n++
		raw = strings.TrimSpace(raw)
		lines = append(lines, line{n, raw, stripComment(raw)})
	}
	return lines
}

// stripComment removes a # or // comment from a line, but keeps those characters within a URL.
func stripComment(text string) string {
	if !strings.Contains(text, "://") {
		text, _, _ = strings.Cut(text, "#")
	}
	for _, mark := range [...]string{"#", "//"} {
		if strings.HasPrefix(text, mark) {
			return ""
		}
		text, _, _ = strings.Cut(text, " "+mark)
		text, _, _ = strings.Cut(text, "\t"+mark)
	}
	return strings.TrimSpace(text)
}

var headerWords = []string{"module", "modules", "path", "name", "package", "dependency", "version", "sum", "hash", "license", "url", "indirect"}

func isHeader(fields []string) bool {
	return len(fields) > 1 && !slices.ContainsFunc(fields, func(f string) bool { return !slices.Contains(headerWords, strings.ToLower(f)) })
}

// annotation matches the fields that commands such as "go list -m -u all" print after a version.
var annotation = regexp.MustCompile(`^(\[.*\]|\((deprecated|retracted)\)|\[?v[^ ]*\]|true|false)$`)

func fieldsOf(text string) []string {
	fields := strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(" \t,;|", r) })
	for i, f := range fields {
		fields[i] = strings.Trim(f, `"'`+"`")
	}
	return slices.DeleteFunc(fields, func(f string) bool { return f == "" || annotation.MatchString(f) })
}

// addLines reads a go.sum, "go list -m all" output, or a list with one version per line.
func (l *List) addLines(lines []line) error {
	var mains []line // leading lines without a version, assumed to be main modules
	seenVersion := false
	for i, line := range lines {
		fields := fieldsOf(line.text)
		if arrow := slices.Index(fields, "=>"); arrow >= 0 {
			seenVersion = true
			old := fields[0]
			if fields = fields[arrow+1:]; len(fields) > 0 && modfile.IsDirectoryPath(fields[0]) {
				l.sources.skipDirectory(old, strings.Join(fields, " "))
				continue
			}
			if len(fields) < 2 {
				l.sources.addGap("%s:%d: the replacement of %s has no version: add the version", l.file, line.n, old)
				continue
			}
		}
		switch {
		case len(fields) == 0 || i == 0 && isHeader(fields):
		case !seenVersion && (isBare(fields) || len(fields) == 1 && isLocalPath(fields[0])):
			mains = append(mains, line)
		default:
			seenVersion = true
			if err := l.addFields(fields); err != nil {
				return l.errorAt(line.n, err)
			}
		}
	}
	if l.sources != nil && len(lines) == 1 && isStandalone(filepath.Dir(l.file), lines[0].text) {
		l.sources.skipMain()
		return nil
	}
	if len(mains) > 0 && !seenVersion {
		return l.errorAt(mains[0].n, l.addText(fieldsOf(mains[0].text)[0]))
	}
	for _, main := range mains {
		l.Notes = append(l.Notes, fmt.Sprintf("%s:%d: %s has no version: assuming it is the main module and skipping it", l.file, main.n, main.text))
	}
	return nil
}

func (l *List) addSumLines(lines []line) error {
	if err := l.addLines(lines); err != nil {
		return err
	}
	var versions []module.Version
	for _, line := range lines {
		if fields := strings.Fields(line.text); len(fields) == 3 {
			l.addSum(module.Version{Path: fields[0], Version: fields[1]}, Sum{Hash: fields[2], File: l.file, Line: line.n})
			if m := (module.Version{Path: fields[0], Version: strings.TrimSuffix(fields[1], "/go.mod")}); l.required[m] != 0 {
				versions = append(versions, m)
			}
		}
	}
	l.wantInfo(versions)
	l.onlySums = true
	return nil
}

// isBare reports whether a line is a module path without a version, optionally followed by "@".
func isBare(fields []string) bool {
	if len(fields) != 1 {
		return false
	}
	n, err := modname.Parse(strings.TrimSuffix(fields[0], "@"))
	return err == nil && n.Version == "" && !n.Below && n.Target == ""
}

// isLocalPath reports whether a module path has no host name. Such a module cannot be downloaded,
// so it is a main module or has a replacement.
func isLocalPath(path string) bool {
	host, _, _ := strings.Cut(path, "/")
	return !strings.Contains(host, ".") && module.CheckImportPath(path) == nil
}

var errLine = errors.New(`expected a go.sum line or "module version"`)

func (l *List) addFields(fields []string) error {
	if len(fields) == 3 && strings.HasPrefix(fields[2], "h1:") {
		fields = fields[:2]
	}
	if len(fields) > 1 {
		version, goMod := strings.CutSuffix(fields[1], "/go.mod")
		if m := (module.Version{Path: fields[0], Version: version}); isCanonical(m) && !slices.ContainsFunc(fields[2:], func(f string) bool { return module.CanonicalVersion(f) != f }) {
			l.Want(m, !goMod)
			for _, more := range fields[2:] { // "go list -m -versions" prints several versions per line
				l.Want(module.Version{Path: m.Path, Version: more}, true)
			}
			return nil
		}
	}
	if len(fields) == 2 && isBare(fields[:1]) { // a query or a malformed version
		fields = []string{strings.TrimSuffix(fields[0], "@") + "@" + strings.TrimPrefix(fields[1], "@")}
	}
	names, err := modname.ParseAll([]string{strings.Join(fields, " ")})
	if err == nil && len(names) != 1 {
		err = errLine
	}
	if err != nil {
		if len(fields) > 2 {
			return errLine
		}
		return err
	}
	return l.AddName(names[0])
}

func isCanonical(m module.Version) bool {
	return module.CanonicalVersion(m.Version) == m.Version && module.Check(m.Path, m.Version) == nil
}

// isGraph reports whether lines look like the output of "go mod graph".
func isGraph(lines []line) bool {
	fields := strings.Fields(lines[0].text)
	if len(fields) != 2 {
		return false
	}
	isBullet := !strings.ContainsFunc(fields[0], unicode.IsLetter)
	path, version, ok := strings.Cut(fields[1], "@")
	return !isBullet && ok && path != "" && version != ""
}

// addGraph adds all files of each module's highest version, and the go.mod of its other versions.
func (l *List) addGraph(lines []line) error {
	highest := map[string]string{}
	var all []module.Version
	hasDependencies := false
	for _, line := range lines {
		fields := strings.Fields(line.text)
		if len(fields) != 2 {
			return l.errorAt(line.n, errors.New("expected another line of 'go mod graph' output"))
		}
		for _, text := range fields {
			path, version, ok := strings.Cut(text, "@")
			if !ok || path == "go" || path == "toolchain" {
				continue
			}
			hasDependencies = true
			if isLocalPath(path) {
				continue
			}
			m := module.Version{Path: path, Version: version}
			if !isCanonical(m) {
				return l.errorAt(line.n, fmt.Errorf("%s is not a valid module version", text))
			}
			all = append(all, m)
			if highest[path] == "" || semver.Compare(version, highest[path]) > 0 {
				highest[path] = version
			}
		}
	}
	for _, m := range all {
		l.Want(m, highest[m.Path] == m.Version)
	}
	l.sources.skipMain()
	if hasDependencies {
		l.sources.addGap("'go mod graph' does not show replacements: specify the go.mod, or the output of 'go list -m all'")
	}
	return nil
}
