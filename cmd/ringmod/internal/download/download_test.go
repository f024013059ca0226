package download

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/modcache"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/modlist"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/proxyclient"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
)

// fixture is a project whose go.sum lists every module of its proxy.
type fixture struct {
	*Env

	proxy *upstreamtest.Server
	goSum string
}

func newFixture(t *testing.T, files map[string]string) *fixture {
	t.Helper()
	f := &fixture{proxy: upstreamtest.New(t)}
	for name, requires := range map[string]string{"a@v1.0.0": "require x.test/b v1.1.0", "a@v1.1.0": "", "b@v1.0.0": "", "b@v1.1.0": "", "fork@v1.0.0": ""} {
		path, version, _ := strings.Cut("x.test/"+name, "@")
		f.proxy.Add(upstreamtest.Module{Path: path, Version: version, Files: map[string]string{"go.mod": "module " + path + "\ngo 1.21\n" + requires + "\n"}})
		zip, _ := upstreamtest.HashZip(f.proxy.Zip(path, version))
		mod, _ := upstreamtest.HashMod(f.proxy.Mod(path, version))
		f.goSum += fmt.Sprintf("%s %s %s\r\n%[1]s %[2]s/go.mod %[4]s\r\n", path, version, zip, mod)
	}
	dir := t.TempDir()
	f.Env = &Env{Dir: dir, GOMOD: filepath.Join(dir, "go.mod"), GOMODCACHE: t.TempDir(), GOFLAGS: "-modcacherw", GOPROXY: f.proxy.URL}
	for name, content := range files {
		f.write(t, name, content)
		if base, ok := strings.CutSuffix(name, ".mod"); ok {
			f.write(t, base+".sum", f.goSum)
		}
	}
	return f
}

func (f *fixture) write(t *testing.T, name, content string) {
	t.Helper()
	name = filepath.Join(f.Dir, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(content), 0o600)); err != nil {
		t.Fatal(err)
	}
}

func (f *fixture) run(t *testing.T) (Result, error) {
	t.Helper()
	return (&Downloader{Env: f.Env, Parallel: 4}).Run(t.Context())
}

// cached returns the names in the cache that match pattern, without their directory.
func (f *fixture) cached(pattern string) string {
	names, _ := fs.Glob(os.DirFS(f.GOMODCACHE), pattern)
	for i := range names {
		names[i] = filepath.Base(names[i])
	}
	return strings.Join(names, " ")
}

const (
	header    = "module main.test/app\ngo 1.21\n"
	requireAB = header + "require x.test/a v1.0.0\nrequire x.test/b v1.1.0\n"
)

func TestOnlySelectedVersionsAreExtracted(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		files       map[string]string
		flags, want string
	}{
		"pruned":              {files: map[string]string{"go.mod": header + "require x.test/a v1.0.0\n"}, want: "a@v1.0.0"},
		"unpruned":            {files: map[string]string{"go.mod": "module main.test/app\nrequire x.test/a v1.0.0\nrequire x.test/b v1.0.0\n"}, want: "a@v1.0.0 b@v1.1.0"},
		"replaced":            {files: map[string]string{"go.mod": requireAB + "replace x.test/a => x.test/fork v1.0.0\nreplace x.test/b v1.0.0 => ./other\n"}, want: "b@v1.1.0 fork@v1.0.0"},
		"replaced by a path":  {files: map[string]string{"go.mod": requireAB + "replace x.test/a => ./a\n", "a/go.mod": "module x.test/a\n"}, want: "b@v1.1.0"},
		"excluded":            {files: map[string]string{"go.mod": "module main.test/app\nrequire x.test/a v1.0.0\nrequire x.test/b v1.0.0\nexclude x.test/b v1.1.0\n"}, want: "a@v1.0.0 b@v1.0.0"},
		"-modfile in GOFLAGS": {files: map[string]string{"go.mod": requireAB, "tools.mod": header + "require x.test/a v1.1.0\n"}, flags: " --modfile=tools.mod", want: "a@v1.1.0"},
		"workspace": {files: map[string]string{
			"go.work":    "go 1.21\nuse ./one\nuse ./two\n",
			"one/go.mod": header + "require x.test/a v1.0.0\nrequire x.test/fork v1.0.0\n",
			"two/go.mod": "module x.test/fork\ngo 1.21\nrequire x.test/b v1.0.0\n",
		}, want: "a@v1.0.0 b@v1.1.0"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, tc.files)
			if f.GOFLAGS += tc.flags; tc.files["go.work"] != "" {
				f.GOWORK = filepath.Join(f.Dir, "go.work")
			}
			n := len(strings.Fields(tc.want))
			if r, err := f.run(t); err != nil || r.Downloaded != n || len(r.Skipped) > 0 || f.cached("x.test/*") != tc.want {
				t.Errorf("got %+v, %v and %q, want %q", r, err, f.cached("x.test/*"), tc.want)
			}
			f.proxy.Reset()
			if r, err := f.run(t); err != nil || r.Cached != n || len(f.proxy.Requests()) > 0 {
				t.Errorf("second run: got %+v, %v after the requests %q", r, err, f.proxy.Requests())
			}
		})
	}
}

