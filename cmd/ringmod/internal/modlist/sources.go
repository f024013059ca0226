package modlist

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Sources lists the module versions for which a project or list needs the zip, not just go.mod.
type Sources struct {
	// Versions is sorted. Replaced versions appear as their replacements.
	Versions []module.Version
	// Gaps lists what the input hides. Callers must add them to the coverage of their result.
	Gaps []*ringmodv1.Gap
	// Notes holds messages for the user that do not make a result partial.
	Notes []string
}

// addGap records what the input hides. The detail must name the fix.
func (s *Sources) addGap(detail string) {
	s.Gaps = append(s.Gaps, &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_INPUT, Detail: detail})
}

// ErrNoProject means that a directory has neither a go.work nor a go.mod.
var ErrNoProject = errors.New("the directory has no go.mod or go.work")

// ReadSources reads a project directory, any file that [List.Add] accepts, or stdin if name is "-".
// It uses no network, and omits versions for which only the go.mod is needed.
func ReadSources(name string, stdin io.Reader) (*Sources, error) {
	name, data, err := ReadInput(name, stdin)
	if err != nil {
		return nil, err
	}
	l := New()
	if err := l.Add(name, data); err != nil {
		return nil, err
	}
	if len(l.Queries) > 0 {
		return nil, fmt.Errorf("%s: %s is not an exact version: list versions such as v1.2.3", name, l.Queries[0])
	}
	s := &Sources{Versions: withZip(l.required), Notes: l.Notes}
	for _, b := range l.builds {
		if !b.optional {
			s.addBuild(name, b, withZip(l.optional))
		}
	}
	module.Sort(s.Versions)
	s.Versions = slices.Compact(s.Versions)
	return s, nil
}

// ReadInput returns the display name and content of a file, or of stdin if name is "-". For a
// directory, it reads go.work or else go.mod.
func ReadInput(name string, stdin io.Reader) (string, []byte, error) {
	if name == "-" {
		data, err := textfile.List.ReadAll("standard input", stdin)
		return "standard input", data, err
	}
	if info, err := os.Stat(name); err != nil || !info.IsDir() {
		data, err := textfile.List.ReadFile(name)
		return name, data, err
	}
	for _, base := range []string{"go.work", "go.mod"} {
		file := filepath.Join(name, base)
		if data, err := textfile.List.ReadFile(file); !errors.Is(err, os.ErrNotExist) {
			return file, data, err
		}
	}
	return "", nil, fmt.Errorf("%s: %w", name, ErrNoProject)
}

func withZip(files map[module.Version]resolve.Files) []module.Version {
	return slices.DeleteFunc(slices.Collect(maps.Keys(files)), func(m module.Version) bool { return files[m]&resolve.Zip == 0 })
}

// addBuild adds the highest required version of each module. A go.mod for Go 1.16 or earlier omits
// most indirect dependencies, so those are taken from the summed argument, which lists the versions
// that have a zip hash in go.sum.
func (s *Sources) addBuild(name string, b *build, summed []module.Version) {
	selected := map[string]string{}
	raise := func(m module.Version) {
		if !b.excluded[m] && !b.mains[m.Path] && semver.Compare(m.Version, selected[m.Path]) > 0 {
			selected[m.Path] = m.Version
		}
	}
	for _, root := range b.roots {
		raise(root.module)
	}
	if b.unpruned && len(b.roots) > 0 {
		listed := maps.Clone(selected)
		for _, m := range summed {
			if listed[m.Path] == "" || b.workspace {
				raise(m)
			}
		}
		if len(summed) == 0 {
			s.addGap(name + " is for Go 1.16 or earlier and has no go.sum, so its indirect dependencies are unknown: run 'go mod tidy'")
		}
	}
	for _, path := range slices.Sorted(maps.Keys(selected)) {
		if m := b.actual(module.Version{Path: path, Version: selected[path]}); m.Version != "" {
			s.Versions = append(s.Versions, m)
		} else {
			s.Notes = append(s.Notes, fmt.Sprintf("%s is not checked, because the directory %s replaces it", path, m.Path))
		}
	}
}
