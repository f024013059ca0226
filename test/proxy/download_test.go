package proxy

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/crash"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// downloadProject is a project on which "go mod tidy" has been run, with a snapshot of the module
// cache that the go command creates for it.
type downloadProject struct {
	fake  *upstreamtest.Server
	dir   string
	cache map[string]string
}

func newDownloadProject(t *testing.T, modules int) *downloadProject {
	t.Helper()
	p := &downloadProject{fake: upstreamtest.New(t)}
	goMod, source := "module example.com/work\n\ngo 1.24\n", "package work\n"
	for i := range modules {
		m := upstreamtest.Module{Path: fmt.Sprintf("example.com/Lib%d", i), Version: "v1.0.0", Commit: strings.Repeat("a", 40), Pad: 200 << 10}
		m.Files = map[string]string{"lib.go": "package lib\n"}
		for j := range 80 {
			m.Files[fmt.Sprintf("data/%d/%d.txt", j%5, j)] = fmt.Sprintln(i, j)
		}
		p.fake.Add(m)
		goMod, source = goMod+"require "+m.Path+" v1.0.0\n", source+fmt.Sprintf("import _ %q\n", m.Path)
	}
	tidy := systest.NewGo(t, p.fake, p.fake.URL)
	tidy.Write("go.mod", goMod)
	tidy.Write("work.go", source)
	tidy.Must("mod", "tidy")
	p.dir = tidy.Dir
	reference := p.newGo(t, p.fake.URL)
	reference.Must("mod", "download")
	p.cache = systest.Snapshot(t, reference.ModCache)
	return p
}

// newGo returns a go command in a copy of the project, with an empty module cache and default flags.
func (p *downloadProject) newGo(t *testing.T, goproxy string, env ...string) *harness.Go {
	t.Helper()
	return inCopyOf(t, p.dir, systest.NewGo(t, p.fake, goproxy, env...))
}

func inCopyOf(t *testing.T, dir string, g *harness.Go) *harness.Go {
	t.Helper()
	if err := errors.Join(os.RemoveAll(g.Dir), os.CopyFS(g.Dir, os.DirFS(dir))); err != nil {
		t.Fatal(err)
	}
	g.Env = append(g.Env, "GOFLAGS=")
	t.Cleanup(func() { // use go clean, because the module cache's directories are read-only
		clean := exec.Command("go", "clean", "-modcache")
		clean.Env = g.Env
		_ = clean.Run()
	})
	return g
}

func runDownload(t *testing.T, g *harness.Go, flags ...string) (status int, stdout, stderr string) {
	t.Helper()
	return harness.Run(t, g.Env, append([]string{"download", g.Dir}, flags...)...)
}

func mustDownload(t *testing.T, g *harness.Go) string {
	t.Helper()
	status, stdout, stderr := runDownload(t, g)
	if status != 0 || strings.Count(stdout, "\n") != 1 || stderr != "" {
		t.Fatalf("ringmod download: exit status %d, %q, %q, want 0 and one line", status, stdout, stderr)
	}
	return stdout
}

// wantConsistent checks that each version that the go command considers complete has exactly the
// right files, and that the go command can finish the download. It returns the number of versions
// that were complete.
func (p *downloadProject) wantConsistent(t *testing.T, g *harness.Go) (complete int) {
	t.Helper()
	if err := os.MkdirAll(g.ModCache, 0o755); err != nil {
		t.Fatal(err)
	}
	got := systest.Snapshot(t, g.ModCache)
	for dir := range p.cache {
		path, isRoot := strings.CutSuffix(dir, "@v1.0.0")
		files := "cache/download/" + path + "/@v/v1.0.0"
		if !isRoot || got[dir] == "" || got[files+".partial"] != "" || got[files+".ziphash"] == "" {
			continue
		}
		complete++
		outside := func(name, state string) bool { return !strings.HasPrefix(name, dir+"/") || state[0] == 'd' }
		have, want := maps.Clone(got), maps.Clone(p.cache)
		maps.DeleteFunc(have, outside)
		maps.DeleteFunc(want, outside)
		systest.WantSameFiles(t, dir, have, want)
	}
	g.Must("mod", "download")
	g.Must("mod", "verify")
	return complete
}

