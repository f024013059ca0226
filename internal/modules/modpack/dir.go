package modpack

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"

	"golang.org/x/mod/module"
)

// Options change which files FromDir selects.
type Options struct {
	IncludeSecrets bool // publish uncommitted files that may contain secrets
	ExcludeIgnored bool // omit all git-ignored files
	NoGit          bool // read all files from disk, even in a git checkout
}

// FromDir selects the files of m from dir. In a git checkout, unmodified files are read from HEAD
// as the go command would read them, so that a clean checkout has the hash of its commit.
// The caller must close the result.
func FromDir(ctx context.Context, m module.Version, dir string, opts Options) (*Contents, error) {
	dir, err := filepath.Abs(dir)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil {
		return nil, err
	}
	c := &Contents{module: m}
	if err := c.addDir(ctx, dir, opts); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	if err := c.finish(opts); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

func (c *Contents) addDir(ctx context.Context, dir string, opts Options) error {
	if !opts.NoGit && inCheckout(dir) {
		var co *checkout
		if co, c.GitError = openCheckout(ctx, dir); c.GitError == nil {
			return c.addCheckout(ctx, co, opts)
		}
	}
	files, err := c.walk(dir, nil)
	if err != nil {
		return err
	}
	return c.addByGitignore(ctx, files, "", opts)
}

// inCheckout reports whether dir or a parent has a .git, which is a file in a worktree or submodule.
func inCheckout(dir string) bool {
	for {
		if _, err := os.Lstat(filepath.Join(dir, ".git")); err == nil {
			return true
		}
		parent := filepath.Dir(dir)
		if parent == dir {
			return false
		}
		dir = parent
	}
}

// walk lists the files in dir, except version control metadata and the directories in skip.
// It does not follow symlinks.
func (c *Contents) walk(dir string, skip map[string]bool) (files []file, err error) {
	err = filepath.WalkDir(dir, func(full string, d fs.DirEntry, walkErr error) error {
		rel, err := filepath.Rel(dir, full)
		if err != nil || rel == "." {
			return errors.Join(err, walkErr)
		}
		name := composed(filepath.ToSlash(rel))
		switch {
		case walkErr != nil && inNestedModule(dir, name):
			c.omit(name+"/", "directory is in another module")
			return nil
		case walkErr != nil:
			return walkErr
		case d.IsDir() && skip[name]:
			return fs.SkipDir
		case d.IsDir() && vcsMetadata.MatchString(name+"/"):
			c.omit(name+"/", reasonVCS)
			return fs.SkipDir
		case d.IsDir():
			return nil
		case vcsMetadata.MatchString(name):
			c.omit(name, reasonVCS)
			return nil
		}
		f, err := diskFile(name, full)
		files = append(files, f)
		return err
	})
	return files, err
}

func diskFile(name, full string) (file, error) {
	info, err := os.Lstat(full)
	return file{path: name, info: info, open: func() (io.ReadCloser, error) { return os.Open(full) }}, err
}

func inNestedModule(dir, name string) bool {
	for ; name != "."; name = path.Dir(name) {
		if _, err := os.Lstat(filepath.Join(dir, name, "go.mod")); err == nil {
			return true
		}
	}
	return false
}

// regularFile describes a file that is not on disk. Package modzip uses only these methods.
type regularFile struct {
	fs.FileInfo

	size int64
}

func (f regularFile) Size() int64     { return f.size }
func (regularFile) Mode() fs.FileMode { return 0o644 }
func (regularFile) IsDir() bool       { return false }
