package modpack

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/text/unicode/norm"

	"github.com/ringmod/ringmod/internal/modules/gitobj"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/textfmt"
)

// checkout is a directory in a git working tree.
type checkout struct {
	dir     string
	prefix  string // of dir in the repository: "" or with a trailing slash
	objects string // object directory
	commit  string // HEAD; "" before the first commit
}

// repositoryVariable matches variables that would override the repository of a directory or the
// meaning of a path. Git sets some of them for hooks.
var repositoryVariable = regexp.MustCompile(`^GIT_(DIR|WORK_TREE|COMMON_DIR|INDEX_FILE|OBJECT_DIRECTORY|PREFIX|\w+_PATHSPECS)=`)

func gitCommand(ctx context.Context, dir string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "git", args...)
	cmd.Dir = dir
	cmd.Env = append(slices.DeleteFunc(cmd.Environ(), repositoryVariable.MatchString),
		"GIT_OPTIONAL_LOCKS=0", "GIT_LITERAL_PATHSPECS=1", "GIT_NO_REPLACE_OBJECTS=1")
	return cmd
}

// run returns the output of cmd, unless cmd.Stdout is set.
func run(cmd *exec.Cmd) (string, error) {
	var stdout, stderr bytes.Buffer
	if cmd.Stdout == nil {
		cmd.Stdout = &stdout
	}
	cmd.Stderr = &stderr
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("git: %w%s", err, strings.TrimSuffix(": "+textfmt.Line(stderr.String(), 600), ": "))
	}
	return stdout.String(), nil
}

func (co *checkout) git(ctx context.Context, args ...string) (string, error) {
	return run(gitCommand(ctx, co.dir, args...))
}

// records splits the output of a git command run with -z.
func records(out string) []string {
	if out == "" {
		return nil
	}
	return strings.Split(strings.TrimSuffix(out, "\x00"), "\x00")
}

func openCheckout(ctx context.Context, dir string) (*checkout, error) {
	co := &checkout{dir: dir}
	out, err := co.git(ctx, "rev-parse", "--show-prefix", "--git-path", "objects", "--revs-only", "HEAD")
	if err != nil {
		return nil, err
	}
	lines := strings.Split(out, "\n")
	if len(lines) < 3 {
		return nil, fmt.Errorf("git rev-parse: unexpected output %q", out)
	}
	co.prefix, co.objects, co.commit = lines[0], lines[1], lines[2]
	if !filepath.IsAbs(co.objects) {
		co.objects = filepath.Join(dir, co.objects)
	}
	return co, nil
}

// Status codes of git status --porcelain. Any other code is a change to a tracked file.
const (
	statusUntracked = "??"
	statusIgnored   = "!!"
)

// status maps each path that differs from HEAD to its status code. A nested repository appears
// as a directory with a trailing slash.
type status map[string]string

func (co *checkout) status(ctx context.Context) (status, error) {
	out, err := co.git(ctx, "-c", "core.fileMode=false", "status", "--porcelain", "-z", "--no-renames",
		"--untracked-files=all", "--ignored", "--ignore-submodules=all", "--", ".")
	s := make(status)
	for _, record := range records(out) {
		if len(record) > len("XY ") {
			s[composed(strings.TrimPrefix(record[len("XY "):], co.prefix))] = record[:len("XY")]
		}
	}
	return s, err
}

func (s status) of(name string) string {
	for s[name] == "" && name != "" {
		name, _ = path.Split(strings.TrimSuffix(name, "/"))
	}
	return s[name]
}

// tree is the part of HEAD that a module depends on.
type tree struct {
	files      map[string]bool // by foldName of the path in the module
	submodules map[string]bool
}

// foldName returns a key under which names are equal if a file system may not distinguish them.
func foldName(name string) string { return strings.ToLower(norm.NFC.String(name)) }

// tree lists HEAD. Asking for sizes makes a partial clone fetch the blobs that Contents.export needs.
func (co *checkout) tree(ctx context.Context) (*tree, error) {
	t := &tree{files: make(map[string]bool), submodules: make(map[string]bool)}
	if co.commit == "" {
		return t, nil
	}
	args := []string{"ls-tree", "-r", "-l", "-z", "--full-tree", co.commit}
	if co.prefix != "" {
		args = append(args, "--", co.prefix, "LICENSE")
		for dir := co.prefix; dir != ""; {
			dir, _ = path.Split(strings.TrimSuffix(dir, "/"))
			args = append(args, dir+".gitattributes")
		}
	}
	out, err := co.git(ctx, args...)
	if err != nil {
		return nil, err
	}
	for _, record := range records(out) {
		meta, name, _ := strings.Cut(record, "\t")
		fields := strings.Fields(meta) // mode, type, object, size
		if len(fields) != 4 {
			return nil, fmt.Errorf("git ls-tree: unexpected output %q", record)
		}
		name, inside := strings.CutPrefix(name, co.prefix)
		_, err := strconv.ParseInt(fields[3], 10, 64)
		switch isSubmodule := fields[1] == "commit"; {
		case isSubmodule && inside:
			t.submodules[name] = true
		case isSubmodule:
		case err != nil:
			return nil, fmt.Errorf("git cannot read %s: fetch the missing objects, or use --no-git", name)
		case inside:
			t.files[foldName(name)] = true
		}
	}
	return t, nil
}

