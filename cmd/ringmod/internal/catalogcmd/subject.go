package catalogcmd

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/modlist"
	"github.com/ringmod/ringmod/internal/config/settings"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// subject is what the vuln command checks. The zero value selects all versions in use.
type subject struct {
	pattern, id string

	name     string // of the file or MODULE@VERSION that versions come from
	versions []*ringmodv1.ModuleVersion
	typed    bool // the only version is the argument, whose path may be that of a package
	gaps     []*ringmodv1.Gap
	notes    []string
	// goReleases has the versions of the toolchain that stand for the standard library of a program.
	goReleases map[string]bool
}

var (
	// identifier matches an OSV identifier, also at the end of an advisory's URL.
	identifier = regexp.MustCompile(`^(?:https?://\S+/)?((?i:GO|CVE|GHSA|MAL)-[\w-]+)/?$|^([A-Za-z]\w*-[\w-]*\d[\w-]*)$`)
	// fileName matches arguments that are much more likely to be files than module patterns.
	fileName = regexp.MustCompile(`^[./~\\]|^[A-Za-z]:[\\/]|(?i)\.(mod|sum|work|txt|json|csv|tsv)$`)
)

// parseSubject interprets an argument as an existing file or project, an identifier, MODULE@VERSION
// or a pattern, in that order.
func parseSubject(arg string, stdin io.Reader) (*subject, error) {
	name := arg
	if fileName.MatchString(arg) {
		name = strings.TrimSuffix(arg, "/...") // as in "govulncheck ./..."
	}
	if _, err := os.Stat(name); err == nil || name == "-" {
		s, err := readSubject(arg, stdin)
		// A directory such as github.com/org may exist by coincidence.
		if host, _, _ := strings.Cut(filepath.ToSlash(arg), "/"); !errors.Is(err, modlist.ErrNoProject) || fileName.MatchString(arg) || !strings.Contains(host, ".") {
			return s, err
		}
	} else if fileName.MatchString(arg) && !strings.Contains(arg, "@") {
		hint := ""
		if strings.Contains(arg, "/") && module.CheckPath(arg) == nil {
			hint = "; if it is a module path, add /... to it"
		}
		return nil, settings.Usagef("cannot read %s: %w%s", arg, errors.Unwrap(err), hint)
	}
	if m := identifier.FindStringSubmatch(strings.TrimSpace(arg)); m != nil {
		return &subject{id: m[1] + m[2]}, nil
	}
	pattern, version, err := parseSelector(arg)
	if err != nil {
		return nil, fmt.Errorf("no such file, and not a module pattern: %w", err)
	}
	if version != nil {
		return &subject{name: versionName(version), versions: []*ringmodv1.ModuleVersion{version}, typed: true}, nil
	}
	return &subject{pattern: pattern}, nil
}

func readSubject(name string, stdin io.Reader) (*subject, error) {
	sources, err := modlist.ReadSources(name, stdin)
	if err != nil {
		return nil, err
	}
	s := &subject{name: strings.TrimSuffix(name, "/..."), gaps: sources.Gaps, notes: sources.Notes, goReleases: map[string]bool{}}
	if name == "-" {
		s.name = "standard input"
	}
	for _, m := range slices.Concat(sources.Versions, sources.Built) {
		s.versions = append(s.versions, &ringmodv1.ModuleVersion{Path: m.Path, Version: m.Version})
	}
	for _, m := range sources.Built {
		if m.Path == modlist.ToolchainPath {
			s.goReleases[m.Version] = true
		}
	}
	return s, nil
}

// outsideProgram reports whether a finding in a program's Go release affects only commands such as
// the go command, which the program does not contain.
func (s *subject) outsideProgram(f *ringmodv1.VulnFinding) bool {
	inLibrary := func(pkg string) bool { return !strings.HasPrefix(pkg, "cmd/") }
	return f.GetModule() == modlist.ToolchainPath && s.goReleases[f.GetVersion()] && len(f.GetPackages()) > 0 && !slices.ContainsFunc(f.GetPackages(), inLibrary)
}
