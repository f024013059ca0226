// Package modpack builds the zip of a module version from a directory or from a zip made by any
// archiver, and records the files that it leaves out.
//
// It decides which files a published version has, including the treatment of git-ignored files and of names
// that suggest secrets.
package modpack

import (
	"archive/zip"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	modzip "golang.org/x/mod/zip"

	"github.com/ringmod/ringmod/internal/modules/gomod"
	"github.com/ringmod/ringmod/internal/sliceutil"
)

// Reasons for omitting a file, in addition to those of golang.org/x/mod/zip.
const (
	reasonVCS       = "version control metadata"
	reasonMacOS     = "macOS metadata"
	reasonOutside   = "outside the module directory"
	reasonSubmodule = "git submodule"
	reasonSecret    = "git-ignored and may contain secrets; to publish it, use ringmod publish --include-secrets"
)

// Reasons for pointing out an included file.
const (
	reasonIgnored     = "git-ignored"
	reasonUntracked   = "not committed"
	reasonModified    = "has uncommitted changes"
	reasonAsCommitted = "published as committed; only its line endings or file type differ on disk"
	reasonMaybeSecret = "may contain secrets"
	reasonLicense     = "copied from the repository root"
	reasonFiltered    = "published as stored in git, without applying its filter (such as Git LFS)"
)

// Note names a file and why it is reported. A Path that ends in a slash is a whole directory.
type Note struct{ Path, Reason string }

// Contents are the files of a module version.
type Contents struct {
	Omitted  []Note // files that are not published
	Included []Note // published files that the publisher might not expect
	// GitError is set if the directory is in a checkout that git could not open. The files were
	// then read from disk.
	GitError error

	module  module.Version
	files   []file
	archive io.Closer // backs files; may be nil
}

// file is a candidate for the module zip. It implements modzip.File.
type file struct {
	path string // relative to the module root
	info fs.FileInfo
	open func() (io.ReadCloser, error)
	note string // reason to report the file if it is included
	// secret is set if the name suggests credentials and the content is in no commit.
	secret bool
	// packed, if set, is the file in an archive from git, whose compressed bytes can be copied.
	packed *zip.File
}

func (f file) Path() string                 { return f.path }
func (f file) Lstat() (fs.FileInfo, error)  { return f.info, nil }
func (f file) Open() (io.ReadCloser, error) { return f.open() }

// read returns the content of a file of at most limit bytes.
func (f file) read(limit int64) ([]byte, error) {
	size := f.info.Size()
	if size < 0 || size > limit {
		return nil, fmt.Errorf("%s is larger than the limit of %d MiB", f.path, limit>>20)
	}
	r, err := f.open()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", f.path, err)
	}
	defer r.Close()
	data := make([]byte, size)
	if _, err := io.ReadFull(r, data); err != nil {
		return nil, fmt.Errorf("%s: %w", f.path, err)
	}
	return data, nil
}

func (c *Contents) omit(path, reason string) { c.Omitted = append(c.Omitted, Note{path, reason}) }

// Close releases temporary files.
func (c *Contents) Close() error {
	if c.archive == nil {
		return nil
	}
	return c.archive.Close()
}

// Paths returns the published files, relative to the module root.
func (c *Contents) Paths() []string {
	return sliceutil.Map(c.files, func(f file) string { return f.path })
}

// CheckVersion rejects a canonical version that no module with a go.mod can have.
func CheckVersion(m module.Version) error {
	if strings.HasSuffix(m.Version, "+incompatible") {
		return errors.New("+incompatible is for versions without a go.mod, and a published module has one: from v2 on, the module path ends in /v2")
	}
	return module.Check(m.Path, m.Version)
}

func errNoGoMod(m module.Version) error {
	return fmt.Errorf("the module has no go.mod: 'go mod init %s' creates one", m.Path)
}

// checkGoMod verifies that a go.mod declares m, and returns its go version, if any.
func checkGoMod(m module.Version, data []byte) (goVersion string, err error) {
	var declared string
	err = gomod.Scan(data, func(f *modfile.File) {
		if f.Module != nil {
			declared = f.Module.Mod.Path
		}
		if f.Go != nil {
			goVersion = f.Go.Version
		}
	})
	switch {
	case err != nil:
		return "", err
	case declared == "":
		return "", fmt.Errorf("the go.mod has no line 'module %s'", m.Path)
	case declared != m.Path:
		return "", fmt.Errorf("the go.mod says 'module %s', not %s", declared, m.Path)
	}
	return goVersion, nil
}

