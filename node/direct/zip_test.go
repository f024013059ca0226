package direct_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/sumdb/dirhash"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/node/credentials"
	"github.com/ringmod/ringmod/node/direct"
)

// commitVariedModules fills r with files that git can transform during archiving, and with modules
// in various layouts. It returns the modules as path@version.
func commitVariedModules(r *repository) (modules []string) {
	for name, target := range map[string]string{"link": "a.bin", "sub/link": "../a.bin"} {
		if err := errors.Join(os.MkdirAll(filepath.Dir(filepath.Join(r.dir, name)), 0o755), os.Symlink(target, filepath.Join(r.dir, name))); err != nil {
			r.t.Fatal(err)
		}
	}
	r.commit(map[string]string{
		".gitattributes": "*.bin filter=lfs\n*.key filter=git-crypt\n*.crlf text eol=crlf\n*.id ident\n*.subst export-subst\n" +
			"*.ignored export-ignore\n*.u16 working-tree-encoding=UTF-16LE\n",
		"a.bin": "pointer\n", "a.key": "cipher\n", "a.crlf": "a\nb\n", "a.id": "$Id$\n", "a.subst": "$Format:%H %cd$\n", "a.ignored": "here\n",
		"a.u16": "h\x00i\x00", "windows.txt": "a\r\nb\r\n", "unix.txt": "a\nb\n", "LICENSE": "root's\n", "vendor/modules.txt": "v\n", "vendor/x/x.go": "package x\n",
		"sub/go.mod": "module " + repo + "/sub\n", "sub/a.bin": "pointer\n", "sub/deep/go.mod": "module " + repo + "/sub/deep\n",
		"licensed/go.mod": "module " + repo + "/licensed\n", "licensed/LICENSE": "own\n", "subway/a.go": "package subway\n",
	}, "v1.0.0", "v5.0.0", "sub/v0.1.0", "licensed/v0.1.0", "sub/deep/v0.2.0-rc.1")
	r.git("update-index", "--add", "--cacheinfo", "160000,"+r.git("rev-parse", "HEAD")+",module") // a submodule
	r.git("commit", "-q", "-m", "a submodule")
	r.git("tag", "v1.1.0")
	r.commit(map[string]string{"go.mod": mod1, "v2/go.mod": "module " + repo + "/v2\n\ngo 1.24\n", "v2/a.bin": "second\n", "v2/vendor/modules.txt": "v\n"}, "v1.2.0", "v2.0.0")
	r.commit(map[string]string{"go.mod": "module " + repo + "/v3\n"}, "v3.0.0")
	r.commit(map[string]string{"untagged.go": "package repo\n"})
	head := r.git("rev-parse", "HEAD")
	return []string{
		repo + "@v1.0.0", repo + "@v1.2.0", repo + "@v5.0.0+incompatible", repo + "/sub@v0.1.0", repo + "/sub/deep@v0.2.0-rc.1",
		repo + "/licensed@v0.1.0", repo + "/v3@v3.0.0", repo + "/v2@v2.0.0", repo + "/sub@" + head, repo + "/v3@" + head, repo + "@v1.1.0",
	}
}

// moduleSum is a module version and the hash of its zip.
type moduleSum struct{ Path, Version, Sum string }

// goModDownload returns the hashes that the real go command computes for modules.
func (r *repository) goModDownload(modules []string) (all []moduleSum) {
	r.t.Helper()
	cmd := exec.CommandContext(r.t.Context(), "go", append([]string{"mod", "download", "-json"}, modules...)...)
	cmd.Dir = r.t.TempDir()
	cmd.Env = []string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + r.home, "GIT_CONFIG_NOSYSTEM=1", "GIT_ALLOW_PROTOCOL=file:https", "GOPATH=" + r.t.TempDir(),
		"GOFLAGS=-modcacherw", "GOENV=off", "GOTOOLCHAIN=local", "GOPROXY=direct", "GOSUMDB=off",
	}
	out, err := cmd.Output()
	for decoder := json.NewDecoder(bytes.NewReader(out)); err == nil; {
		var got moduleSum
		if err = decoder.Decode(&got); err == nil {
			all = append(all, got)
		}
	}
	if !errors.Is(err, io.EOF) || len(all) != len(modules) {
		r.t.Fatalf("go mod download %v: %v\n%s", modules, err, out)
	}
	return all
}

