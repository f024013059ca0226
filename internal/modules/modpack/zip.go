package modpack

import (
	"archive/zip"
	"cmp"
	"context"
	"fmt"
	"io"
	"path"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
	modzip "golang.org/x/mod/zip"
	"golang.org/x/text/unicode/norm"

	"github.com/ringmod/ringmod/internal/modules/modhash"
)

// maxName is PATH_MAX on Linux. The go command could not extract a file with a longer name.
const maxName = 4096

// commitID matches the comment that git archive, and therefore GitHub and GitLab, put on a zip.
var commitID = regexp.MustCompile(`^([0-9a-f]{40}|[0-9a-f]{64})$`)

// FromZip selects the files of m from z.
//
// The archive of a commit and a zip with the MODULE@VERSION/ prefix contain what their author
// chose, so only the go command's rules apply. Any other zip is a copy of a directory: it also
// loses macOS metadata and git-ignored secrets, and is refused if it has other secrets.
func FromZip(ctx context.Context, m module.Version, z *zip.Reader) (*Contents, error) {
	c := &Contents{module: m}
	isCommit := commitID.MatchString(z.Comment)
	var files []file
	var metadata []Note
	for _, f := range z.File {
		if len(f.Name) > maxName {
			return nil, fmt.Errorf("file name %.50q... is longer than %d bytes", f.Name, maxName)
		}
		name := cleanName(f.Name)
		vcs := vcsMetadata.FindString(name)
		switch {
		case name == "" || strings.HasSuffix(name, "/") || f.Mode().IsDir():
		case !isCommit && strings.HasPrefix(name, "__MACOSX/"),
			!isCommit && !strings.HasPrefix(name, m.String()+"/") && macOSMetadata.MatchString(name):
			metadata = append(metadata, Note{name, reasonMacOS})
		case vcs != "" && !isCommit && !isTestRepository(m, name):
			metadata = append(metadata, Note{vcs, reasonVCS})
		default:
			files = append(files, file{path: name, info: f.FileInfo(), open: f.Open})
		}
	}
	top := commonDir(files)
	root, err := moduleRoot(m, files, top, isCommit)
	if err != nil {
		return nil, err
	}
	for _, n := range metadata {
		c.omit(strings.TrimPrefix(n.Path, root), n.Reason)
	}
	asIs := isCommit || root == m.String()+"/"
	hasLicense := slices.ContainsFunc(files, func(f file) bool { return f.path == root+"LICENSE" })
	for _, f := range files {
		name, inside := strings.CutPrefix(f.path, root)
		switch {
		case !inside && !hasLicense && name == top+"LICENSE":
			f.path, f.note = "LICENSE", reasonLicense
			f.info = regularFile{size: f.info.Size()} // the go command copies the blob, even that of a symlink
			c.files = append(c.files, f)
		case !inside:
			c.omit(name, reasonOutside)
		case asIs:
			f.path = name
			c.files = append(c.files, f)
		}
	}
	if !asIs {
		if err := c.addByGitignore(ctx, files, root, Options{}); err != nil {
			return nil, err
		}
	}
	return c, c.finish(Options{})
}

// isTestRepository reports whether name is in a module zip and belongs to a nested Mercurial,
// Subversion or Bazaar directory. Git can track those, and the go command then includes them.
func isTestRepository(m module.Version, name string) bool {
	name, ok := strings.CutPrefix(name, m.String()+"/")
	return ok && strings.Count(vcsMetadata.FindString(name), "/") > 1 && !slices.Contains(strings.Split(name, "/"), ".git")
}

// Matches reports whether z, from which c was selected, already is the module zip.
func (c *Contents) Matches(z *zip.Reader) bool {
	prefix := c.module.String() + "/"
	return len(c.files) == len(z.File) && !slices.ContainsFunc(z.File, func(f *zip.File) bool {
		return !strings.HasPrefix(f.Name, prefix) || f.Name != cleanName(f.Name)
	})
}

