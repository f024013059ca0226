package modcache

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/dirhash"
	modzip "golang.org/x/mod/zip"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
)

var lib = module.Version{Path: "example.com/Lib", Version: "v1.0.0-RC1"}

const prefix = "example.com/Lib@v1.0.0-RC1/"

func newEntry(t *testing.T, m module.Version, writable bool) *Entry {
	t.Helper()
	root := t.TempDir()
	t.Cleanup(func() { _ = removeTree(root) })
	e, err := New(root, writable).Entry(m)
	if err != nil {
		t.Fatal(err)
	}
	return e
}

// makeZip returns a zip of names and contents, and its hash as the go command computes it, if it can.
func makeZip(t *testing.T, files ...string) (data []byte, sum string) {
	t.Helper()
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for file := range slices.Chunk(files, 2) {
		w, err := z.CreateHeader(&zip.FileHeader{Name: file[0], Method: []uint16{zip.Deflate, zip.Store}[len(file[1])%2]})
		if err == nil {
			_, err = w.Write([]byte(file[1]))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	sum, _ = upstreamtest.HashZip(b.Bytes())
	return b.Bytes(), sum
}

func serve(data []byte) func(*os.File) error {
	return func(f *os.File) error {
		_, err := f.Write(data)
		return err
	}
}

// tree returns the mode and content of everything below root.
func tree(t *testing.T, root string) map[string]string {
	t.Helper()
	all := map[string]string{}
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		var data []byte
		if err == nil && !d.IsDir() {
			data, err = os.ReadFile(filepath.Join(root, name))
		}
		if err == nil {
			all[name] = info.Mode().String() + " " + string(data)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// wantFiles checks the base names of all regular files in the cache.
func wantFiles(t *testing.T, e *Entry, want ...string) {
	t.Helper()
	var got []string
	for name, state := range tree(t, e.cache.root) {
		if state[0] != 'd' {
			got = append(got, strings.TrimPrefix(filepath.Base(name), filepath.Base(e.base)))
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("the cache has %q, want %q", got, want)
	}
}

func write(t *testing.T, name, content string) {
	t.Helper()
	if err := writeFile(name, []byte(content)); err != nil {
		t.Fatal(err)
	}
}

func TestExtractionEqualsThatOfTheGoCommand(t *testing.T) {
	t.Parallel()
	for seed := range uint64(8) {
		random := rand.New(rand.NewPCG(seed, 0))
		files := []string{prefix, "", prefix + "empty/", ""}
		for i := range random.IntN(3 * batchFiles) {
			dir := []string{"", "a/", "a/b/", "C d/é/", ".hidden/"}[random.IntN(5)]
			files = append(files, fmt.Sprintf("%s%sf%d.go", prefix, dir, i), strings.Repeat("x", random.IntN(1<<random.IntN(19))))
		}
		data, sum := makeZip(t, files...)
		e := newEntry(t, lib, true)
		if err := e.AddSource(t.Context(), sum, serve(data)); err != nil || !e.HasSource(sum) {
			t.Fatalf("seed %d: %v", seed, err)
		}
		want := filepath.Join(t.TempDir(), "want")
		if err := modzip.Unzip(want, lib, e.base+".zip"); err != nil {
			t.Fatal(err)
		}
		if !maps.Equal(tree(t, filepath.Join(e.cache.root, "example.com", "!lib@v1.0.0-!r!c1")), tree(t, want)) {
			t.Errorf("seed %d: the extracted files differ from those of zip.Unzip", seed)
		}
		recorded, _ := os.ReadFile(e.base + ".ziphash")
		if got, err := dirhash.HashZip(e.base+".zip", dirhash.Hash1); err != nil || got != string(recorded) {
			t.Errorf("seed %d: .ziphash has %q, but the zip has %q, %v", seed, recorded, got, err)
		}
	}
}

func TestDirectoriesAreReadOnlyByDefault(t *testing.T) {
	t.Parallel()
	e := newEntry(t, lib, false)
	data, sum := makeZip(t, prefix+"a/b/c.go", "package c")
	if err := e.AddSource(t.Context(), sum, serve(data)); err != nil {
		t.Fatal(err)
	}
	probe := t.TempDir()
	if err := os.Chmod(probe, 0o555); err != nil {
		t.Fatal(err)
	}
	onlyFiles := strings.Contains(tree(t, probe)["."], "w") // Wine has no read-only directories
	for name, state := range tree(t, e.dir) {
		if mode, _, _ := strings.Cut(state, " "); strings.Contains(mode, "w") && !(onlyFiles && mode[0] == 'd') {
			t.Errorf("%s has mode %s", name, mode)
		}
	}
	wantFiles(t, e, ".lock", ".zip", ".ziphash", "c.go")
}

func TestTamperedZipLeavesNothing(t *testing.T) {
	t.Parallel()
	_, sum := makeZip(t, prefix+"a.go", "package a")
	for name, files := range map[string][]string{
		"changed":         {prefix + "a.go", "package evil"},
		"added":           {prefix + "a.go", "package a", prefix + "b.go", ""},
		"renamed":         {prefix + "b.go", "package a"},
		"directory entry": {prefix + "a.go", "package a", prefix + "b/", ""},
	} {
		e := newEntry(t, lib, false)
		data, got := makeZip(t, files...)
		err := e.AddSource(t.Context(), sum, serve(data))
		if mismatch, ok := errors.AsType[*MismatchError](err); !ok || *mismatch != (MismatchError{Got: got, Want: sum}) || exists(e.dir) {
			t.Errorf("%s: got %v, want a mismatch and no directory", name, err)
		}
		wantFiles(t, e, ".lock")
	}
}

// The hashes in this test match, as when a malicious version is in go.sum.
func TestInvalidZipIsRejectedWhateverItsHash(t *testing.T) {
	t.Parallel()
	zips := map[string][]string{
		"parent":             {prefix + "../../escaped.go", "x"},
		"backslash":          {prefix + `..\..\escaped.go`, "x"},
		"absolute":           {"/escaped.go", "x"},
		"other module":       {"example.com/other@v1.0.0/a.go", "x"},
		"short name":         {"a", "x"},
		"device":             {prefix + "aux.go", "x"},
		"alternate stream":   {prefix + "a.go:b", "x"},
		"newline":            {prefix + "a\n.go", "x"},
		"duplicate":          {prefix + "a.go", "x", prefix + "a.go", "y"},
		"case collision":     {prefix + "a.go", "x", prefix + "A.go", "y"},
		"file and directory": {prefix + "a", "x", prefix + "a/b.go", "y"},
		"nested module":      {prefix + "sub/go.mod", "module sub"},
		"large go.mod":       {prefix + "go.mod", strings.Repeat("\n", modzip.MaxGoMod+2)},
	}
	check := func(name string, data []byte, sum string) {
		e := newEntry(t, lib, false)
		if _, ok := errors.AsType[*InvalidZipError](e.AddSource(t.Context(), sum, serve(data))); !ok || exists(e.dir) {
			t.Errorf("%s: not rejected as invalid", name)
		}
		wantFiles(t, e, ".lock")
	}
	for name, files := range zips {
		data, sum := makeZip(t, files...)
		check(name, data, sum)
	}
	data, sum := makeZip(t, prefix+"a.go", strings.Repeat("package a\n", 1000))
	central := bytes.LastIndex(data, []byte("PK\x01\x02"))
	for name, offset := range map[string]int{"wrong CRC": central + 16, "larger than declared": central + 25, "corrupt stream": 30 + len(prefix+"a.go")} {
		damaged := slices.Clone(data)
		damaged[offset] ^= 0x26
		check(name, damaged, sum)
	}
	check("truncated", data[:len(data)-10], sum)
	check("HTML", []byte("<html>Sign in</html>"), sum)
}

func TestInterruptedStatesAreRepaired(t *testing.T) {
	t.Parallel()
	data, sum := makeZip(t, prefix+"a.go", "package a")
	for name, left := range map[string]func(e *Entry) map[string]string{
		"go command killed while extracting": func(e *Entry) map[string]string {
			return map[string]string{e.base + ".zip": string(data), e.base + ".ziphash": sum, e.base + ".partial": "", e.dir + "/stale.go": ""}
		},
		"directory without a hash": func(e *Entry) map[string]string { return map[string]string{e.dir + "/stale.go": ""} },
		"wrong hash without a zip": func(e *Entry) map[string]string {
			return map[string]string{e.base + ".ziphash": "h1:a longer, wrong hash" + sum}
		},
		"temporary files": func(e *Entry) map[string]string {
			return map[string]string{e.base + ".zip123.tmp": "PK", e.base + ".ziphash45.tmp": "h1", e.dir + ".tmp-67/b/a.go": "pack"}
		},
	} {
		t.Run(name, func(t *testing.T) {
			e := newEntry(t, lib, false)
			for file, content := range left(e) {
				write(t, file, content)
			}
			if e.HasSource(sum) {
				t.Error("the version counts as complete")
			}
			download := serve(data)
			if exists(e.base + ".zip") {
				download = func(*os.File) error { return errors.New("the cached zip was not used") }
			}
			if err := e.AddSource(t.Context(), sum, download); err != nil {
				t.Fatal(err)
			}
			wantFiles(t, e, ".lock", ".zip", ".ziphash", "a.go")
			if got, _ := os.ReadFile(e.base + ".ziphash"); string(got) != sum {
				t.Errorf(".ziphash has %q", got)
			}
		})
	}
}

func TestWrongZipInTheCacheIsRemovedUnlessItHasItsRecordedHash(t *testing.T) {
	t.Parallel()
	_, sum := makeZip(t, prefix+"a.go", "package a")
	other, otherSum := makeZip(t, prefix+"a.go", "package other")
	errNetwork := errors.New("network")
	for _, tc := range []struct {
		recorded, sum string
		kept          bool
	}{{sum, sum, false}, {"", sum, false}, {sum, "", false}, {otherSum, sum, true}, {"", "", true}} {
		e := newEntry(t, lib, false)
		write(t, e.base+".zip", string(other))
		write(t, e.base+".ziphash", tc.recorded)
		err := e.AddSource(t.Context(), tc.sum, func(*os.File) error { return errNetwork })
		if !errors.Is(err, errNetwork) || e.HasZip() != tc.kept || exists(e.dir) {
			t.Errorf("%+v: got %v, kept: %v, extracted: %v", tc, err, e.HasZip(), exists(e.dir))
		}
	}
}

func TestIntactDirectoryStaysInPlaceWhileItsZipIsReplaced(t *testing.T) {
	t.Parallel()
	e := newEntry(t, lib, true)
	data, sum := makeZip(t, prefix+"a.go", "package a")
	for _, marker := range []string{"first", "second"} {
		if err := e.AddSource(t.Context(), sum, serve(data)); err != nil {
			t.Fatal(err)
		}
		write(t, filepath.Join(e.dir, marker), "")
		write(t, e.base+".zip", "")
	}
	wantFiles(t, e, ".lock", ".zip", ".ziphash", "a.go", "first", "second")
}

func TestVersionIsLockedAndInvisibleWhileItIsAdded(t *testing.T) {
	t.Parallel()
	e := newEntry(t, lib, false)
	data, sum := makeZip(t, prefix+"a.go", "package a")
	errNetwork := errors.New("network")
	err := e.AddSource(t.Context(), sum, func(f *os.File) error {
		if err := e.AddSource(t.Context(), sum, serve(data)); !errors.Is(err, ErrLocked) {
			t.Errorf("a second writer got %v, want ErrLocked", err)
		}
		if err := serve(data)(f); err != nil || exists(e.base+".zip") {
			t.Errorf("the unverified zip is visible, or not written: %v", err)
		}
		return errNetwork
	})
	if !errors.Is(err, errNetwork) {
		t.Errorf("got %v, want the download's error", err)
	}
	wantFiles(t, e, ".lock")
	if err := e.AddSource(t.Context(), sum, serve(data)); err != nil {
		t.Errorf("after the lock was released: %v", err)
	}
}

func TestGoModIsStoredOnlyWithItsHashAndListed(t *testing.T) {
	t.Parallel()
	goMod := []byte("module example.com/Lib\n")
	sum, _ := upstreamtest.HashMod(goMod)
	e := newEntry(t, lib, false)
	if _, ok := errors.AsType[*MismatchError](e.AddMod(t.Context(), []byte("module evil\n"), sum)); !ok {
		t.Error("a tampered go.mod was accepted")
	}
	wantFiles(t, e)
	write(t, filepath.Join(filepath.Dir(e.base), "list"), strings.Repeat("stale\n", 20))
	for _, version := range []string{"v1.10.0", "v1.9.0"} {
		e, _ = e.cache.Entry(module.Version{Path: lib.Path, Version: version})
		if err := e.AddMod(t.Context(), goMod, sum); err != nil {
			t.Fatal(err)
		}
	}
	list, _ := os.ReadFile(filepath.Join(filepath.Dir(e.base), "list"))
	if got, err := e.Mod(sum); err != nil || !bytes.Equal(got, goMod) || string(list) != "v1.9.0\nv1.10.0\n" {
		t.Errorf("got %q, %v and the list %q", got, err, list)
	}
}

func TestInfoIsStoredAsByTheGoCommand(t *testing.T) {
	t.Parallel()
	const pseudo = "v0.0.0-20240102030405-0123456789ab"
	for _, tc := range []struct{ version, served, want string }{
		{
			"v1.0.0", `{"Time":"2024-01-02T03:04:05Z", "Version":"v1.0.0","Name":"x","Origin":{"VCS":"git","Ref":"refs/tags/v1.0.0","TagSum":"t1:x"}}`,
			`{"Version":"v1.0.0","Time":"2024-01-02T03:04:05Z","Origin":{"VCS":"git","Ref":"refs/tags/v1.0.0"}}`,
		},
		{pseudo, `{"Version":"` + pseudo + `","Origin":{"Hash":"01","Ref":"HEAD"}}`, `{"Version":"` + pseudo + `","Time":"0001-01-01T00:00:00Z","Origin":{"Hash":"01"}}`},
		{"v1.0.0", `{"Version":"v1.0.1"}`, ""},
		{"v1.0.0", `<html>`, ""},
	} {
		e := newEntry(t, module.Version{Path: lib.Path, Version: tc.version}, false)
		err := e.AddInfo([]byte(tc.served))
		if got, _ := os.ReadFile(e.base + ".info"); string(got) != tc.want || (err == nil) != e.CheckInfo() {
			t.Errorf("%s: stored %s, %v, want %s", tc.served, got, err, tc.want)
		}
	}
}

func TestEntryRejectsNamesThatLeaveTheCache(t *testing.T) {
	t.Parallel()
	for _, m := range []module.Version{{Path: "../x", Version: "v1.0.0"}, {Path: "example.com/m", Version: "../../x"}, {Path: "example.com/m", Version: "v1"}, {Path: "example.com/m"}} {
		if _, err := New(t.TempDir(), false).Entry(m); err == nil {
			t.Errorf("%v was accepted", m)
		}
	}
}
