package modlist

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/modules/modname"
)

// line is one of a file.
type line struct {
	n    int    // from 1
	raw  string // without space around it
	text string // without its comment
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

// uncommented returns a line without what is behind # or //. Both may be part of a URL.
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

// titles are the words in the first line of a table.
var headerWords = []string{"module", "modules", "path", "name", "package", "dependency", "version", "sum", "hash", "license", "url", "indirect"}

func isHeader(fields []string) bool {
	return len(fields) > 1 && !slices.ContainsFunc(fields, func(f string) bool { return !slices.Contains(headerWords, strings.ToLower(f)) })
}

// status is what "go list -m -u all" and the like print behind a version.
var annotation = regexp.MustCompile(`^(\[.*\]|\((deprecated|retracted)\)|\[?v[^ ]*\]|true|false)$`)

// fieldsOf returns the fields of a line, with commas, semicolons or white space between them.
func fieldsOf(text string) []string {
	fields := strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(" \t,;|", r) })
	for i, f := range fields {
		fields[i] = strings.Trim(f, `"'`+"`")
	}
	return slices.DeleteFunc(fields, func(f string) bool { return f == "" || annotation.MatchString(f) })
}

// addLines reads a go.sum, what "go list -m all" prints, or a list of "module version" or
// "module@version".
func (l *List) addLines(lines []line) error {
	var mains []line // without a version, in front, as main modules are
	seenVersion := false
	for i, line := range lines {
		fields := fieldsOf(line.text)
		if arrow := slices.Index(fields, "=>"); arrow >= 0 {
			seenVersion = true
			if fields = fields[arrow+1:]; len(fields) < 2 { // a folder
				continue
			}
		}
		switch {
		case len(fields) == 0 || i == 0 && isHeader(fields):
		case !seenVersion && isBare(fields):
			mains = append(mains, line)
		default:
			seenVersion = true
			if err := l.addFields(fields); err != nil {
				return l.errorAt(line.n, err)
			}
		}
	}
	if len(mains) > 0 && !seenVersion {
		return l.errorAt(mains[0].n, l.addText(fieldsOf(mains[0].text)[0]))
	}
	for _, main := range mains {
		l.Notes = append(l.Notes, fmt.Sprintf("%s:%d: %s has no version: assuming it is the main module and skipping it", l.file, main.n, main.text))
	}
	return nil
}

// addSumLines reads a go.sum.
func (l *List) addSumLines(lines []line) error {
	if err := l.addLines(lines); err != nil {
		return err
	}
	var versions []module.Version
	for _, line := range lines {
		if fields := strings.Fields(line.text); len(fields) == 3 {
			if m := (module.Version{Path: fields[0], Version: strings.TrimSuffix(fields[1], "/go.mod")}); l.required[m] != 0 {
				versions = append(versions, m)
			}
		}
	}
	l.wantInfo(versions)
	return nil
}

// isBare reports whether a line names a module alone, also in the form "module@".
func isBare(fields []string) bool {
	if len(fields) != 1 {
		return false
	}
	n, err := modname.Parse(strings.TrimSuffix(fields[0], "@"))
	return err == nil && n.Version == "" && !n.Below && n.Target == ""
}

var errLine = errors.New(`expected a go.sum line or "module version"`)

// addFields adds the versions that a line names.
func (l *List) addFields(fields []string) error {
	if len(fields) == 3 && strings.HasPrefix(fields[2], "h1:") {
		fields = fields[:2]
	}
	if len(fields) > 1 {
		version, goMod := strings.CutSuffix(fields[1], "/go.mod")
		if m := (module.Version{Path: fields[0], Version: version}); isCanonical(m) && !slices.ContainsFunc(fields[2:], func(f string) bool { return module.CanonicalVersion(f) != f }) {
			l.Want(m, !goMod)
			for _, more := range fields[2:] { // "go list -m -versions"
				l.Want(module.Version{Path: m.Path, Version: more}, true)
			}
			return nil
		}
	}
	if len(fields) == 2 && isBare(fields[:1]) { // a query, or a version that is misspelt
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

// isGraph reports whether the lines are of "go mod graph": what requires, and what it requires.
func isGraph(lines []line) bool {
	fields := strings.Fields(lines[0].text)
	if len(fields) != 2 {
		return false
	}
	path, version, ok := strings.Cut(fields[1], "@")
	return ok && path != "" && version != ""
}

// addGraph adds the versions that are selected, and of the others the go.mod alone.
func (l *List) addGraph(lines []line) error {
	highest := map[string]string{}
	var all []module.Version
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
	return nil
}

// ofBinary returns the dependencies that "go version -m" prints, in the form of a list; any
// other lines as they are.
func binaryDeps(lines []line) []line {
	if !slices.ContainsFunc(lines, func(l line) bool { return strings.HasPrefix(l.text, "dep\t") }) {
		return lines
	}
	var all []line
	for _, line := range lines {
		word, rest, _ := strings.Cut(line.text, "\t")
		switch {
		case word == "dep":
			line.text = rest
			all = append(all, line)
		case word == "=>" && len(all) > 0: // stands for the one before it
			line.text = rest
			all[len(all)-1] = line
		}
	}
	return all
}

// addJSON reads what go commands print with -json: an object for each module, package or
// go.mod, one after the other or in an array.
func (l *List) addJSON(data []byte) error {
	dec := json.NewDecoder(bytes.NewReader(data))
	for {
		var v any
		err := dec.Decode(&v)
		if errors.Is(err, io.EOF) {
			return nil
		}
		offset := dec.InputOffset()
		if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
			offset = syntax.Offset
		}
		if err != nil {
			err = fmt.Errorf("invalid go command JSON output: %w", err)
		} else {
			err = l.addValue(v)
		}
		if err != nil {
			return l.errorAt(1+bytes.Count(data[:min(offset, int64(len(data)))], []byte("\n")), err)
		}
	}
}

func (l *List) addValue(v any) error {
	switch v := v.(type) {
	case []any:
		for _, elem := range v {
			if err := l.addValue(elem); err != nil {
				return err
			}
		}
		return nil
	case string:
		return l.addText(v)
	case map[string]any:
		return l.addObject(v)
	default:
		return fmt.Errorf("%v is not a valid module version", v)
	}
}

// addText adds what a name stands for.
func (l *List) addText(text string) error {
	n, err := modname.Parse(text)
	if err != nil {
		return err
	}
	return l.AddName(n)
}

// addObject adds a module, or those that a package, a program or a go.mod names.
func (l *List) addObject(o map[string]any) error {
	if replacement, ok := o["Replace"].(map[string]any); ok {
		o = replacement
	}
	m := module.Version{Path: firstString(o, "Path", "path", "module"), Version: firstString(o, "Version", "version")}
	if m.Path != "" && m.Version != "" && m.Version != "(devel)" {
		if !isCanonical(m) {
			return l.addValue(m.String())
		}
		l.Want(m, true)
	}
	for _, key := range [...]string{"Module", "Require", "Deps"} {
		inner, ok := o[key].([]any)
		if !ok {
			inner = []any{o[key]}
		}
		for _, elem := range inner {
			if object, ok := elem.(map[string]any); ok { // else it is a package
				if err := l.addObject(object); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// text returns the first of these keys that is a string.
func firstString(o map[string]any, keys ...string) string {
	for _, key := range keys {
		if s, ok := o[key].(string); ok {
			return s
		}
	}
	return ""
}
