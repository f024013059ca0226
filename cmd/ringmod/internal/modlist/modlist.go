// Package modlist parses files that list module versions.
//
// [List.Add] detects the format from the name and content: go.mod, go.work, go.sum,
// vendor/modules.txt, the output of "go list -m all", "go mod graph" or "go version -m", the JSON
// output of go commands, or a plain list with one module version per line. For a go.mod or go.work,
// [List.Graph] then adds the versions that the go command needs.
//
// Most errors include the file, the line and the fix.
package modlist

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
)

// List is a set of module versions and the files to fetch for each.
type List struct {
	// Queries lists the version queries, such as latest, that the caller must resolve.
	Queries []modname.Name
	// Notes holds messages for the user about input that was skipped or is incomplete.
	Notes []string

	// Literal names the inputs that are plain or JSON lists. Their requirements are not followed.
	Literal []string

	required         map[module.Version]resolve.Files
	optional         map[module.Version]resolve.Files // may be left out if they cannot be fetched
	buildList        []module.Version                 // the versions that Graph has selected
	found            int                              // number of Want calls and queries, including duplicates
	builds           []*build                         // roots of the module graphs that Graph follows
	programs         map[string]bool                  // paths of the modules that AddProgram added
	sums             map[module.Version][]Sum         // see addSum
	toolchains       []Toolchain
	programToolchain Toolchain
	file             string // name of the file being parsed, for messages

	sources  *Sources        // nil unless ReadSources is the caller
	packages map[string]bool // import paths in "go list -json" output, and whether their module is known
	onlySums bool            // the input is a go.sum or go.work.sum
}

// New returns an empty List.
func New() *List {
	return &List{
		required: map[module.Version]resolve.Files{}, optional: map[module.Version]resolve.Files{},
		programs: map[string]bool{}, packages: map[string]bool{}, sums: map[module.Version][]Sum{},
	}
}

// Len returns the number of distinct versions in the list.
func (l *List) Len() int {
	n := len(l.required)
	for m := range l.optional {
		if l.required[m] == 0 {
			n++
		}
	}
	return n
}

// Notef appends a formatted message to l.Notes.
func (l *List) Notef(format string, args ...any) {
	l.Notes = append(l.Notes, fmt.Sprintf(format, args...))
}

// Want adds a required version. If zip is false, only its go.mod is added.
func (l *List) Want(m module.Version, zip bool) {
	l.required[m] |= resolve.Mod
	if zip {
		l.required[m] = resolve.Complete
	}
	l.found++
}

// WantOptional adds files that may be left out if they cannot be fetched.
func (l *List) WantOptional(m module.Version, files resolve.Files) { l.optional[m] |= files }

// Required returns the list without its optional files.
func (l *List) Required() *List {
	required := New()
	maps.Copy(required.required, l.required)
	return required
}

// BuildList returns the versions that [List.Graph] has selected, whose .info files "go list -m all" reads.
func (l *List) BuildList() []module.Version { return l.buildList }

// wantInfo adds the .info of the highest version of each module, which "go list -m all" reads.
func (l *List) wantInfo(versions []module.Version) {
	highest := map[string]string{}
	for _, m := range versions {
		if semver.Compare(m.Version, highest[m.Path]) > 0 {
			highest[m.Path] = m.Version
		}
	}
	for path, version := range highest {
		l.WantOptional(module.Version{Path: path, Version: version}, resolve.Info)
	}
}

// AddName adds a module version or query. It returns an error if n has no version.
func (l *List) AddName(n modname.Name) error {
	switch {
	case n.Below || n.Version == "":
		return fmt.Errorf("%s has no version: use MODULE@VERSION or MODULE@latest", n)
	case n.IsCanonical():
		l.Want(module.Version{Path: n.Path, Version: n.Version}, true)
	case module.CanonicalVersion(n.Version) != "":
		return n.Canonical()
	default:
		l.Queries = append(l.Queries, modname.Name{Path: n.Path, Version: n.Version})
		l.found++
	}
	return nil
}