// h1 fetches a module's zip and returns its go.sum hash.
func h1(t *testing.T, d *direct.Direct, module, version string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "zip")
	if err := os.WriteFile(name, []byte(mustFetch(t, d, module+"/@v/"+version+".zip")), 0o600); err != nil {
		t.Fatal(err)
	}
	sum, err := dirhash.HashZip(name, dirhash.Hash1)
	if err != nil {
		t.Fatal(err)
	}
	return sum
}

// withGitConfig returns an option that appends text to the git configuration of a Direct.
func (r *repository) withGitConfig(text string) func(*direct.Config) {
	r.t.Helper()
	base, err := os.ReadFile(r.config())
	name := filepath.Join(r.t.TempDir(), "gitconfig")
	if err := errors.Join(err, os.WriteFile(name, append(base, text...), 0o600)); err != nil {
		r.t.Fatal(err)
	}
	c, err := credentials.Open(credentials.Config{GitConfig: name})
	if err != nil {
		r.t.Fatal(err)
	}
	return func(cfg *direct.Config) { cfg.Credentials = c }
}

func TestZipHashMatchesGoModDownloadRegardlessOfGitConfigAndGoVersion(t *testing.T) {
	t.Parallel()
	r := newRepository(t)
	modules := commitVariedModules(r)
	template := t.TempDir()
	attributes := filepath.Join(template, "info", "attributes")
	config := "[filter \"lfs\"]\n\tsmudge = echo template\n[core]\n\tautocrlf = true\n"
	if err := errors.Join(os.Mkdir(filepath.Dir(attributes), 0o755), os.WriteFile(attributes, []byte("* text eol=crlf\n"), 0o600),
		os.WriteFile(filepath.Join(template, "config"), []byte(config), 0o600)); err != nil {
		t.Fatal(err)
	}
	const (
		lfs   = "[filter \"lfs\"]\n\tsmudge = cat >/dev/null; echo picture\n\trequired = true\n"
		crypt = "[filter \"git-crypt\"]\n\tsmudge = cat >/dev/null; exit 1\n\trequired = true\n"
		older = "case \"$1 $2\" in mod*) echo 'go: example.com requires go >= 1.20 (running go 1.19)' >&2; exit 1;; esac; exec go \"$@\""
	)
	nodes := map[string]func(*direct.Config){
		"no configuration": nil,
		"git-lfs":          r.withGitConfig(lfs),
		"git-crypt":        r.withGitConfig(crypt),
		"line endings":     r.withGitConfig("[core]\n\tautocrlf = true\n\teol = crlf\n\tsafecrlf = true\n"),
		"attributes":       r.withGitConfig(fmt.Sprintf("[core]\n\tattributesFile = %q\n", attributes)),
		"template":         r.withGitConfig(fmt.Sprintf("[init]\n\ttemplateDir = %q\n", template)),
		"output":           r.withGitConfig("[color]\n\tui = always\n[column]\n\tui = always\n[log]\n\tshowSignature = true\n\tdate = relative\n[core]\n\tabbrev = 4\n"),
		"an older go":      script(t, older),
	}
	want := r.goModDownload(modules)
	for name, change := range nodes {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d, _ := newDirect(t, r, change)
			which := want
			if change != nil {
				which = want[len(want)-2:]
			}
			for _, w := range which {
				if got := h1(t, d, w.Path, w.Version); got != w.Sum {
					t.Errorf("%s@%s: got %s, want %s", w.Path, w.Version, got, w.Sum)
				}
			}
		})
	}
}