// borrow returns a repository that shares only the objects, so that no configuration affects the content.
func (co *checkout) borrow() (*gitobj.Repo, error) {
	dir, err := os.MkdirTemp("", "ringmod-git-")
	if err != nil {
		return nil, sysfile.TempDirError(err)
	}
	if dir, err = filepath.Abs(dir); err != nil {
		return nil, err
	}
	return gitobj.Create(dir, co.objects, gitobj.FormatOf(co.commit))
}

// addCommitted adds the files of HEAD that have no changes, and removes false changes from changes.
func (c *Contents) addCommitted(ctx context.Context, co *checkout, repo *gitobj.Repo, commit gitobj.Commit, changes status) error {
	files, err := c.export(ctx, repo, commit, co.prefix, 0)
	if err != nil {
		return err
	}
	for _, committed := range files {
		name := committed.path
		if changes[name] == "" {
			c.files = append(c.files, committed)
			continue
		}
		onDisk, err := diskFile(name, filepath.Join(co.dir, name))
		switch {
		case err != nil:
			c.omit(name, "deleted, but the deletion is not committed")
		case changes[name][0] == ' ' && isCheckoutOf(onDisk, committed): // nothing is staged
			delete(changes, name)
			committed.note = reasonAsCommitted
			c.files = append(c.files, committed)
		}
	}
	return co.noteFilters(ctx, c.files)
}

// isCheckoutOf reports whether core.autocrlf or core.symlinks explains how onDisk differs from
// committed. Git reports such files as modified if it no longer has the settings of the checkout,
// as when a Windows directory is mounted in a container.
func isCheckoutOf(onDisk, committed file) bool {
	const limit = 64 << 20
	if !onDisk.info.Mode().IsRegular() {
		return false
	}
	got, err1 := onDisk.read(limit)
	want, err2 := committed.read(limit)
	return err1 == nil && err2 == nil && (bytes.Equal(got, want) || bytes.Equal(bytes.ReplaceAll(got, []byte("\r\n"), []byte("\n")), want))
}

// noteFilters marks the files that have a filter attribute.
func (co *checkout) noteFilters(ctx context.Context, files []file) error {
	var names bytes.Buffer
	for _, f := range files {
		names.WriteString(f.path + "\x00")
	}
	cmd := gitCommand(ctx, co.dir, "check-attr", "--stdin", "-z", "filter")
	cmd.Stdin = &names
	out, err := run(cmd)
	fields := records(out) // path, attribute and value for each file
	for i := range min(len(files), len(fields)/3) {
		if value := fields[3*i+2]; value != "unspecified" && value != "unset" {
			files[i].note = reasonFiltered
		}
	}
	return err
}

// addCheckout adds unmodified files from HEAD and all others from disk.
func (c *Contents) addCheckout(ctx context.Context, co *checkout, opts Options) error {
	changes, err := co.status(ctx)
	if err != nil {
		return err
	}
	head, err := co.tree(ctx)
	if err != nil {
		return err
	}
	repo, err := co.borrow()
	if err != nil {
		return err
	}
	defer func() { _ = repo.Close() }()
	var commit gitobj.Commit
	if len(head.files) > 0 {
		if commit, err = repo.Commit(ctx, co.commit); err != nil {
			return err
		}
		if err := c.addCommitted(ctx, co, repo, commit, changes); err != nil {
			return err
		}
	}
	for name := range head.submodules {
		c.omit(name+"/", reasonSubmodule)
	}
	onDisk, err := c.walk(co.dir, head.submodules)
	if err != nil {
		return err
	}
	for _, f := range onDisk {
		code, committed := changes.of(f.path), head.files[foldName(f.path)]
		switch {
		case committed && code == "":
		case committed && code != statusIgnored && code != statusUntracked:
			f.note = reasonModified
			c.addFromDisk(f)
		default:
			f.note = reasonUntracked
			c.addUncommitted(f, code == statusIgnored, opts)
		}
	}
	// A module without a committed go.mod cannot be fetched from this repository, so its license does not apply.
	if head.files["go.mod"] {
		return c.addLicense(ctx, repo, commit, co.prefix)
	}
	return nil
}
