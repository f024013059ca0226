package direct_test

import (
	"archive/zip"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/credentials"
	"github.com/ringmod/ringmod/node/direct"
	"github.com/ringmod/ringmod/test/harness/gitserver"
)

// repository is a local git repository that stands in for https://example.com/repo.
type repository struct {
	t    *testing.T
	dir  string
	home string // HOME for git; its .gitconfig redirects https://example.com/repo to dir
}

func newRepository(t *testing.T) *repository {
	t.Helper()
	if _, err := exec.LookPath("git"); err != nil {
		if os.Getenv("CI") == "true" {
			t.Fatal("git is missing")
		}
		t.Skip("git is missing")
	}
	r := &repository{t: t, dir: t.TempDir(), home: t.TempDir()}
	config := fmt.Sprintf("[user]\n\tname = n\n\temail = n@example.com\n[url %q]\n\tinsteadOf = https://example.com/repo\n", "file://"+r.dir)
	if err := os.WriteFile(r.config(), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	r.git("init", "-q", "-b", "main")
	return r
}

func (r *repository) config() string { return filepath.Join(r.home, ".gitconfig") }

func (r *repository) git(args ...string) string {
	r.t.Helper()
	cmd := exec.CommandContext(r.t.Context(), "git", args...)
	cmd.Dir = r.dir
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + r.home, "GIT_CONFIG_NOSYSTEM=1"}
	out, err := cmd.CombinedOutput()
	if err != nil {
		r.t.Fatalf("git %v: %v\n%s", args, err, out)
	}
	return strings.TrimSpace(string(out))
}

// commit writes files, commits them and tags the commit.
func (r *repository) commit(files map[string]string, tags ...string) {
	r.t.Helper()
	for name, content := range files {
		path := filepath.Join(r.dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(content), 0o600)); err != nil {
			r.t.Fatal(err)
		}
	}
	r.git("add", ".")
	r.git("commit", "-q", "-m", "a commit")
	for _, tag := range tags {
		r.git("tag", tag)
	}
}

