package modlist

import (
	"cmp"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
)

const (
	devel        = "(devel)"                // the version of a module that was built from a directory
	filesPackage = "command-line-arguments" // the import path of a package that was named by its files
)

var (
	// programLine matches the first line that "go version" prints for a program.
	programLine = regexp.MustCompile(`^(?:(.+):|go)\s+((?:go\d|devel|unknown$).*)$`)
	moduleLine  = regexp.MustCompile(`^(mod|dep)\s+\S+\s+(v\d|\(devel\))`)
	// goRelease matches a release, and omits suffixes such as " X:boringcrypto" or a vendor's name.
	goRelease = regexp.MustCompile(`^(go\d+\.\d+(?:\.\d+)?(?:(?:rc|beta)\d+)?)(?:$|[ +-])`)
	// dirty matches the suffix of a version that was built with uncommitted changes.
	dirty = regexp.MustCompile(`[+.]dirty$`)
)

// isBuildInfo reports whether lines look like the output of "go version -m".
func isBuildInfo(lines []line) bool {
	return programLine.MatchString(lines[0].text) || slices.ContainsFunc(lines, func(l line) bool { return moduleLine.MatchString(l.raw) })
}

// addBuildInfoLines reads the output of "go version -m" for any number of programs. Unlike
// [debug.ParseBuildInfo], it accepts pasted text, in which tabs are replaced or trimmed.
func (l *List) addBuildInfoLines(lines []line) error {
	type program struct {
		name string
		line int
		info debug.BuildInfo
	}
	var programs []*program
	last := &debug.Module{} // the module that a "=>" line replaces
	for _, line := range lines {
		fields := append(strings.Fields(line.raw), "", "", "")
		header := programLine.FindStringSubmatch(line.raw)
		if fields[0] == "build" {
			header = nil
		}
		if header != nil || len(programs) == 0 {
			programs = append(programs, &program{name: l.file, line: line.n})
		}
		p, m := programs[len(programs)-1], &debug.Module{Path: fields[1], Version: fields[2], Sum: fields[3]}
		switch word := fields[0]; {
		case header != nil:
			p.name, p.info.GoVersion = cmp.Or(header[1], l.file), header[2]
		case word == "path":
			p.info.Path = fields[1]
		case word == "mod" && p.info.Main.Path == "":
			p.info.Main, last = *m, &p.info.Main
		case word == "dep" || word == "mod": // a second "mod" belongs to a program whose first line was removed
			p.info.Deps, last = append(p.info.Deps, m), m
		case word == "=>":
			if dir, ok := strings.CutSuffix(line.raw[len(word):], devel); ok { // a directory's name may have spaces
				m.Path, m.Version = strings.TrimSpace(dir), devel
			}
			last.Replace = m
		case word == "build":
			key, value, _ := strings.Cut(fields[1], "=")
			p.info.Settings = append(p.info.Settings, debug.BuildSetting{Key: key, Value: value})
		case len(p.info.Deps) > 0 || p.info.GoVersion != "" || strings.Contains(line.raw, ": "): // anything else is a title
			l.sources.addGap("%s:%d: expected the output of 'go version -m': correct the error that it reports, or remove the line", l.file, line.n)
		}
	}
	for _, p := range programs {
		if p.info.GoVersion == "" && p.info.Main.Path == "" && len(p.info.Deps) == 0 {
			continue
		}
		if err := l.addBuildInfo(p.name, &p.info); err != nil {
			return l.errorAt(p.line, err)
		}
	}
	return nil
}

// addBuildInfo adds the dependencies of a program. For [ReadSources], it also adds the program's
// own module and its Go release.
func (l *List) addBuildInfo(name string, info *debug.BuildInfo) error {
	for _, dep := range info.Deps {
		if dep == nil {
			continue
		}
		if m, ok := l.sources.linked(dep); ok {
			if err := l.addFields([]string{m.Path, m.Version}); err != nil {
				return err
			}
		}
	}
	if l.sources != nil {
		l.sources.addMainModule(name, info)
		l.sources.addGoRelease(name, info)
	}
	return nil
}

// linked returns the version of m or of its replacement that a program contains. The result is
// false if the code came from a directory.
func (s *Sources) linked(m *debug.Module) (module.Version, bool) {
	actual := cmp.Or(m.Replace, m)
	switch {
	case modfile.IsDirectoryPath(actual.Path):
		s.skipDirectory(m.Path, actual.Path)
	case actual.Version == devel:
		s.skip(m.Path, "it was built from a directory and has no version")
	default:
		return module.Version{Path: actual.Path, Version: actual.Version}, true
	}
	return module.Version{}, false
}

func (s *Sources) addMainModule(name string, info *debug.BuildInfo) {
	s.skipMain()
	if info.Main.Path == "" {
		if len(info.Deps) == 0 && info.Path != filesPackage && !strings.HasPrefix(info.Path, "cmd/") {
			s.addGap("%s has no module information: use 'go version -m' on a program that was built in module mode", name)
		}
		return
	}
	m, ok := s.linked(&info.Main)
	modified := dirty.MatchString(m.Version)
	switch m.Version = dirty.ReplaceAllString(m.Version, ""); {
	case !ok, isLocalPath(m.Path):
	case !isCanonical(m):
		s.addGap("%s has the invalid version %s: specify the MODULE@VERSION that it was built from", name, m)
	case info.Main.Sum == "" && (modified || module.IsPseudoVersion(m.Version)):
		s.Built = append(s.Built, m)
	default:
		s.Versions = append(s.Versions, m)
	}
}

func (s *Sources) addGoRelease(name string, info *debug.BuildInfo) {
	platform := map[string]string{"GOOS": "unknown", "GOARCH": "unknown"} // recorded since Go 1.18
	for _, setting := range info.Settings {
		platform[setting.Key] = setting.Value
	}
	if release := goRelease.FindStringSubmatch(info.GoVersion); release != nil && !strings.Contains(info.GoVersion, "devel") {
		if m := (Toolchain{Name: release[1]}).Module(platform["GOOS"] + "/" + platform["GOARCH"]); isCanonical(m) {
			s.Built = append(s.Built, m)
			return
		}
	}
	s.skip("the standard library of "+name, "the input names no Go release")
}
