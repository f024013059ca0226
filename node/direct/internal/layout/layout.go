// Package layout maps a module to the tags and directories of its repository, by the rules at
// https://go.dev/ref/mod#vcs-version and #vcs-dir. It does no I/O.
package layout

import (
	"path"
	"slices"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/modules/goimport"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/node/direct/internal/refs"
)

// Incompatible is the suffix of a version from v2 on of a module without a go.mod.
const Incompatible = "+incompatible"

// InvalidError reports that a commit does not contain the module, or not with the requested version.
type InvalidError string

func (e InvalidError) Error() string { return string(e) }

// Module is the place of a module in its repository.
type Module struct {
	Path string
	// Dir is the module's directory, without a major version subdirectory. It is also the prefix of its tags.
	Dir string

	major    string // "", "/vN", or ".vN" on gopkg.in
	majorDir string // the major version subdirectory, if the module can be in one
}

// New places a module path in the repository that a tag names.
func New(modulePath string, tag goimport.Tag) (Module, error) {
	unversioned, major, ok := module.SplitPathVersion(modulePath)
	m := Module{Path: modulePath, Dir: path.Join(tag.Subdir), major: major}
	if ok && modulePath == tag.Prefix {
		return m, nil
	}
	if !ok || !goimport.HasPathPrefix(unversioned, tag.Prefix) {
		return m, InvalidError("the repository at " + tag.Prefix + " cannot contain this module")
	}
	m.Dir = path.Join(strings.Trim(strings.TrimPrefix(unversioned, tag.Prefix), "/"), tag.Subdir) // in this order, as in the go command
	if strings.HasPrefix(major, "/") {
		m.majorDir = path.Join(m.Dir, major[1:])
	}
	return m, nil
}

// TagName returns the short name of the tag of a version.
func (m Module) TagName(version string) string {
	return strings.TrimPrefix(m.Dir+"/", "/") + strings.TrimSuffix(version, Incompatible)
}

// Tags returns the tags that can name a version of m or be the base of a pseudo-version.
func (m Module) Tags(l refs.Listing) refs.Listing { return l.WithPrefix(refs.Tags + m.TagName("v")) }

// mayBeIncompatible reports whether m can have +incompatible versions.
func (m Module) mayBeIncompatible() bool { return m.Dir == "" && m.major == "" }

// Versions returns the module's version list in order, including retracted versions. It calls
// hasGoMod for the few versions on whose root go.mod the +incompatible versions depend.
func (m Module) Versions(l refs.Listing, hasGoMod func(version string) (bool, error)) ([]string, error) {
	if strings.HasSuffix(m.major, "-unstable") {
		return nil, nil
	}
	var versions []string
	higher := map[string][]string{} // by major version
	for _, tag := range m.Tags(l) {
		switch v := strings.TrimPrefix(tag.Name, refs.Tags+m.TagName("")); {
		case v != semver.Canonical(v), module.IsPseudoVersion(v):
		case module.MatchPathMajor(v, m.major):
			versions = append(versions, v)
		case m.mayBeIncompatible():
			higher[semver.Major(v)] = append(higher[semver.Major(v)], v)
		}
	}
	// A project that has adopted modules by its last v0 or v1 has no +incompatible versions. Nor has
	// a major version that has adopted them by its last tag.
	semver.Sort(versions)
	if len(higher) > 0 && len(versions) > 0 {
		if adopted, err := hasGoMod(versions[len(versions)-1]); adopted || err != nil {
			return versions, err
		}
	}
	for _, series := range higher {
		adopted, err := hasGoMod(slices.MaxFunc(series, semver.Compare))
		if err != nil {
			return nil, err
		}
		if !adopted {
			versions = append(versions, sliceutil.Map(series, func(v string) string { return v + Incompatible })...)
		}
	}
	semver.Sort(versions)
	return versions, nil
}

// Root is where a commit has the module.
type Root struct {
	Dir         string
	GoMod       []byte
	Synthesized bool // the commit has no go.mod, and GoMod has only the module line
}

// Find returns the module's root in the commit whose files read returns. The error is that of read, or an InvalidError.
func (m Module) Find(read func(name string) (data []byte, found bool, err error)) (Root, error) {
	goMod, found, err := read(path.Join(m.Dir, "go.mod"))
	if err != nil {
		return Root{}, err
	}
	root := Root{Dir: m.Dir, GoMod: goMod}
	if m.majorDir != "" {
		nested, isNested, err := read(path.Join(m.majorDir, "go.mod"))
		switch {
		case err != nil:
			return Root{}, err
		case isNested && m.hasMajorOf(nested) && m.hasMajorOf(goMod):
			return Root{}, InvalidError("go.mod and " + m.major[1:] + "/go.mod both declare this major version")
		case isNested:
			root, found = Root{Dir: m.majorDir, GoMod: nested}, true
		}
	}
	name := path.Join(root.Dir, "go.mod")
	switch {
	case found && m.hasMajorOf(root.GoMod):
		return root, nil
	case found:
		return Root{}, InvalidError(name + " does not declare a module path with this major version")
	case m.Dir != "" || strings.HasPrefix(m.major, "/"):
		return Root{}, InvalidError("missing " + name)
	}
	return Root{GoMod: []byte("module " + modfile.AutoQuote(m.Path) + "\n"), Synthesized: true}, nil
}

// hasMajorOf reports whether a go.mod fits m. Only the major version of its path counts, so that forks work.
func (m Module) hasMajorOf(goMod []byte) bool {
	declared := modfile.ModulePath(goMod)
	_, major, valid := module.SplitPathVersion(declared)
	if m.major == "" { // the go command lets such a path replace any module on gopkg.in
		hasNoSuffix := declared != "" && valid && major == ""
		return hasNoSuffix || strings.HasPrefix(declared, "gopkg.in/")
	}
	return valid && major != "" && major[1:] == m.major[1:]
}

// CheckTagged returns an InvalidError unless version is the canonical name for its tag, which has the given root.
func (m Module) CheckTagged(version string, root Root) error {
	tagged, marked := strings.CutSuffix(version, Incompatible)
	switch compatible := module.MatchPathMajor(tagged, m.major); {
	case compatible && marked:
		return InvalidError("the canonical version is " + tagged)
	case compatible:
		return nil
	case !m.mayBeIncompatible() || !root.Synthesized:
		return InvalidError("the module has a go.mod file, so its path must match the major version")
	case !marked:
		return InvalidError("the canonical version is " + tagged + Incompatible)
	}
	return nil
}