// GoMod returns the go.mod of a module zip, and verifies that it declares m.
func GoMod(m module.Version, r io.ReaderAt, size int64) ([]byte, error) {
	data, err := modhash.ModInZip(m, r, size)
	if data == nil || err != nil {
		return nil, cmp.Or(err, errNoGoMod(m))
	}
	_, err = checkGoMod(m, data)
	return data, err
}

// cleanName undoes the habits of archivers: backslashes on Windows, "./" from bsdtar, and
// decomposed accents on macOS.
func cleanName(name string) string {
	name = strings.ReplaceAll(name, `\`, "/")
	for strings.HasPrefix(name, "./") {
		name = name[len("./"):]
	}
	return composed(name)
}

// composed returns name in Unicode NFC if the go command would reject it as it is.
func composed(name string) string {
	if norm.NFC.IsNormalString(name) || module.CheckFilePath(name) == nil {
		return name
	}
	return norm.NFC.String(name)
}

// commonDir returns the deepest directory that contains all files: "" or with a trailing slash.
func commonDir(files []file) (dir string) {
	for i, f := range files {
		if i == 0 {
			dir, _ = path.Split(f.path)
		}
		for !strings.HasPrefix(f.path, dir) {
			dir, _ = path.Split(dir[:len(dir)-1])
		}
	}
	return dir
}

// moduleRoot returns the directory of m's go.mod: "" or with a trailing slash.
func moduleRoot(m module.Version, files []file, top string, isCommit bool) (string, error) {
	goMods := make(map[string]file)
	root, depth := "", -1
	for _, f := range files {
		if dir, base := path.Split(f.path); base == "go.mod" {
			goMods[dir] = f
			if d := strings.Count(dir, "/"); depth < 0 || d < depth {
				root, depth = dir, d
			}
		}
	}
	if depth < 0 {
		return "", errNoGoMod(m)
	}
	if top == "" && root != "" && !isCommit {
		// Probably a mistake in the zip command rather than a repository.
		stray := slices.IndexFunc(files, func(f file) bool { return !strings.HasPrefix(f.path, root) })
		return "", fmt.Errorf("the zip has %q outside %q, the directory of its go.mod: zip only that directory", files[stray].path, root)
	}
	if dir, ok := declaringDir(m, goMods, top); ok {
		root = dir
	}
	name := strings.TrimSuffix(root, "/")
	if _, version, _ := strings.Cut(path.Base(name), "@"); semver.IsValid(version) && !namesVersion(name, m) {
		return "", fmt.Errorf("the zip belongs to %s", name)
	}
	return root, nil
}

// declaringDir looks for m among several modules of a repository, in the directories where the go
// command could find it: top, or a subdirectory that is a suffix of the module path.
func declaringDir(m module.Version, goMods map[string]file, top string) (string, bool) {
	if len(goMods) < 2 {
		return "", false
	}
	dirs := []string{top}
	withoutMajor, _, _ := module.SplitPathVersion(m.Path)
	for _, p := range []string{m.Path, withoutMajor} {
		for _, rest, ok := strings.Cut(p, "/"); ok; _, rest, ok = strings.Cut(rest, "/") {
			dirs = append(dirs, top+rest+"/")
		}
	}
	for _, dir := range dirs {
		if f, ok := goMods[dir]; ok {
			if data, err := f.read(modzip.MaxGoMod); err == nil && modfile.ModulePath(data) == m.Path {
				return dir, true
			}
		}
	}
	return "", false
}

// namesVersion reports whether dir is MODULE@VERSION, a suffix of it, or its module cache directory.
func namesVersion(dir string, m module.Version) bool {
	dir = "/" + strings.ToLower(strings.ReplaceAll(dir, "!", ""))
	want := "/" + strings.ToLower(m.String())
	return strings.HasSuffix(dir, want) || strings.HasSuffix(want, dir)
}