func TestDownloadFillsTheCacheLikeTheGoCommand(t *testing.T) {
	t.Parallel()
	p := newDownloadProject(t, 4)
	gateway := systest.ServeVerifying(t, p.fake, t.TempDir())
	g := p.newGo(t, gateway.URL())
	if got := mustDownload(t, g); !strings.Contains(got, " 4 modules") || strings.Contains(got, "go command") {
		t.Errorf("got %q, want all four downloaded by ringmod", got)
	}
	systest.WantSameFiles(t, "module cache", systest.Snapshot(t, g.ModCache), p.cache)
	systest.WantSameFiles(t, "project", systest.Snapshot(t, g.Dir), systest.Snapshot(t, p.newGo(t, "off").Dir))
	g.Env = append(g.Env, "GOPROXY=off")
	g.Must("build", "./...")
	if got := mustDownload(t, g); !strings.Contains(got, "4 already cached") {
		t.Errorf("second run: got %q", got)
	}
}

func TestDownloadSucceedsDespiteTransientUpstreamFailures(t *testing.T) {
	t.Parallel()
	p := newDownloadProject(t, 3)
	p.fake.Fault("lib0/@v/v1.0.0.zip", upstreamtest.Fault{CutAfter: 50 << 10, Times: 3})
	p.fake.Fault("lib1/@v/v1.0.0.mod", upstreamtest.Fault{Status: 503, Times: 2})
	p.fake.Fault("lib2/@v/v1.0.0.info", upstreamtest.Fault{Drop: true, Times: 2})
	p.fake.Reset()
	g := p.newGo(t, p.fake.URL)
	mustDownload(t, g)
	systest.WantSameFiles(t, "module cache", systest.Snapshot(t, g.ModCache), p.cache)
	if got := p.fake.Count("lib0/@v/v1.0.0.zip"); got != 4 {
		t.Errorf("the interrupted zip took %d requests, want 4", got)
	}
}