func TestUnverifiableVersionsAreLeftToTheGoCommand(t *testing.T) {
	t.Parallel()
	withoutA := func(goSum string) string {
		return strings.Join(slices.DeleteFunc(strings.SplitAfter(goSum, "\n"), func(line string) bool { return strings.HasPrefix(line, "x.test/a ") }), "")
	}
	for name, tc := range map[string]struct {
		change func(*testing.T, *fixture)
		reason error
		files  string
	}{
		"no hash": {func(t *testing.T, f *fixture) { t.Helper(); f.write(t, "go.sum", withoutA(f.goSum)) }, ErrNoSum, "v1.0.0.info"},
		"conflicting hashes": {func(t *testing.T, f *fixture) {
			t.Helper()
			f.GOSUMDB = "off"
			f.write(t, "go.sum", "x.test/a v1.0.0 h1:x\n"+f.goSum+f.goSum+"x.test/a v1.0.0/go.mod h1:x\n")
		}, ErrNoSum, "v1.0.0.info"},
		"no hash with -mod=readonly": {func(t *testing.T, f *fixture) {
			t.Helper()
			f.GOSUMDB, f.GOFLAGS = "off", f.GOFLAGS+" -mod=readonly"
			f.write(t, "go.sum", withoutA(f.goSum))
		}, ErrNoSum, "v1.0.0.info"},
		"no hash with GOSUMDB=OFF, which the go command rejects": {func(t *testing.T, f *fixture) {
			t.Helper()
			f.GOSUMDB, f.GOPATH = "OFF", t.TempDir()
			f.write(t, "go.sum", withoutA(f.goSum))
		}, ErrNoSum, "v1.0.0.info"},
		"private":   {func(_ *testing.T, f *fixture) { f.GONOPROXY = "x.test/a" }, proxyclient.ErrNoProxy, "v1.0.0.lock"},
		"not found": {func(_ *testing.T, f *fixture) { f.proxy.Remove("x.test/a", "v1.0.0") }, fs.ErrNotExist, "v1.0.0.lock"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, map[string]string{"go.mod": requireAB})
			tc.change(t, f)
			r, err := f.run(t)
			if err != nil || r.Downloaded != 1 || len(r.Skipped) != 1 || !errors.Is(r.Skipped[0].Reason, tc.reason) {
				t.Errorf("got %+v, %v", r, err)
			}
			if got := f.cached("cache/download/x.test/a/@v/*"); got != tc.files || f.cached("x.test/*") != "b@v1.1.0" {
				t.Errorf("the cache has %q and %q", got, f.cached("x.test/*"))
			}
			if f.GONOPROXY != "" && strings.Contains(strings.Join(f.proxy.Requests(), " "), "x.test/a/") {
				t.Errorf("the proxy learned a private name: %q", f.proxy.Requests())
			}
		})
	}
}

