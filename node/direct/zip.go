package direct

import (
	"archive/zip"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"

	"golang.org/x/mod/module"
	modzip "golang.org/x/mod/zip"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/upstream"
)

// zip returns a module zip. For git it builds the zip from the go command's clone, because 'go mod
// download' would reject a module that requires a newer Go and would apply the operator's git
// filters. Otherwise it falls back to d.download.
func (d *Direct) zip(ctx context.Context, t target.Target) (*upstream.Response, error) {
	for range 2 {
		f, err := d.goList(ctx, t, t.Path+"@"+t.Version)
		if err != nil {
			return nil, err
		}
		if f.Version != t.Version {
			return nil, f.nonCanonicalError()
		}
		if vcs := f.origin().VCS; vcs != "" && vcs != "git" {
			break
		}
		resp, err := d.archive(ctx, t, f)
		if err == nil {
			return resp, nil
		}
		if !errors.Is(err, errNoCommit) {
			return nil, asError(err)
		}
		// The clone was removed, but the go command used its cached .info file. Force a fetch.
		if err := os.Remove(strings.TrimSuffix(f.GoMod, ".mod") + ".info"); err != nil {
			break
		}
	}
	return d.download(ctx, t)
}

// origin is the Origin field of the go command's output.
type origin struct{ VCS, URL, Subdir, Hash, Ref string }

func (f *moduleInfo) origin() (o origin) {
	_ = json.Unmarshal(f.Origin, &o) // the error is ignored, because older go commands omit Origin
	return o
}

// download runs 'go mod download' to build a zip that d.archive cannot, usually for a non-git VCS.
func (d *Direct) download(ctx context.Context, t target.Target) (*upstream.Response, error) {
	f, err := d.run(ctx, t, "mod", "download", "-json", t.Path+"@"+t.Version)
	if err != nil {
		return nil, err
	}
	defer d.discard(ctx, f)
	if f.Version != t.Version {
		return nil, f.nonCanonicalError()
	}
	file, err := os.Open(f.Zip)
	if err != nil {
		return nil, internalError("reading the downloaded file", err)
	}
	return zipResponse(file)
}

// discard removes the downloaded zip and its extracted files. An open zip remains readable.
func (d *Direct) discard(ctx context.Context, f *moduleInfo) {
	for _, name := range []string{f.Zip, strings.TrimSuffix(f.Zip, ".zip") + ".ziphash", f.Dir} {
		if !d.inSandbox(name) {
			continue
		}
		if err := os.RemoveAll(name); err != nil {
			d.log.WarnContext(ctx, "failed to remove temporary download files", "err", err)
		}
	}
}

// archive builds the module zip from a clone, with the files that the go command would include
// (cmd/go/internal/modfetch, codeRepo.Zip). It returns errNoCommit if the clone lacks the commit.
func (d *Direct) archive(ctx context.Context, t target.Target, f *moduleInfo) (*upstream.Response, error) {
	c, err := d.commit(ctx, t, f.origin())
	if err != nil {
		return nil, err
	}
	defer c.close()
	dir, err := c.moduleDir(ctx, f)
	if err != nil {
		return nil, err
	}
	archive, err := os.Create(c.file("archive.zip"))
	if err != nil {
		return nil, err
	}
	defer func() { _ = archive.Close() }() // a scratch file, so the error does not matter
	files, err := c.files(ctx, archive, dir)
	if err != nil {
		return nil, err
	}
	if _, err := modzip.CheckFiles(files); err != nil {
		return nil, &cache.Error{Reason: cache.NotFound, Source: source, Text: "the module contains files that the go command rejects: " + d.summarize(t, err.Error()), Err: err}
	}
	return c.pack(ctx, files)
}

// moduleDir returns the module's directory in the repository. A module with a major version suffix
// is in a subdirectory such as v2, unless its go.mod is in the directory above that.
func (c *commit) moduleDir(ctx context.Context, f *moduleInfo) (string, error) {
	dir := f.origin().Subdir
	_, major, _ := module.SplitPathVersion(c.t.Path)
	if !strings.HasPrefix(major, "/") {
		return dir, nil
	}
	want, err := os.ReadFile(f.GoMod)
	if err != nil {
		return "", err
	}
	got, err := c.read(ctx, path.Join(dir, "go.mod"))
	if err == nil && !bytes.Equal(got, want) {
		dir = path.Join(dir, major[1:])
	}
	return dir, err
}

// entry implements modzip.File.
type entry struct {
	name string
	info fs.FileInfo
	open func() (io.ReadCloser, error)
}

func (e entry) Path() string                 { return e.name }
func (e entry) Lstat() (fs.FileInfo, error)  { return e.info, nil }
func (e entry) Open() (io.ReadCloser, error) { return e.open() }

// files returns the files that 'git archive' exports from dir. The archive parameter is an empty
// scratch file for git's output. If dir has no LICENSE, the one at the repository root is added.
func (c *commit) files(ctx context.Context, archive *os.File, dir string) ([]modzip.File, error) {
	args := []string{"archive", "--format=zip", c.hash}
	if dir != "" {
		args = append(args, "--", dir)
		dir += "/"
	}
	if err := c.git(ctx, archive, modzip.MaxZipFile, args...); err != nil {
		return nil, err
	}
	size, err := archive.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, err
	}
	packed, err := zip.NewReader(archive, size)
	if err != nil {
		return nil, err
	}
	var files []modzip.File
	licensed := dir == ""
	for _, f := range packed.File {
		name, inside := strings.CutPrefix(f.Name, dir)
		if inside && name != "" && !strings.HasSuffix(name, "/") {
			files = append(files, entry{name, f.FileInfo(), f.Open})
			licensed = licensed || name == license
		}
	}
	if licensed {
		return files, nil
	}
	return c.addLicense(ctx, files)
}

