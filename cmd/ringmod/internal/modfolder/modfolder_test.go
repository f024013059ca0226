package modfolder_test

import (
	"archive/zip"
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/modfolder"
	"github.com/ringmod/ringmod/internal/target"
)

// write creates files in a temporary directory and returns its path. For a .zip file, the text is
// the MODULE@VERSION prefix of its only entry.
func write(t *testing.T, files map[string]string) string {
	t.Helper()
	top := t.TempDir()
	for name, text := range files {
		name = filepath.Join(top, filepath.FromSlash(name))
		data := []byte(text)
		if filepath.Ext(name) == ".zip" {
			var b bytes.Buffer
			z := zip.NewWriter(&b)
			_, err := z.Create(text + "/go.mod")
			if err = errors.Join(err, z.Close()); err != nil {
				t.Fatal(err)
			}
			data = b.Bytes()
		}
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, data, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	return top
}

// read returns the versions in a directory, each followed by the kinds of its files, and the errors
// passed to onError.
func read(t *testing.T, name string) (found, errs []string) {
	t.Helper()
	f, err := modfolder.Open(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	err = f.Each(t.Context(), func(v modfolder.Version) error {
		text := v.Module.String()
		for _, entry := range []struct{ kind, name string }{{" info", v.Info}, {" mod", v.Mod}, {" zip", v.Zip}, {" hash", v.Hash}} {
			if entry.name == "" {
				continue
			}
			file, _, err := f.Open(entry.name)
			if err != nil {
				t.Errorf("%s of %s: %v", entry.kind, v.Module, err)
				continue
			}
			_ = file.Close()
			text += entry.kind
		}
		found = append(found, text)
		return nil
	}, func(name string, err error) { errs = append(errs, name+": "+err.Error()) })
	if err != nil {
		t.Fatal(err)
	}
	return found, errs
}

func TestLayoutIsDetectedFromDirectoryContents(t *testing.T) {
	t.Parallel()
	const download = "pkg/mod/cache/download/"
	cache := write(t, map[string]string{
		download + "example.com/!a/@v/v1.0.0.zip": "example.com/A@v1.0.0", download + "example.com/!a/@v/v1.0.0.mod": "module",
		download + "example.com/!a/@v/v1.0.0.ziphash": "h1:", download + "example.com/!a/@v/v1.0.0.lock": "", download + "example.com/!a/@v/list": "v1.0.0\nv1.9.0\n",
		download + "example.com/!a/@v/v1.1.0.mod": "module", download + "example.com/!a/@v/v1.2.0.info": "{}", download + "example.com/!a/@v/main.info": "{}",
		download + "example.com/!a/@v/v1.0.0.partial": "", download + "example.com/b/v2/@v/v2.0.0.zip": "example.com/b/v2@v2.0.0",
		download + "sumdb/sum.test/tile/8/0/000.p/3": strings.Repeat("x", 96), "pkg/mod/example.com/!a@v1.0.0/@v/v1.0.0.mod": "a file of a module",
	})
	athens := write(t, map[string]string{
		"example.com/A/v1.0.0/source.zip": "example.com/A@v1.0.0", "example.com/A/v1.0.0/go.mod": "module", "example.com/A/v1.0.0/v1.0.0.info": "{}",
		"example.com/b/v2/v2.0.0/source.zip": "example.com/b/v2@v2.0.0", "example.com/!c/v1.0.0-!r!c1/source.zip": "example.com/C@v1.0.0-RC1",
	})
	bucket := write(t, map[string]string{
		"go/proxy/example.com/%21a/@v/v1.0.0.zip": "example.com/A@v1.0.0", "go/proxy/example.com/A/@v/v1.1.0.zip": "example.com/A@v1.1.0",
	})
	several := write(t, map[string]string{
		"go-local/example.com/a/@v/v1.0.0.zip": "example.com/a@v1.0.0", "go-local/example.com/a/@v/v1.0.0.zip.artifactory-metadata/artifactory-file.xml": "<x/>",
		"mods.example.org/example.com/b/@v/v1.0.0.mod": "module example.com/b", "mods.example.org/example.com/b/@v/v1.1.0.zip": "example.com/b@v1.1.0",
		"old/athens/example.com/c/v1.0.0/source.zip": "example.com/c@v1.0.0", "old/athens/example.com/c/sumdb/v1.0.0/source.zip": "example.com/c/sumdb@v1.0.0",
		"people/ann/go/pkg/mod/cache/lock": "", "people/ann/go/pkg/mod/cache/download/example.com/d/@v/v1.0.0.zip": "example.com/d@v1.0.0",
		"people/ann/go/pkg/mod/example.com/d@v1.0.0/testdata/example.com/e/@v/v1.0.0.zip": "example.com/e@v1.0.0",
	})
	nested := write(t, map[string]string{"example.com/a/@v/v1.0.0.zip": "example.com/a@v1.0.0", "old/example.com/a/@v/v1.1.0.zip": "example.com/a@v1.1.0", "other.example/a/@v/v1.0.0.mod": "module x.example/a"})
	a, b := []string{"example.com/A@v1.0.0 mod zip hash", "example.com/A@v1.1.0 mod"}, "example.com/b/v2@v2.0.0 zip"
	for _, test := range []struct {
		name string
		want []string
	}{
		{cache, append(slices.Clone(a), b)},
		{cache + "/pkg/mod", append(slices.Clone(a), b)},
		{cache + "/pkg/mod/cache/", append(slices.Clone(a), b)},
		{cache + "/" + download, append(slices.Clone(a), b)},
		{cache + "/" + download + "example.com", append(slices.Clone(a), b)},
		{cache + "/" + download + "example.com/!a", a},
		{cache + "/" + download + "example.com/!a/@v", a},
		{cache + "/" + download + "example.com/b", []string{b}},
		{athens, []string{"example.com/C@v1.0.0-RC1 zip", "example.com/A@v1.0.0 info mod zip", b}},
		{athens + "/example.com/A", []string{"example.com/A@v1.0.0 info mod zip"}},
		{bucket, []string{"example.com/A@v1.0.0 zip", "example.com/A@v1.1.0 zip"}},
		{several, []string{
			"example.com/a@v1.0.0 zip", "example.com/b@v1.0.0 mod", "example.com/b@v1.1.0 zip", "example.com/c/sumdb@v1.0.0 zip", "example.com/c@v1.0.0 zip", "example.com/d@v1.0.0 zip",
		}},
		{nested, []string{"example.com/a@v1.0.0 zip", "example.com/a@v1.1.0 zip", "other.example/a@v1.0.0 mod"}},
		{t.TempDir(), nil},
	} {
		if found, errs := read(t, test.name); !slices.Equal(found, test.want) || errs != nil {
			t.Errorf("%s: %q, errors: %q, want %q", test.name, found, errs, test.want)
		}
	}
}

func TestOnlySymlinksToFilesInsideTheDirectoryAreFollowed(t *testing.T) {
	t.Parallel()
	outside := write(t, map[string]string{"example.com/secret/@v/v1.0.0.mod": "module"})
	inside := write(t, map[string]string{"example.com/a/@v/v1.0.0.mod": "module"})
	for name, to := range map[string]string{
		"example.com/a/@v/v1.1.0.mod": "v1.0.0.mod",
		"example.com/a/@v/v1.2.0.mod": outside + "/example.com/secret/@v/v1.0.0.mod",
		"example.com/b":               outside + "/example.com/secret",
		"example.com/a/loop":          "..",
	} {
		if err := os.Symlink(to, filepath.Join(inside, filepath.FromSlash(name))); err != nil {
			t.Fatal(err)
		}
	}
	f, err := modfolder.Open(t.Context(), inside)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var got []string
	err = f.Each(t.Context(), func(v modfolder.Version) error {
		data, err := modfolder.ReadFile(f, v.Mod, 100)
		if err != nil {
			data = []byte(err.Error())
		}
		got = append(got, v.Module.String()+": "+string(data))
		return nil
	}, func(name string, err error) { got = append(got, name+": "+err.Error()) })
	want := []string{
		"example.com/a@v1.0.0: module", "example.com/a@v1.1.0: module", "example.com/a@v1.2.0: symbolic link points outside the directory",
		"example.com/b: symbolic links to directories are not followed; import the target separately",
	}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("%q, %v, want %q", got, err, want)
	}
}

func TestMissingSumdbTileIsDerivedFromWiderTile(t *testing.T) {
	t.Parallel()
	tile := strings.Repeat("0123456789abcdef", 2)
	f, err := modfolder.Open(t.Context(), write(t, map[string]string{
		"sumdb/sum.test/tile/8/0/000.p/3": tile + tile + tile, "sumdb/sum.test/lookup/example.com/a@v1.0.0": "record", "example.com/a/@v/v1.0.0.mod": "module",
	}))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for name, want := range map[string]string{
		"tile/8/0/000.p/3": tile + tile + tile, "tile/8/0/000.p/2": tile + tile, "tile/8/0/000.p/4": "", "tile/8/1/000.p/1": "", "lookup/example.com/a@v1.0.0": "record", "lookup/example.com/b@v1.0.0": "",
	} {
		name, err := target.ForSumdb("sum.test", name)
		if err != nil {
			t.Fatal(err)
		}
		if got := f.Proof(name); string(got) != want {
			t.Errorf("%s: %q, want %q", name, got, want)
		}
	}
}

func TestModulePathElementsAreNotMistakenForStoreDirectories(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"objects", "download", "objects/v2", "download/client", "cache/download", "sumdb"} {
		version := "v1.0.0"
		if name == "objects/v2" {
			version = "v2.0.0"
		}
		top := write(t, map[string]string{
			"example.com/team/one/@v/v1.0.0.zip":                   "example.com/team/one@v1.0.0",
			"example.com/team/" + name + "/@v/" + version + ".zip": "example.com/team/" + name + "@" + version,
		})
		if found, errs := read(t, filepath.Join(top, "example.com", "team")); len(found) != 2 || len(errs) > 0 {
			t.Errorf("%s: found %q, skipped %q", name, found, errs)
		}
	}
}