// hashOf returns the go.sum hash of a zip that has the given files under prefix.
func hashOf(t *testing.T, prefix string, files map[string]string) string {
	t.Helper()
	var names []string
	for name := range files {
		names = append(names, prefix+name)
	}
	sum, err := dirhash.Hash1(names, func(name string) (io.ReadCloser, error) {
		return io.NopCloser(strings.NewReader(files[strings.TrimPrefix(name, prefix)])), nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return sum
}

func TestZipIsBuiltForAModuleThatRequiresANewerGoVersion(t *testing.T) {
	t.Parallel()
	r := newRepository(t)
	root := map[string]string{"go.mod": "module " + repo + "\n\ngo 1.99\ntoolchain go1.99.1\n", "a.go": "package a\n"}
	sub := map[string]string{"go.mod": "module " + repo + "/sub\n\ngo 1.99.3\n", "a.go": "package b\n"}
	r.commit(root, "v1.0.0")
	r.commit(map[string]string{"sub/go.mod": sub["go.mod"], "sub/a.go": sub["a.go"]}, "sub/v1.0.0")
	d, _ := newDirect(t, r, nil)
	for path, files := range map[string]map[string]string{repo: root, repo + "/sub": sub} {
		if got, want := h1(t, d, path, "v1.0.0"), hashOf(t, path+"@v1.0.0/", files); got != want {
			t.Errorf("%s: got %s, want %s", path, got, want)
		}
		if got := mustFetch(t, d, path+"/@v/v1.0.0.mod"); got != files["go.mod"] {
			t.Errorf("%s: got go.mod %q", path, got)
		}
	}
}

// For version control systems other than git, and for go-import tags that name a module proxy, the
// go command creates the zip. If the module requires a newer Go version, the command then fails to
// extract the zip, although the zip is valid.
func TestZipThatTheGoCommandCannotUnpackIsServed(t *testing.T) {
	t.Parallel()
	d, _ := newDirect(t, nil, script(t, `case $1 in
list) echo '{"Version":"v1.0.0","Origin":{"VCS":"hg","URL":"https://example.com/x"}}';;
mod) echo zip > $GOMODCACHE/x.zip; echo '{"Version":"v1.0.0","Zip":"'$GOMODCACHE'/x.zip","Error":"x@v1.0.0 requires go >= 1.99 (running go 1.26)"}'; exit 1;;
esac`))
	if got := mustFetch(t, d, hgRepo+"/@v/v1.0.0.zip"); got != "zip\n" {
		t.Errorf("got %q", got)
	}
	if d.CloneBytes() == 0 {
		t.Error("the module cache does not count as a clone")
	}
}

func TestZipIsBuiltFromASHA256GitRepository(t *testing.T) {
	t.Parallel()
	r := newRepository(t)
	if err := os.RemoveAll(filepath.Join(r.dir, ".git")); err != nil {
		t.Fatal(err)
	}
	r.git("init", "-q", "--object-format=sha256")
	files := map[string]string{"go.mod": mod1, "a.go": "package repo\n"}
	r.commit(files, "v1.0.0")
	d, _ := newDirect(t, r, nil)
	if got, want := h1(t, d, repo, "v1.0.0"), hashOf(t, repo+"@v1.0.0/", files); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestZipOfAModuleWithInvalidFilesIsReportedAsNotFound(t *testing.T) {
	t.Parallel()
	r := newRepository(t)
	// The invalid files exist only in git's index, because the file system may ignore case.
	r.git("config", "core.ignoreCase", "false")
	r.commit(map[string]string{"a.go": "package a\n"})
	blob := filepath.Join(t.TempDir(), "blob")
	for i, test := range []struct{ file, content, want string }{
		{"a:b.go", "package a\n", "a:b.go"},
		{"aux.go", "package a\n", "aux.go"},
		{"A.GO", "package a\n", "case-insensitive"},
		{"GO.MOD", "module x\n", "go.mod"},
		{"LICENSE", strings.Repeat("no\n", 6<<20), "LICENSE file too large"},
	} {
		version := fmt.Sprintf("v1.%d.0", i)
		if err := os.WriteFile(blob, []byte(test.content), 0o600); err != nil {
			t.Fatal(err)
		}
		r.git("update-index", "--add", "--cacheinfo", "100644", r.git("hash-object", "-w", blob), test.file)
		r.git("commit", "-q", "-m", "an invalid file")
		r.git("tag", version)
		d, dir := newDirect(t, r, nil)
		_, err := fetch(t, d, repo+"/@v/"+version+".zip")
		if cacheapi.ReasonOf(err) != cacheapi.NotFound || !strings.Contains(err.Error(), test.want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s: got %v (%v), want %q", test.file, err, cacheapi.ReasonOf(err), test.want)
		}
		if left, err := os.ReadDir(filepath.Join(dir, "visits")); err != nil || len(left) > 0 {
			t.Errorf("%s: left behind: %v, %v", test.file, left, err)
		}
		r.git("rm", "-q", "--cached", test.file)
	}
}