func TestTamperedFileIsASecurityError(t *testing.T) {
	t.Parallel()
	evil := upstreamtest.Module{Path: "x.test/a", Version: "v1.0.0", Files: map[string]string{"evil.go": "package a"}}
	for ext, file := range map[string]string{"zip": "x.test/a@v1.0.0", "mod": "x.test/a@v1.0.0/go.mod"} {
		f := newFixture(t, map[string]string{"go.mod": requireAB})
		body, err := evil.File("." + ext)
		if err != nil {
			t.Fatal(err)
		}
		f.proxy.Fault("x.test/a/@v/v1.0.0."+ext, upstreamtest.Fault{Body: string(body)})
		_, err = f.run(t)
		security, ok := errors.AsType[*SecurityError](err)
		if _, mismatch := errors.AsType[*modcache.MismatchError](err); !ok || !mismatch || security.File != file || security.SumFile != filepath.Join(f.Dir, "go.sum") {
			t.Errorf("%s: got %v", ext, err)
		}
		if got := f.cached("cache/download/x.test/a/@v/*."+ext+"*") + f.cached("x.test/*/evil.go"); got != "" {
			t.Errorf("%s: the cache has %s", ext, got)
		}
	}
}

func TestDamagedCacheIsRepaired(t *testing.T) {
	t.Parallel()
	const files, dir = "cache/download/x.test/a/@v/v1.0.0", "x.test/a@v1.0.0"
	for how, damage := range map[string]func([]byte) []byte{
		"empty":     func([]byte) []byte { return nil },
		"truncated": func(b []byte) []byte { return b[:len(b)/2] },
		"flipped":   func(b []byte) []byte { b = slices.Clone(b); b[min(len(b)/2, 15)] ^= 1; return b },
	} {
		for _, tc := range []struct{ file, remove string }{
			{files + ".zip", dir},
			{files + ".zip", files + ".ziphash"},
			{files + ".zip", ""},
			{files + ".ziphash", ""},
			{files + ".ziphash", dir},
			{files + ".mod", ""},
			{files + ".info", ""},
			{dir + "/go.mod", ""},
			{files + ".info", dir + "/go.mod"},
		} {
			if how == "flipped" && tc.remove == "" && (tc.file == files+".zip" || tc.file == dir+"/go.mod") {
				continue // the content of an extracted version is not read
			}
			f := newFixture(t, map[string]string{"go.mod": requireAB})
			if _, err := f.run(t); err != nil {
				t.Fatal(err)
			}
			name := filepath.Join(f.GOMODCACHE, tc.file)
			want, _ := os.ReadFile(name)
			damaged := damage(want)
			if how == "flipped" && tc.file == files+".zip" {
				damaged = bytes.ReplaceAll(want, []byte("/go.mod"), []byte("/go.mdd"))
			}
			err := errors.Join(os.Remove(name), os.WriteFile(name, damaged, 0o600))
			if tc.remove != "" {
				err = errors.Join(err, os.RemoveAll(filepath.Join(f.GOMODCACHE, tc.remove)))
			}
			r, runErr := f.run(t)
			if got, _ := os.ReadFile(name); err != nil || runErr != nil || len(r.Skipped) > 0 || !bytes.Equal(got, want) || f.cached(dir+"/*.m?d") != "go.mod" {
				t.Errorf("%s %+v: got %+v, %v, %v and %q", how, tc, r, err, runErr, got)
			}
		}
	}
}

func TestDamageThatRemainsIsReportedAndOnlyADamagedZipIsHarmless(t *testing.T) {
	t.Parallel()
	const zip, source = "modcache/cache/download/x.test/a/@v/v1.0.0.zip", "modcache/x.test/a@v1.0.0/go.mod"
	for name, tc := range map[string]struct {
		damaged            []string
		goFetchesZip       bool
		reported, harmless bool
	}{
		"zip":                          {damaged: []string{zip}, reported: true, harmless: true},
		"zip and source":               {damaged: []string{zip, source}, reported: true},
		"the go command fetches a zip": {damaged: []string{zip, source}, goFetchesZip: true},
	} {
		f := newFixture(t, map[string]string{"go.mod": requireAB})
		f.GOMODCACHE = filepath.Join(f.Dir, "modcache")
		if _, err := f.run(t); err != nil {
			t.Fatal(err)
		}
		for _, file := range tc.damaged {
			if err := os.Remove(filepath.Join(f.Dir, file)); err != nil {
				t.Fatal(err)
			}
			f.write(t, file, "")
		}
		f.GOPROXY = "off"
		d := &Downloader{Env: f.Env, Parallel: 4}
		_, err := d.Run(t.Context())
		if kept := f.cached("cache/download/x.test/a/@v/*.zip") != ""; err != nil || kept != tc.harmless {
			t.Errorf("%s: got %v, zip kept: %v", name, err, kept)
		}
		if tc.goFetchesZip {
			f.write(t, zip, string(f.proxy.Zip("x.test/a", "v1.0.0")))
		}
		if damage := errors.Join(d.Recheck(t.Context())...); (damage != nil) != tc.reported || errors.Is(damage, modcache.ErrDamagedZip) != tc.harmless {
			t.Errorf("%s: got %v", name, damage)
		}
	}
}

