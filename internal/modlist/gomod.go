package modlist

import (
	"errors"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	modzip "golang.org/x/mod/zip"

	"github.com/ringmod/ringmod/internal/textfile"
)

var (
	// directive begins a line of a go.mod.
	directive = regexp.MustCompile(`^(module|require|replace|exclude|retract|godebug|tool|ignore|toolchain)(\s+\S+|\s*\()|^go\s+[0-9]`)
	// use begins a line of a go.work alone.
	use = regexp.MustCompile(`^use(\s+\S+|\s*\()`)
)

func isWork(lines []line) bool {
	return directive.MatchString(lines[0].text) && slices.ContainsFunc(lines, func(l line) bool { return use.MatchString(l.text) }) ||
		use.MatchString(lines[0].text)
}

// isGoMod reports whether lines are those of a go.mod. "module version" may also be the title
// of a list.
func isGoMod(lines []line) bool {
	if isTitle(strings.Fields(lines[0].text)) && len(lines) > 1 {
		lines = lines[1:]
	}
	return directive.MatchString(lines[0].text)
}

const maxGoModErrors = 10 // that are reported

func (l *List) addGoMod(name string, data []byte) error {
	if len(data) > modzip.MaxGoMod {
		return &textfile.TooLargeError{Name: name, Limit: textfile.Limit{Bytes: modzip.MaxGoMod, Kind: "a go.mod"}}
	}
	f, err := modfile.Parse(name, data, nil)
	if list, ok := errors.AsType[modfile.ErrorList](err); ok {
		return list[:min(len(list), maxGoModErrors)]
	}
	if err != nil {
		return err
	}
	if len(f.Require) == 0 {
		l.Notes = append(l.Notes, name+" requires no module")
	}
	l.mods = append(l.mods, f)
	return nil
}

// refuseWork says which files a go.work stands for.
func refuseWork(name string, data []byte) error {
	f, err := modfile.ParseWork(name, data, nil)
	if err != nil {
		return err
	}
	text := name + " is a go.work, which names folders and no versions: name"
	for _, u := range f.Use {
		path := filepath.FromSlash(u.Path)
		if !filepath.IsAbs(path) {
			path = filepath.Join(filepath.Dir(name), path)
		}
		text += " " + filepath.Join(path, "go.mod")
	}
	if len(f.Use) == 0 {
		text = name + " is a go.work, which names no module version, and no folder either"
	}
	return errors.New(text)
}

// vendored is the line of a module in vendor/modules.txt.
var vendored = regexp.MustCompile(`^# (\S+)( v\S+)?( => (\S+)( v\S+)?)?$`)

// isVendored reports whether lines are those of a vendor/modules.txt, where versions stand
// behind # and packages alone. In a list, a module behind # is one that was taken out.
func isVendored(lines []line) bool {
	modules, marks, packages := 0, 0, 0
	for _, line := range lines {
		switch {
		case strings.HasPrefix(line.raw, "## explicit"), strings.HasPrefix(line.raw, "## workspace"), strings.HasPrefix(line.raw, "## go "):
			marks++
		case vendored.MatchString(line.raw) && strings.Contains(line.raw, " v"):
			modules++
		case line.text == "":
		case strings.ContainsAny(line.text, " \t@,"):
			return false
		default:
			packages++
		}
	}
	return modules > 0 && marks+packages > 0
}

func (l *List) addVendored(lines []line) error {
	for _, line := range lines {
		found := vendored.FindStringSubmatch(line.raw)
		if found == nil || strings.HasPrefix(line.raw, "##") {
			continue
		}
		if found[3] != "" {
			found = found[3:]
		}
		m := module.Version{Path: found[1], Version: strings.TrimSpace(found[2])}
		if m.Version == "" { // a folder
			continue
		}
		if !isCanonical(m) {
			return l.at(line.n, errors.New(m.String()+" is no module version: make the file anew with 'go mod vendor'"))
		}
		l.Want(m, true)
	}
	return nil
}