func TestDownloadSendsTokensFromNetrc(t *testing.T) {
	t.Parallel()
	p := newDownloadProject(t, 2)
	cert, key := systest.Certificate(t)
	dir := t.TempDir()
	tokens, netrc := filepath.Join(dir, "tokens"), filepath.Join(dir, "netrc")
	if err := os.WriteFile(tokens, []byte("ci ci-JX2wq5bTdcqHmS *\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	gateway := systest.ServeVerifying(t, p.fake, t.TempDir(), "--auth-file", tokens, "--tls-cert", cert, "--tls-key", key)
	g := p.newGo(t, "https://"+gateway.HTTP, "SSL_CERT_FILE="+cert, "NETRC="+netrc)
	if status, _, stderr := runDownload(t, g); status != 1 || !strings.Contains(stderr, "401") {
		t.Errorf("without a token: exit status %d, %q", status, stderr)
	}
	if err := os.WriteFile(netrc, []byte("machine "+gateway.HTTP+" login token password ci-JX2wq5bTdcqHmS\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := mustDownload(t, g); !strings.Contains(got, " 2 modules") {
		t.Errorf("got %q, want both downloaded by ringmod", got)
	}
}

func TestDownloadUsesTheGoCommandForModulesThatItCannotVerify(t *testing.T) {
	t.Parallel()
	p := newDownloadProject(t, 2)
	goSum, err := os.ReadFile(filepath.Join(p.dir, "go.sum"))
	if err != nil {
		t.Fatal(err)
	}
	ours, theirs := p.newGo(t, p.fake.URL), p.newGo(t, p.fake.URL)
	for _, g := range []*harness.Go{ours, theirs} {
		g.Write("go.sum", strings.Join(strings.SplitAfter(string(goSum), "\n")[2:], ""))
	}
	theirs.Must("mod", "download")
	p.fake.Fault("lookup/example.com/!lib0@v1.0.0", upstreamtest.Fault{Status: 403, Times: 1})
	if status, _, stderr := runDownload(t, ours, "--verbose"); status != 0 || !strings.HasPrefix(stderr, "example.com/Lib0@v1.0.0: ") {
		t.Errorf("exit status %d, %q, want 0 and the skipped module", status, stderr)
	}
	systest.WantSameFiles(t, "module cache", systest.Snapshot(t, ours.ModCache), systest.Snapshot(t, theirs.ModCache))
	systest.WantSameFiles(t, "project", systest.Snapshot(t, ours.Dir), systest.Snapshot(t, theirs.Dir))
}

func TestDownloadRejectsTamperedFiles(t *testing.T) {
	t.Parallel()
	p := newDownloadProject(t, 2)
	evil := upstreamtest.Module{Path: "example.com/Lib1", Version: "v1.0.0", Files: map[string]string{"go.mod": "module example.com/Lib1 // evil\n", "lib.go": "package lib // evil\n"}}
	for _, ext := range []string{".zip", ".mod"} {
		body, err := evil.File(ext)
		if err != nil {
			t.Fatal(err)
		}
		// Only the first response is tampered with. The go command would get the right file, so the
		// failure must come from ringmod.
		p.fake.Fault("lib1/@v/v1.0.0"+ext, upstreamtest.Fault{Body: string(body), Times: 1})
		g := p.newGo(t, p.fake.URL)
		if status, _, stderr := runDownload(t, g); status != 1 || !strings.Contains(stderr, "SECURITY ERROR") || !strings.Contains(stderr, "example.com/Lib1@v1.0.0") {
			t.Errorf("%s: exit status %d, %q", ext, status, stderr)
		}
		p.wantConsistent(t, g)
	}
}

func TestKilledDownloadLeavesAConsistentCache(t *testing.T) {
	t.Parallel()
	const modules = 12
	p := newDownloadProject(t, modules)
	rounds, random, interrupted := 60, rand.New(rand.NewPCG(1, 2)), 0
	if suite.Short() {
		rounds = 6
	}
	for round := range rounds {
		g := p.newGo(t, p.fake.URL)
		// While this request is blocked, ringmod does not start the go command, so the kill leaves
		// no orphan process.
		release := make(chan struct{})
		p.fake.Fault("lib0/@v/v1.0.0.info", upstreamtest.Fault{Block: release, Times: 1})
		cmd := exec.Command(harness.Binary(t), "download", "--parallel=3", g.Dir)
		var stderr strings.Builder
		cmd.Env, cmd.Stderr = g.Env, &stderr
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		// Kill the process once it has begun to extract this many modules. Unlike a delay, this
		// does not depend on the machine's speed.
		started := 1 + random.IntN(modules)
		for deadline := time.Now().Add(systest.Timeout); time.Now().Before(deadline); time.Sleep(100 * time.Microsecond) {
			if dirs, _ := filepath.Glob(filepath.Join(g.ModCache, "example.com", "*")); len(dirs) >= started {
				break
			}
		}
		if err := cmd.Process.Kill(); err != nil {
			t.Fatal(err)
		}
		_ = cmd.Wait()
		crash.Check(t, "ringmod download", stderr.String())
		close(release)
		p.fake.Heal()
		if round%2 == 1 { // in odd rounds, rerun "ringmod download" on the partial files before the go command sees them
			mustDownload(t, g)
		}
		if p.wantConsistent(t, g) < modules {
			interrupted++
		}
	}
	if interrupted == 0 {
		t.Error("no kill interrupted a download")
	}
}

func TestDownloadSharesACacheWithConcurrentCommands(t *testing.T) {
	t.Parallel()
	p := newDownloadProject(t, 12)
	for range 2 {
		g := p.newGo(t, p.fake.URL)
		p.fake.Reset()
		var running sync.WaitGroup
		for _, args := range [][]string{{"mod", "download"}, {"list", "-deps", "./..."}} {
			running.Go(func() {
				if out, err := g.Run(args...); err != nil {
					t.Errorf("go %v: %v\n%s", args, err, out)
				}
			})
			running.Go(func() {
				if status, _, stderr := runDownload(t, g, "--parallel=2"); status != 0 {
					t.Errorf("ringmod download: exit status %d, %s", status, stderr)
				}
			})
		}
		running.Wait()
		systest.WantSameFiles(t, "module cache", systest.Snapshot(t, g.ModCache), p.cache)
		zips := slices.DeleteFunc(p.fake.Requests(), func(r string) bool { return !strings.HasSuffix(r, ".zip") })
		if len(zips) != 12 {
			t.Errorf("the locks let %d requests for 12 zips through: %q", len(zips), zips)
		}
	}
}

func TestDownloadRejectsInvalidArgumentsWithAOneLineError(t *testing.T) {
	t.Parallel()
	g := harness.NewGo(t, "GOPROXY=off")
	for want, args := range map[string][]string{"go.mod": {g.Dir}, "not a directory": {"golang.org/x/text@v0.31.0"}, "--parallel": {"--parallel=0"}, "at most one": {"a", "b"}} {
		if status, _, stderr := harness.Run(t, g.Env, append([]string{"download"}, args...)...); status != 2 || !strings.Contains(stderr, want) || strings.Count(stderr, "\n") != 1 {
			t.Errorf("%q: exit status %d, %q, want 2 and one line with %q", args, status, stderr, want)
		}
	}
}