func TestDamagedFilesOfPrivateModulesAreRemovedForTheGoCommand(t *testing.T) {
	t.Parallel()
	f := newFixture(t, map[string]string{"go.mod": requireAB})
	f.GONOPROXY, f.GOMODCACHE = "x.test/a", filepath.Join(f.Dir, "modcache")
	for _, ext := range []string{"zip", "mod", "info"} {
		f.write(t, "modcache/cache/download/x.test/a/@v/v1.0.0."+ext, "damaged")
	}
	if _, err := f.run(t); err != nil || f.cached("cache/download/x.test/a/@v/*") != "v1.0.0.lock" {
		t.Errorf("got %v and %q", err, f.cached("cache/download/x.test/a/@v/*"))
	}
}

func TestWhatTheGoCommandDoesNotCallAMismatchIsNoSecurityError(t *testing.T) {
	t.Parallel()
	f := newFixture(t, map[string]string{"go.mod": requireAB})
	f.proxy.Fault("x.test/a/@v/v1.0.0.zip", upstreamtest.Fault{Body: "<html>Sign in</html>"})
	f.write(t, "go.sum", strings.ReplaceAll(f.goSum, "x.test/b v1.1.0/go.mod", "x.test/c v1.1.0/go.mod")+
		"x.test/b v1.1.0/go.mod h1:G7mAYYxgmS0lVkHyy2hEOLQCFB0DlQFTMLWggykrydY=\n")
	if r, err := f.run(t); err != nil || r.Downloaded != 1 || len(r.Skipped) != 1 {
		t.Errorf("got %+v, %v", r, err)
	}
}

func TestUnreadableProjectIsLeftToTheGoCommand(t *testing.T) {
	t.Parallel()
	f := newFixture(t, map[string]string{"go.mod": requireAB + "directive of a later release\n"})
	_, err := f.run(t)
	if _, ok := errors.AsType[*ProjectError](err); !ok || len(f.proxy.Requests()) > 0 {
		t.Errorf("got %v after the requests %q", err, f.proxy.Requests())
	}
}

func TestLastValueInGOFLAGSCounts(t *testing.T) {
	t.Parallel()
	for flags, want := range map[string]bool{"": false, "-mod=mod --modcacherw": true, "'-modcacherw=1'": true, "-modcacherw -modcacherw=false": false, "-tags=modcacherw": false} {
		if got := (&Env{GOFLAGS: flags}).writableCache(); got != want {
			t.Errorf("%q: got %v", flags, got)
		}
	}
}

func FuzzGoSumYieldsOnlyUnambiguousHashes(f *testing.F) {
	f.Add("a v1 h1:x\r\na v1/go.mod h1:y\n\na v1 h1:z\nb v1 h2:x\nmalformed\n")
	f.Fuzz(func(t *testing.T, content string) {
		s := sums{}
		s.add("go.sum", content)
		for line := range strings.Lines(content) {
			if w := strings.Fields(line); len(w) == 3 && strings.HasPrefix(w[2], "h1:") && w[2] != modlist.EmptyModHash {
				if got := s.zip(module.Version{Path: w[0], Version: w[1]}).hash; got != "" && got != w[2] {
					t.Errorf("got %s, although go.sum has %q", got, line)
				}
			}
		}
	})
}
