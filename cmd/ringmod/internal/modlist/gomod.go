package modlist

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"go/version"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	modzip "golang.org/x/mod/zip"

	"github.com/ringmod/ringmod/internal/config/textfile"
)

var (
	directive = regexp.MustCompile(`^(module|require|replace|exclude|retract|godebug|tool|ignore|toolchain)(\s+\S+|\s*\()|^go\s+[0-9]`)
	// use matches a "use" directive, which occurs only in a go.work.
	use = regexp.MustCompile(`^use(\s+\S+|\s*\()`)
)

func isWork(lines []line) bool {
	return directive.MatchString(lines[0].text) && slices.ContainsFunc(lines, func(l line) bool { return use.MatchString(l.text) }) ||
		use.MatchString(lines[0].text)
}

// isGoMod reports whether lines look like a go.mod. It skips a list header like "module version".
func isGoMod(lines []line) bool {
	if isHeader(strings.Fields(lines[0].text)) && len(lines) > 1 {
		lines = lines[1:]
	}
	return directive.MatchString(lines[0].text)
}

const maxGoModErrors = 10 // maximum number of parse errors to report

func parseGoMod(name string, data []byte) (*modfile.File, error) {
	if len(data) > modzip.MaxGoMod {
		return nil, &textfile.TooLargeError{Name: name, Limit: textfile.Limit{Bytes: modzip.MaxGoMod, Kind: "a go.mod"}}
	}
	f, err := modfile.Parse(name, data, nil)
	return f, firstErrors(err)
}

func firstErrors(err error) error {
	if list, ok := errors.AsType[modfile.ErrorList](err); ok {
		return list[:min(len(list), maxGoModErrors)]
	}
	return err
}

// addGoMod adds the main module in dir. The named file is its go.mod, or an alternative such as go.tool.mod.
func (l *List) addGoMod(dir, name string, data []byte) error {
	f, err := parseGoMod(name, data)
	if err != nil {
		return err
	}
	if len(f.Require) == 0 {
		l.Notes = append(l.Notes, name+" has no requirements")
	}
	b := newBuild().addMain(dir, f)
	l.builds = append(l.builds, b)
	l.toolchains = append(l.toolchains, Toolchain{toolchainName(f.Go, f.Toolchain), name})
	if filepath.Ext(name) != ".mod" {
		return nil
	}
	if !sameFile(name, filepath.Join(dir, "go.mod")) {
		return l.addGoSum(name, f)
	}
	if alternate := modFile(dir); alternate != "" && !sameFile(alternate, name) {
		l.Notef("%s is read although -modfile in GOFLAGS selects %s: to follow the flag, specify the directory", name, alternate)
	}
	if work := findWork(dir); work != "" {
		l.Notef("%s is read on its own: to include the build list of its workspace, specify %s", name, work)
		l.sources.compareWorkspace(b, work)
	}
	return l.addGoSum(name, f)
}

// isStandalone reports whether the go.mod in dir declares the module path and has no requirements.
// The output of "go list -m all" is then only that path, which otherwise lacks a version by mistake.
func isStandalone(dir, path string) bool {
	p, err := LoadModule(dir, cmp.Or(modFile(dir), filepath.Join(dir, "go.mod")))
	return err == nil && p.build.mains[path] && len(p.build.roots) == 0
}

// addGoSum adds the versions in the go.sum beside a go.mod. They include modules imported by the
// tests of dependencies, which only "go mod tidy" needs.
func (l *List) addGoSum(goMod string, f *modfile.File) error {
	_, err := l.addSums(sumFile(goMod))
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if len(f.Require) > 0 {
		l.Notef("%s has no %s, so modules that 'go mod tidy' needs may be missing: run 'go mod tidy' first", goMod, filepath.Base(sumFile(goMod)))
	}
	return nil
}

// sumFile returns the name of the checksum file that belongs to a .mod file.
func sumFile(goMod string) string { return strings.TrimSuffix(goMod, ".mod") + ".sum" }

// addSums adds the versions of a go.sum or go.work.sum as optional, and returns those with a zip hash.
func (l *List) addSums(name string) ([]module.Version, error) {
	data, err := textfile.List.ReadFile(name)
	if err != nil || len(bytes.TrimSpace(data)) == 0 {
		return nil, err
	}
	sums := New()
	if err := sums.Add(name, data); err != nil {
		return nil, err
	}
	for m, files := range sums.required {
		l.WantOptional(m, files)
	}
	for m, hashes := range sums.sums {
		for _, sum := range hashes {
			l.addSum(m, sum)
		}
	}
	return withZip(sums.required), nil
}

// member is a module of a workspace.
type member struct {
	dir  string
	file *modfile.File
}