// Add adds the versions in a file. It fails if there are none, except for a go.mod or go.work.
func (l *List) Add(name string, data []byte) error {
	data = textfile.Decode(data)
	if bytes.IndexByte(data, 0) >= 0 {
		return fmt.Errorf("%s is not a text file: specify a go.mod, a go.sum, a list, or the output of 'go version -m' for a program", name)
	}
	if err := checkSize(name, data); err != nil {
		return err
	}
	l.file = name
	all := split(string(data))
	lines := slices.DeleteFunc(slices.Clone(all), func(l line) bool { return l.text == "" })
	before := l.found
	var err error
	switch {
	case isVendored(all):
		err = l.addVendored(all)
	case len(lines) == 0:
	case strings.ContainsAny(lines[0].text[:1], "{["):
		l.Literal = append(l.Literal, name)
		err = l.addJSON(data)
	case filepath.Base(name) == "go.work":
		return l.addWork(name, data)
	case strings.EqualFold(filepath.Ext(name), ".mod"):
		return l.addGoMod(filepath.Dir(name), name, data)
	case isGraph(lines): // precedes directives, because a main module may be named "tool" or "use"
		err = l.addGraph(lines)
	case isBuildInfo(lines):
		l.Literal = append(l.Literal, name)
		err = l.addBuildInfoLines(lines)
	case isWork(lines):
		return l.addWork(name, data)
	case isGoMod(lines):
		return l.addGoMod(filepath.Dir(name), name, data)
	case strings.HasSuffix(lines[0].text, "=") && strings.Contains(lines[0].text, " h1:"):
		err = l.addSumLines(lines)
	default:
		l.Literal = append(l.Literal, name)
		err = l.addLines(lines)
	}
	if err == nil && l.found == before && (l.sources == nil || !l.sources.hasOwnCode) {
		return errors.New(name + ": no module versions found; expected lines such as \"golang.org/x/mod v0.30.0\"")
	}
	return err
}

// Input limits, which bound the memory needed to parse a file.
const (
	maxLines      = 1_000_000
	maxLineSize   = 1 << 20
	maxJSONValues = 2_000_000
)

func checkSize(name string, data []byte) error {
	if bytes.Count(data, []byte("\n")) > maxLines {
		return fmt.Errorf("%s has more than %d lines: split it into several files", name, maxLines)
	}
	if text := bytes.TrimSpace(data); bytes.HasPrefix(text, []byte("{")) || bytes.HasPrefix(text, []byte("[")) {
		if bytes.Count(text, []byte(","))+bytes.Count(text, []byte("["))+bytes.Count(text, []byte("{")) > maxJSONValues {
			return fmt.Errorf("%s has more than %d JSON values: split it into several files", name, maxJSONValues)
		}
		return nil
	}
	number := 0
	for line := range bytes.Lines(data) {
		number++
		if len(line) > maxLineSize {
			return fmt.Errorf("%s:%d: the line is longer than 1 MiB: write one module version per line", name, number)
		}
	}
	return nil
}

func (l *List) errorAt(line int, err error) error { return fmt.Errorf("%s:%d: %w", l.file, line, err) }

// Modules returns all versions, sorted by path and version.
func (l *List) Modules() []module.Version {
	return sortedSet(slices.AppendSeq(slices.Collect(maps.Keys(l.required)), maps.Keys(l.optional)))
}

// Targets returns the files to fetch. Zips come last, because the go command requests them last.
func (l *List) Targets() ([]target.Target, error) {
	var all, zips []target.Target
	for _, m := range l.Modules() {
		files := l.required[m] | l.optional[m]
		for _, k := range []target.Kind{target.Info, target.Mod, target.Zip} {
			t, err := target.ForVersion(m, k)
			switch {
			case err != nil:
				return nil, fmt.Errorf("%s: %w", m, err)
			case k == target.Mod || k == target.Info && files&resolve.Info != 0:
				all = append(all, t)
			case k == target.Zip && files&resolve.Zip != 0:
				zips = append(zips, t)
			}
		}
	}
	return append(all, zips...), nil
}