// finish applies the go command's rules to the candidate files, completes the notes, and refuses
// the secrets that remain.
func (c *Contents) finish(opts Options) error {
	i := slices.IndexFunc(c.files, func(f file) bool { return f.path == "go.mod" && f.info.Mode().IsRegular() })
	if i < 0 {
		return errNoGoMod(c.module)
	}
	data, err := c.files[i].read(modzip.MaxGoMod)
	if err != nil {
		return err
	}
	goVersion, err := checkGoMod(c.module, data)
	if err != nil {
		return err
	}
	slices.SortFunc(c.files, func(a, b file) int { return cmp.Compare(a.path, b.path) })
	candidates := make([]modzip.File, len(c.files))
	for i, f := range c.files {
		if i > 0 && f.path == c.files[i-1].path {
			return fmt.Errorf("two files are named %q", f.path)
		}
		if f.path == "go.mod" {
			// CheckFiles would parse the whole file, only to learn which vendoring rules apply.
			f.open = func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader("go " + goVersion)), nil }
		}
		candidates[i] = f
	}
	if err := c.applyRules(candidates); err != nil || opts.IncludeSecrets {
		return err
	}
	return c.refuseSecrets()
}

// applyRules removes the files that the go command omits, and fails if it rejects one. candidates stand for c.files.
func (c *Contents) applyRules(candidates []modzip.File) error {
	checked, err := modzip.CheckFiles(candidates)
	if len(checked.Invalid) > 1 {
		return fmt.Errorf("%w (and %d more invalid files)", checked.Invalid[0], len(checked.Invalid)-1)
	}
	if err != nil {
		return err
	}
	omitted := make(map[string]bool)
	for _, f := range checked.Omitted {
		omitted[f.Path] = true
		c.omit(f.Path, f.Err.Error())
	}
	c.files = slices.DeleteFunc(c.files, func(f file) bool { return omitted[f.path] })
	for _, f := range c.files {
		if f.note != "" {
			c.Included = append(c.Included, Note{f.path, f.note})
		}
	}
	slices.SortFunc(c.Omitted, func(a, b Note) int { return cmp.Compare(a.Path, b.Path) })
	c.Omitted = slices.Compact(c.Omitted)
	return nil
}

// WriteZip writes the module zip to w. It does not use modzip.Create, whose memory use grows with
// the number of directives in the go.mod.
func (c *Contents) WriteZip(ctx context.Context, w io.Writer) error {
	z := zip.NewWriter(w)
	for _, f := range c.files {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := addFile(z, c.module.String()+"/"+f.path, f); err != nil {
			return fmt.Errorf("%s: %w", f.path, err)
		}
	}
	return z.Close()
}

func addFile(z *zip.Writer, name string, f file) error {
	if f.packed != nil {
		return copyPacked(z, name, f.packed)
	}
	r, err := f.open()
	if err != nil {
		return err
	}
	defer r.Close()
	w, err := z.Create(name)
	if err != nil {
		return err
	}
	n, err := io.Copy(w, io.LimitReader(r, f.info.Size()+1))
	if err == nil && n != f.info.Size() {
		return errors.New("file changed while it was being read")
	}
	return err
}

// copyPacked adds f under another name without compressing it again.
func copyPacked(z *zip.Writer, name string, f *zip.File) error {
	const flagUTF8 = 0x800
	r, err := f.OpenRaw()
	if err != nil {
		return err
	}
	w, err := z.CreateRaw(&zip.FileHeader{
		Name: name, Flags: f.Flags & flagUTF8, Method: f.Method, ReaderVersion: 20, CreatorVersion: 20,
		CRC32: f.CRC32, CompressedSize64: f.CompressedSize64, UncompressedSize64: f.UncompressedSize64,
	})
	if err != nil {
		return err
	}
	_, err = io.Copy(w, r)
	return err
}