func readWorkspace(name string, data []byte) (*build, *modfile.WorkFile, []member, error) {
	work, err := modfile.ParseWork(name, data, nil)
	if err != nil {
		return nil, nil, nil, firstErrors(err)
	}
	if len(work.Use) == 0 {
		return nil, nil, nil, errors.New(name + " has no use directive: add modules with 'go work use'")
	}
	workspace := newBuild()
	workspace.workspace = true
	workspace.addReplacements(filepath.Dir(name), work.Replace)
	var members []member
	for _, use := range work.Use {
		dir := relativeTo(filepath.Dir(name), use.Path)
		goMod := filepath.Join(dir, "go.mod")
		data, err := textfile.List.ReadFile(goMod)
		if err != nil {
			// The cause is not wrapped: callers must not conclude that the go.work itself is missing.
			return nil, nil, nil, fmt.Errorf("%s:%d: %s: correct the use directive, or run 'go work use -r .'", name, use.Syntax.Start.Line, err.Error())
		}
		f, err := parseGoMod(goMod, textfile.Decode(data))
		if err != nil {
			return nil, nil, nil, err
		}
		workspace.addMain(dir, f)
		members = append(members, member{dir, f})
	}
	return workspace, work, members, nil
}

// addWork adds a workspace, and also each member alone, because "go mod tidy" ignores go.work.
func (l *List) addWork(name string, data []byte) error {
	workspace, work, members, err := readWorkspace(name, data)
	if err != nil {
		return err
	}
	l.builds = append(l.builds, workspace)
	l.sources.addWorkspace(workspace)
	for _, m := range members {
		l.sources.addMember(m.dir)
		alone := newBuild().addMain(m.dir, m.file)
		alone.optional = true // a member may fail to build outside its workspace
		l.builds = append(l.builds, alone)
		if err := l.addGoSum(filepath.Join(m.dir, "go.mod"), m.file); err != nil {
			return err
		}
	}
	l.toolchains = append(l.toolchains, Toolchain{toolchainName(work.Go, work.Toolchain), name})
	if workspace.summed, err = l.addSums(name + ".sum"); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// AddProgram adds the modules that "go install" needs to build the main packages of m. If it
// cannot, it adds a note instead.
func (l *List) AddProgram(m module.Version, goMod []byte) {
	f, err := parseGoMod("go.mod", goMod)
	switch {
	case err != nil:
		l.Notef("the requirements of %s are not included: %v", m, err)
		return
	case len(f.Replace)+len(f.Exclude) > 0:
		l.Notef("the requirements of %s are not included: 'go install' rejects its replace or exclude directives; specify the go.mod of a checkout", m)
		return
	case f.Go == nil && len(f.Require) == 0:
		l.Notef("%s declares no requirements: if it imports other modules, specify them too", m)
	}
	b := newBuild().addMain("", f)
	b.program = true
	l.builds = append(l.builds, b)
	l.programs[m.Path] = true
	if name := toolchainName(f.Go, nil); version.Compare(name, l.programToolchain.Name) > 0 {
		l.programToolchain = Toolchain{name, m.String()}
	}
}

// IsProgram reports whether AddProgram added a version of the module.
func (l *List) IsProgram(path string) bool { return l.programs[path] }

// vendored matches a module line in vendor/modules.txt.
var vendored = regexp.MustCompile(`^# (\S+)( v\S+)?( => (.+?)( v\S+)?)?$`)

// isVendored reports whether lines look like a vendor/modules.txt, with "# module version" lines
// and package paths or "##" markers. In a plain list, "#" starts a comment.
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
	lines = slices.DeleteFunc(slices.Clone(lines), func(l line) bool { return l.raw == "" })
	for i, line := range lines {
		found := vendored.FindStringSubmatch(line.raw)
		if found == nil {
			continue
		}
		// The file ends with the remaining replace directives, even unused ones. Unlike modules, they
		// are followed by neither markers nor packages.
		if l.sources != nil && found[3] != "" && (i+1 == len(lines) || vendored.MatchString(lines[i+1].raw)) {
			continue
		}
		if modfile.IsDirectoryPath(found[4]) {
			l.sources.skipDirectory(found[1], found[4]+found[5])
			continue
		}
		if found[3] != "" {
			found = found[3:]
		}
		m := module.Version{Path: found[1], Version: strings.TrimSpace(found[2])}
		if m.Version == "" || isLocalPath(m.Path) { // a comment, or a member of the workspace
			continue
		}
		if !isCanonical(m) {
			return l.errorAt(line.n, errors.New(m.String()+" is not a valid module version: regenerate the file with 'go mod vendor'"))
		}
		l.Want(m, true)
	}
	return nil
}