const license = "LICENSE"

func (c *commit) addLicense(ctx context.Context, files []modzip.File) ([]modzip.File, error) {
	data, err := c.read(ctx, license)
	if err != nil || data == nil {
		return files, err
	}
	if err := c.write(license, string(data)); err != nil {
		return nil, err
	}
	info, err := os.Stat(c.file(license))
	return append(files, entry{license, info, func() (io.ReadCloser, error) { return os.Open(c.file(license)) }}), err
}

func (c *commit) pack(ctx context.Context, files []modzip.File) (*upstream.Response, error) {
	file, err := os.Create(c.file("module.zip"))
	if err != nil {
		return nil, err
	}
	err = modzip.Create(contextWriter{ctx, file}, module.Version{Path: c.t.Path, Version: c.t.Version}, files)
	if err == nil {
		_, err = file.Seek(0, io.SeekStart)
	}
	if err != nil {
		_ = file.Close()
		if ctx.Err() != nil {
			err = c.d.contextError(ctx)
		}
		return nil, err
	}
	return zipResponse(file)
}

type contextWriter struct {
	ctx context.Context //nolint:containedctx // x/mod/zip takes no context
	io.Writer
}

func (w contextWriter) Write(p []byte) (int, error) {
	if err := w.ctx.Err(); err != nil {
		return 0, err
	}
	return w.Writer.Write(p)
}

// zipResponse returns a response that reads from file. On error, it closes file.
func zipResponse(file *os.File) (*upstream.Response, error) {
	info, err := file.Stat()
	if err == nil && info.Size() > upstream.Limit(target.Zip) {
		err = errTooLarge
	}
	if err != nil {
		_ = file.Close()
		return nil, err
	}
	return &upstream.Response{Body: file, Size: info.Size(), Source: source}, nil
}

// commit reads a git commit through a temporary bare repository that only borrows the clone's
// objects. Git then sees no configuration (such as git-lfs filters or core.autocrlf), replacement
// objects or outside attributes, so every node reads the same bytes as an unconfigured git.
type commit struct {
	d    *Direct
	t    target.Target
	hash string
	dir  string // the temporary repository, which also holds scratch files
	env  []string
}

// attributes disables the same git attributes as ensureGitAttributes in the go command.
const attributes = "* -export-subst -export-ignore\n"

// commit opens the commit named by o, or returns errNoCommit. The caller must close it.
func (d *Direct) commit(ctx context.Context, t target.Target, o origin) (*commit, error) {
	if !commitHash.MatchString(o.Hash) {
		return nil, errNoCommit
	}
	dir, err := os.MkdirTemp(d.visitsDir(), "")
	if err != nil {
		return nil, err
	}
	c := &commit{d: d, t: t, hash: o.Hash, dir: dir}
	c.env = append(append([]string{}, d.cfg.Env...),
		"HOME="+dir, "XDG_CONFIG_HOME="+dir, "GIT_CONFIG_GLOBAL="+os.DevNull, "GIT_CONFIG_NOSYSTEM=1", "GIT_ATTR_NOSYSTEM=1",
		"GIT_DIR="+dir, "GIT_OBJECT_DIRECTORY="+filepath.Join(d.cloneDir(ctx, t.Path, o.URL), "objects"), "GIT_NO_REPLACE_OBJECTS=1", "LC_ALL=C")
	config := "[core]\n\tbare = true\n\trepositoryformatversion = 1\n"
	if len(o.Hash) == 2*sha256.Size {
		config += "[extensions]\n\tobjectformat = sha256\n"
	}
	err = errors.Join(os.Mkdir(c.file("refs"), 0o700), os.Mkdir(c.file("info"), 0o700),
		c.write("HEAD", "ref: refs/heads/none\n"), c.write("config", config), c.write("info/attributes", attributes))
	if err == nil && c.git(ctx, io.Discard, maxOutput, "cat-file", "-e", c.hash+"^{commit}") != nil {
		err = errNoCommit
	}
	if err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

var commitHash = regexp.MustCompile(`^[0-9a-f]{40}([0-9a-f]{24})?$`)

var errNoCommit = errors.New("commit not found in any clone")

// errTooLarge has reason NotFound because no go command could download such a module.
var errTooLarge = &cache.Error{Reason: cache.NotFound, Source: source, Text: "the module exceeds the go command's size limit of 500 MiB"}

// close removes the temporary repository. Open files remain readable.
func (c *commit) close() { _ = os.RemoveAll(c.dir) }

func (c *commit) file(name string) string { return filepath.Join(c.dir, name) }

func (c *commit) write(name, content string) error {
	return os.WriteFile(c.file(name), []byte(content), 0o600)
}

// git runs git in the temporary repository. Output beyond limit bytes causes errTooLarge.
func (c *commit) git(ctx context.Context, stdout io.Writer, limit int64, args ...string) error {
	stderr, err := c.d.pipe(ctx, c.t, command{program: "git", args: args, env: c.env, stdout: stdout, limit: limit, limitErr: errTooLarge})
	if _, failed := errors.AsType[*exec.ExitError](err); failed {
		return fmt.Errorf("git %s: %w: %s", args[0], err, strings.TrimSpace(stderr))
	}
	return err
}

// read returns the content of a file in the commit, or nil if the file does not exist.
func (c *commit) read(ctx context.Context, name string) ([]byte, error) {
	var data bytes.Buffer
	err := c.git(ctx, &data, modzip.MaxGoMod+1, "cat-file", "blob", c.hash+":"+name)
	if _, absent := errors.AsType[*exec.ExitError](err); absent {
		return nil, nil
	}
	return data.Bytes(), err
}
