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
			if fields = fields[arrow+1:]; len(fields) < 2 { // replaced by a directory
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

// isBare reports whether a line is a module path without a version, optionally followed by "@".
func isBare(fields []string) bool {
	if len(fields) != 1 {
		return false
	}
	n, err := modname.Parse(strings.TrimSuffix(fields[0], "@"))
	return err == nil && n.Version == "" && !n.Below && n.Target == ""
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
	path, version, ok := strings.Cut(fields[1], "@")
	return ok && path != "" && version != ""
}

// addGraph adds all files of each module's highest version, and the go.mod of its other versions.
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

// binaryDeps reduces "go version -m" output to its dependencies. Other input is unchanged.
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
		case word == "=>" && len(all) > 0: // replaces the preceding dependency
			line.text = rest
			all[len(all)-1] = line
		}
	}
	return all
}

// addJSON reads the -json output of go commands: concatenated objects, or an array of them.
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

func (l *List) addText(text string) error {
	n, err := modname.Parse(text)
	if err != nil {
		return err
	}
	return l.AddName(n)
}

// addObject adds the modules in a JSON object that describes a module, package, binary or go.mod.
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
			if object, ok := elem.(map[string]any); ok { // skip other values, such as the import paths in a package's Deps
				if err := l.addObject(object); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

func firstString(o map[string]any, keys ...string) string {
	for _, key := range keys {
		if s, ok := o[key].(string); ok {
			return s
		}
	}
	return ""
}