// newDirect returns a Direct and its sandbox directory. If r is not nil, the Direct fetches from
// it. The optional change function adjusts the configuration.
func newDirect(t *testing.T, r *repository, change func(*direct.Config)) (d *direct.Direct, dir string) {
	t.Helper()
	var configured *credentials.Credentials
	if r != nil {
		var err error
		if configured, err = credentials.Open(credentials.Config{GitConfig: r.config()}); err != nil {
			t.Fatal(err)
		}
	}
	cfg := direct.Config{
		Dir: t.TempDir(), Credentials: configured, Env: []string{"PATH=" + os.Getenv("PATH"), "GIT_ALLOW_PROTOCOL=file:https", "HTTPS_PROXY=http://127.0.0.1:0"},
		LookupHost: func(_ context.Context, host string) ([]string, error) {
			return nil, &net.DNSError{Name: host, IsNotFound: true}
		},
	}
	if change != nil {
		change(&cfg)
	}
	d = direct.New(cfg)
	var running sync.WaitGroup
	running.Go(func() { _ = d.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return d, cfg.Dir
}

func fetch(t *testing.T, d *direct.Direct, name string) ([]byte, error) {
	t.Helper()
	resp, err := d.Fetch(t.Context(), target.MustParse(name), cacheapi.Options{})
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	if err == nil && (int64(len(data)) != resp.Size || resp.Source != "direct") {
		t.Errorf("%s: %d bytes of %d from %s", name, len(data), resp.Size, resp.Source)
	}
	return data, err
}

func mustFetch(t *testing.T, d *direct.Direct, name string) string {
	t.Helper()
	data, err := fetch(t, d, name)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return string(data)
}

const (
	repo   = "example.com/repo.git"
	hgRepo = "example.com/repo.hg" // the go command fetches it on its own
	mod1   = "module example.com/repo.git\n\ngo 1.20\n\nretract v1.0.1\n"
)

// zips returns the zips and extracted modules in the sandbox directory.
func zips(t *testing.T, dir string) (found []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err == nil && (strings.HasSuffix(path, ".zip") || strings.HasSuffix(path, ".ziphash") || e.IsDir() && strings.Contains(e.Name(), "@v1")) {
			found = append(found, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// The repository has git tags, a module in a subdirectory and a commit that needs a pseudo-version.
func TestFetchServesEveryKindOfModuleFileAndLeavesNoZipsBehind(t *testing.T) {
	t.Parallel()
	r := newRepository(t)
	r.commit(map[string]string{"go.mod": mod1, "a.go": "package repo\n"}, "v1.0.0")
	r.commit(map[string]string{"a.go": "package repo // retracted\n"}, "v1.0.1", "unrelated")
	r.commit(map[string]string{"a.go": "package repo // again\n"}, "v1.1.0")
	r.commit(map[string]string{"sub/go.mod": "module example.com/repo.git/sub\n", "sub/b.go": "package sub\n"}, "sub/v0.1.0")
	head := r.git("rev-parse", "HEAD")
	d, dir := newDirect(t, r, nil)

	if got, want := mustFetch(t, d, repo+"/@v/list"), "v1.0.0\nv1.0.1\nv1.1.0\n"; got != want {
		t.Errorf("list: got %q, want %q", got, want)
	}
	if got, want := mustFetch(t, d, repo+"/sub/@v/list"), "v0.1.0\n"; got != want {
		t.Errorf("list of the subdirectory: got %q, want %q", got, want)
	}
	if got := mustFetch(t, d, repo+"/@v/v1.0.0.mod"); got != mod1 {
		t.Errorf("mod: got %q, want %q", got, mod1)
	}
	pseudo := ""
	for name, version := range map[string]string{
		"/@v/v1.0.0.info":            "v1.0.0",
		"/@latest":                   "v1.1.0",
		"/@v/unrelated.info":         "v1.0.1",
		"/@v/main.info":              "v1.1.1-0.",
		"/@v/" + head[:12] + ".info": "v1.1.1-0.",
	} {
		var got struct {
			Version string
			Time    time.Time
			Origin  struct{ VCS, Hash string }
		}
		text := mustFetch(t, d, repo+name)
		err := json.Unmarshal([]byte(text), &got)
		if err != nil || !strings.HasPrefix(got.Version, version) || got.Time.IsZero() || got.Origin.VCS != "git" || len(got.Origin.Hash) != 40 {
			t.Errorf("%s: got %s, %v, want %s", name, text, err, version)
		}
		if name == "/@v/main.info" {
			pseudo = got.Version
		}
	}
	if got := mustFetch(t, d, repo+"/@v/"+pseudo+".mod"); got != mod1 {
		t.Errorf("mod of a commit: got %q, want %q", got, mod1)
	}
	if got := zips(t, dir); len(got) > 0 {
		t.Errorf("zips were built without being requested: %v", got)
	}
	for range 2 {
		data := []byte(mustFetch(t, d, repo+"/@v/v1.1.0.zip"))
		z, err := zip.NewReader(bytes.NewReader(data), int64(len(data)))
		if err != nil || len(z.File) != 2 || !strings.HasPrefix(z.File[0].Name, repo+"@v1.1.0/") {
			t.Errorf("zip: %v, %v", z, err)
		}
		if got := zips(t, dir); len(got) > 0 {
			t.Errorf("left behind: %v", got)
		}
	}
	r.commit(map[string]string{"a.go": "package repo // new\n"}, "v1.2.0")
	if got, want := mustFetch(t, d, repo+"/@v/list"), "v1.0.0\nv1.0.1\nv1.1.0\nv1.2.0\n"; got != want {
		t.Errorf("list with a new tag: got %q, want %q", got, want)
	}
}

func TestNotFoundIsReturnedForMissingVersionsButNotForFailures(t *testing.T) {
	t.Parallel()
	r := newRepository(t)
	r.commit(map[string]string{"go.mod": mod1}, "v1.0.0")
	d, _ := newDirect(t, r, nil)
	for _, test := range []struct {
		name string
		want cacheapi.Reason
	}{
		{repo + "/@v/v9.0.0.info", cacheapi.NotFound}, // a v9 version would need a module path that ends in /v9
		{repo + "/@v/v1.9.0.info", cacheapi.NotFound},
		{repo + "/@v/v1.9.0.mod", cacheapi.NotFound},
		{repo + "/@v/v1.9.0.zip", cacheapi.NotFound},
		{repo + "/@v/nobranch.info", cacheapi.NotFound},
		{repo + "/@v/upgrade.info", cacheapi.NotFound},
		{repo + "/none/@latest", cacheapi.NotFound},
		{repo + "/@v/v1.0.1-0.20200101000000-0123456789ab.info", cacheapi.NotFound},
		{"example.com/none.git/@v/list", cacheapi.Broken}, // unreachable by any protocol
		{"sumdb/sum.example.com/latest", cacheapi.Malformed},
	} {
		if _, err := fetch(t, d, test.name); cacheapi.ReasonOf(err) != test.want {
			t.Errorf("%s: got %v (%v), want %v", test.name, cacheapi.ReasonOf(err), err, test.want)
		}
	}
}

// A module without version tags has an empty version list. The go command also reports an empty
// list for a directory that is not a module, which Fetch must turn into NotFound.
func TestListOfANonModuleDirectoryIsNotFound(t *testing.T) {
	t.Parallel()
	r := newRepository(t)
	r.commit(map[string]string{"go.mod": mod1, "sub/go.mod": "module " + repo + "/sub\n", "folder/a.go": "package folder\n"}, "unrelated", "sub/unrelated")
	d, _ := newDirect(t, r, nil)
	for _, path := range []string{repo, repo + "/sub"} {
		if got := mustFetch(t, d, path+"/@v/list"); got != "" {
			t.Errorf("%s: got %q", path, got)
		}
	}
	for _, path := range []string{repo + "/folder", repo + "/none/at/all", repo + "/v2", repo + "/sub/v3"} {
		if _, err := fetch(t, d, path+"/@v/list"); cacheapi.ReasonOf(err) != cacheapi.NotFound {
			t.Errorf("%s: got %v (%v)", path, err, cacheapi.ReasonOf(err))
		}
	}
}

// script returns an option that replaces the go command with a shell script.
func script(t *testing.T, text string) func(*direct.Config) {
	t.Helper()
	name := writeScript(t, text)
	return func(cfg *direct.Config) { cfg.Go = name }
}

func writeScript(t *testing.T, text string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "go")
	gitserver.WriteProgram(t, name, "#!/bin/sh\n"+text+"\n")
	return name
}

// Developers often run ringmod inside a Go module. That module's requirements must not affect the
// go commands that ringmod runs.
func TestFetchWorksWithTheDataDirectoryInsideAModule(t *testing.T) {
	t.Parallel()
	r := newRepository(t)
	r.commit(map[string]string{"go.mod": mod1}, "v1.0.0")
	d, _ := newDirect(t, r, func(cfg *direct.Config) {
		own := "module example.com/app\n\ngo 1.20\n\nrequire example.com/missing v1.0.0\n"
		if err := os.WriteFile(filepath.Join(cfg.Dir, "go.mod"), []byte(own), 0o600); err != nil {
			t.Fatal(err)
		}
		cfg.Dir = filepath.Join(cfg.Dir, "data")
	})
	for _, name := range []string{"list", "v1.0.0.info", "v1.0.0.mod", "v1.0.0.zip", "main.info"} {
		mustFetch(t, d, repo+"/@v/"+name)
	}
}

func TestGoCommandDoesNotInheritTheProcessEnvironment(t *testing.T) {
	t.Setenv("GOFLAGS", "-mod=vendor")
	t.Setenv("SECRET_TOKEN", "hunter2")
	out := filepath.Join(t.TempDir(), "env")
	d, dir := newDirect(t, nil, script(t, "env > "+out+"; pwd >> "+out+"; echo '{\"Version\":\"v1.0.0\"}'"))
	mustFetch(t, d, hgRepo+"/@v/v1.0.0.info")
	data, err := os.ReadFile(out)
	if err != nil {
		t.Fatal(err)
	}
	got := string(data)
	for _, want := range []string{
		"HOME=" + dir + "/public-home\n", "GOMODCACHE=" + dir + "/clones/", "GOENV=off\n", "GOFLAGS=-modcacherw\n", "GOTOOLCHAIN=local\n",
		"GOPROXY=direct\n", "GOSUMDB=off\n", "GIT_TERMINAL_PROMPT=0\n", "\n" + dir + "/work\n",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("%q is missing in\n%s", want, got)
		}
	}
	if strings.Contains(got, "hunter2") || strings.Contains(got, "vendor") {
		t.Errorf("the process environment was inherited:\n%s", got)
	}
}

func TestCancellationKillsTheCommandAndItsChildren(t *testing.T) {
	t.Parallel()
	pid := filepath.Join(t.TempDir(), "pid")
	d, _ := newDirect(t, nil, script(t, "sleep 1000 & echo $! > "+pid+".new; mv "+pid+".new "+pid+"; wait"))
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() {
		_, err := d.Fetch(ctx, target.MustParse(hgRepo+"/@latest"), cacheapi.Options{})
		done <- err
	}()
	var child []byte
	eventually(t, "the child runs", func() bool {
		child, _ = os.ReadFile(pid)
		return len(child) > 0
	})
	cancel()
	if err := <-done; cacheapi.ReasonOf(err) != cacheapi.Slow || !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want a cancellation error", err)
	}
	eventually(t, "the child is gone", func() bool { return !alive(strings.TrimSpace(string(child))) })
}

// alive reports whether a process exists and is not a zombie.
func alive(pid string) bool {
	if runtime.GOOS != "linux" {
		state, err := exec.Command("ps", "-o", "stat=", "-p", pid).Output()
		return err == nil && !strings.Contains(string(state), "Z")
	}
	data, err := os.ReadFile("/proc/" + pid + "/stat")
	_, state, _ := strings.Cut(string(data), ") ")
	return err == nil && !strings.HasPrefix(state, "Z")
}

func eventually(t *testing.T, what string, check func() bool) {
	t.Helper()
	for start := time.Now(); !check(); {
		if time.Since(start) > 20*time.Second {
			t.Fatalf("not within 20 s: %s", what)
		}
		time.Sleep(5 * time.Millisecond)
	}
}

func TestMissingOrMisbehavingGoCommandIsReported(t *testing.T) {
	t.Parallel()
	missing, _ := newDirect(t, nil, func(cfg *direct.Config) { cfg.Go = "there-is-no-such-go" })
	endless, _ := newDirect(t, nil, script(t, "exec cat /dev/zero"))
	garbled, _ := newDirect(t, nil, script(t, "echo '<html>'"))
	noOutput, _ := newDirect(t, nil, script(t, "exit 3"))
	for _, test := range []struct {
		d    *direct.Direct
		want cacheapi.Reason
		text string
	}{
		{missing, cacheapi.Broken, "requires the go command, which was not found: install go"},
		{endless, cacheapi.Broken, "exceeds the size limit"},
		{garbled, cacheapi.Internal, "internal error"},
		{noOutput, cacheapi.Broken, "no output"},
	} {
		_, err := fetch(t, test.d, hgRepo+"/@latest")
		if e, ok := errors.AsType[*cacheapi.Error](err); !ok || e.Reason != test.want || !strings.Contains(e.Text, test.text) {
			t.Errorf("got %v, want %v with %q", err, test.want, test.text)
		}
	}
}
