package compat

import (
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/gitserver"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// waitLimit is the timeout for a process to become ready or finish background work. It is generous
// because the tests run several ringmod versions concurrently.
const waitLimit = 2 * time.Minute

// mustGet returns the body of a successful response.
func mustGet(t *testing.T, p *harness.Process, name string) string {
	t.Helper()
	status, body := get(t, p, name)
	if status != http.StatusOK {
		t.Fatalf("%s: status %d, %s", name, status, body)
	}
	return body
}

// contents returns the content of each file below dir, by relative path.
func contents(t *testing.T, dir string) map[string]string {
	t.Helper()
	all, tree := map[string]string{}, os.DirFS(dir)
	if err := fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		content, err := fs.ReadFile(tree, name)
		all[name] = string(content)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return all
}

// The released binary is killed after it has served a file but before it has moved the file into
// its objects directory. The current binary must recover the file and serve it offline.
func TestUncommittedFilesOfAnOlderReleaseAreRecovered(t *testing.T) {
	t.Parallel()
	eachReleaseFrom(t, 1, uncommittedFilesAreRecovered)
}

func uncommittedFilesAreRecovered(t *testing.T, program string) {
	t.Helper()
	for name, record := range map[string]string{"example.com/a/@v/v1.0.0.mod": "journal/*", "example.com/a/@v/v1.0.0.zip": "tmp/*.whole"} {
		t.Run(filepath.Dir(record), func(t *testing.T) {
			t.Parallel()
			fake, _ := newUpstream(t)
			var dir, body string
			systest.EventuallyWithin(t, waitLimit, "a kill between response and commit", func() bool {
				dir = t.TempDir()
				old := harness.ServeProgram(t, program, nil, "--data-dir", dir, "--upstream", fake.URL, "--sumdb", "off")
				body = mustGet(t, old, name)
				recorded := func() bool {
					files, _ := filepath.Glob(filepath.Join(dir, record))
					for _, file := range files {
						if data, _ := os.ReadFile(file); strings.Contains(string(data), name) {
							return true
						}
					}
					return false
				}
				committed := func() bool {
					_, err := os.Stat(filepath.Join(dir, "objects", name))
					return err == nil
				}
				systest.EventuallyWithin(t, waitLimit, "the file to reach the disk", func() bool { return recorded() || committed() })
				old.Kill()
				return recorded() && !committed()
			})
			wantBody(t, harness.Serve(t, "--data-dir", dir, "--offline", "--sumdb", "off"), name, body)
		})
	}
}

// After an upgrade, /-/index must have the same entries and timestamps, because clients use the
// timestamps as cursors.
func TestModuleIndexIsUnchangedAfterAnUpgrade(t *testing.T) {
	t.Parallel()
	eachReleaseFrom(t, 1, moduleIndexIsUnchanged)
}

func moduleIndexIsUnchanged(t *testing.T, program string) {
	t.Helper()
	fake, targets := newUpstream(t)
	dir := t.TempDir()
	old := harness.ServeProgram(t, program, nil, "--data-dir", dir, "--upstream", fake.URL, "--sumdb", fake.SumdbKey())
	for _, name := range targets {
		mustGet(t, old, name)
	}
	var index string
	systest.EventuallyWithin(t, waitLimit, "three versions in the release's index", func() bool {
		index = mustGet(t, old, "-/index")
		return strings.Count(index, "\n") == 3
	})
	old.Stop()
	current := harness.Serve(t, "--data-dir", dir, "--offline", "--sumdb", fake.SumdbKey())
	systest.EventuallyWithin(t, waitLimit, "the index\n"+index, func() bool { return mustGet(t, current, "-/index") == index })
}

// The current code must be able to read an older release's archive marks. A new node that has only
// the archive written by that release must serve both fetched and published versions.
func TestArchiveAndArchiveMarksOfAnOlderReleaseAreReadable(t *testing.T) {
	t.Parallel()
	eachReleaseFrom(t, 1, archiveAndItsMarksAreRead)
}

func archiveAndItsMarksAreRead(t *testing.T, program string) {
	t.Helper()
	fake, targets := newUpstream(t)
	dir, archive := t.TempDir(), t.TempDir()
	flags := []string{"--archive", "file://" + archive, "--sumdb", fake.SumdbKey(), "--private", published}
	old := harness.ServeProgram(t, program, nil, append(flags, "--data-dir", dir, "--upstream", fake.URL, "--private-upstream", fake.URL)...)
	run(t, program, "publish", publishable(t), published+"@v1.0.0", "--addr", old.GRPC)
	want := map[string]string{}
	for _, name := range append(targets, published+"/@v/v1.0.0.info", published+"/@v/v1.0.0.mod", published+"/@v/v1.0.0.zip") {
		if strings.Contains(name, "/@v/v") {
			want[name] = mustGet(t, old, name)
		}
	}
	systest.EventuallyWithin(t, waitLimit, "the release to archive everything", func() bool {
		for name := range want {
			if _, err := os.Stat(filepath.Join(archive, name)); err != nil {
				return false
			}
		}
		return old.Metric("ringmod_archive_waiting_objects") == 0
	})
	old.Stop()

	// A running node would rebuild lost archive marks from the archive, so open the store directly
	// to check them.
	disk, err := store.OpenDisk(store.DiskConfig{Dir: dir, Archive: "file://" + archive, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer disk.Close()
	for name := range want {
		if !strings.HasPrefix(name, published) && !disk.IsArchived(name) {
			t.Errorf("%s is not marked as archived", name)
		}
	}

	before := contents(t, archive)
	current := harness.Serve(t, append(flags, "--data-dir", t.TempDir(), "--offline")...)
	for name, body := range want {
		wantBody(t, current, name, body)
	}
	wantBody(t, current, "example.com/a/@v/list", "v1.0.0\nv1.1.0\n")
	wantBody(t, current, published+"/@v/list", "v1.0.0\n")
	wantBody(t, current, published+"/@latest", want[published+"/@v/v1.0.0.info"])
	harness.NewGo(t, "GOPROXY="+current.URL(), "GOSUMDB="+fake.SumdbKey()).Must("mod", "download", "example.com/a@v1.1.0")
	current.Stop()
	after := contents(t, archive)
	for name, body := range want {
		if before[name] != body || after[name] != body {
			t.Errorf("the archived %s differs from the served one", name)
		}
	}
}

// published is the module that tests publish.
const published = "example.com/published"

// publishable returns a directory that contains a go.mod file for example.com/published.
func publishable(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "go.mod"), fmt.Appendf(nil, "module %s\n", published), 0o600); err != nil {
		t.Fatal(err)
	}
	return dir
}

// An older release resolves a vanity import path and saves the repository's location. The current
// binary must use that record while the vanity host is down.
func TestVanityRecordsOfAnOlderReleaseAreUsedIfTheHostIsDown(t *testing.T) {
	t.Parallel()
	eachReleaseFrom(t, 1, vanityRecordsAreRead)
}

func vanityRecordsAreRead(t *testing.T, program string) {
	t.Helper()
	const path, repository = "go.example.com/lib", "code.example.com/lib"
	s := gitserver.New(t)
	repo := s.Repo(repository)
	s.Name(path, repository)
	repo.Commit(map[string]string{"go.mod": "module " + path + "\n"}, "v1.0.0")
	env := append(s.Env(), "GIT_CONFIG_GLOBAL=")
	flags := []string{"--data-dir", t.TempDir(), "--upstream", "direct", "--sumdb", "off", "--private", "go.example.com"}
	old := harness.ServeProgram(t, program, env, flags...)
	mustGet(t, old, path+"/@v/v1.0.0.zip")
	old.Stop()

	s.Down("go.example.com")
	const mod = "module " + path + "\n\ngo 1.24\n"
	repo.Commit(map[string]string{"go.mod": mod}, "v1.1.0")
	wantBody(t, harness.ServeEnv(t, env, flags...), path+"/@v/v1.1.0.mod", mod)
}

func TestQueriesFindWhatTheReleaseStoredDuringARollback(t *testing.T) {
	t.Parallel()
	fake, _ := newUpstream(t)
	flags := []string{"--data-dir", t.TempDir(), "--upstream", fake.URL, "--sumdb", "off", "--private", "corp.example", "--private-upstream", "off"}
	for i, program := range []string{harness.Binary(t), released(t), harness.Binary(t)} {
		p, tree, path := harness.ServeProgram(t, program, nil, flags...), t.TempDir(), fmt.Sprint("corp.example/app", i)
		if err := os.CopyFS(tree, fstest.MapFS{path + "/@v/v1.0.0.mod": {Data: []byte("module " + path + "\nrequire example.com/lib v1.0.0\n")}}); err != nil {
			t.Fatal(err)
		}
		run(t, program, "import", tree, "--addr", p.GRPC)
		// The answers must hold before and after the node updates its tables, which it does every 5 s.
		for start := time.Now(); time.Since(start) < 7*time.Second; time.Sleep(time.Second) {
			for _, query := range []string{"uses?module=example.com/lib", "modules?search=app"} {
				if body := mustGet(t, p, "-/api/v1/"+query); strings.Count(body, "corp.example/app") != i+1 {
					t.Fatalf("start %d: %s returned %s", i+1, query, body)
				}
			}
		}
		p.Stop()
	}
}
