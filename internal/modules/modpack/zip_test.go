package modpack

import (
	"archive/zip"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/module"
)

var lib = module.Version{Path: "example.com/repo/lib", Version: "v1.0.0"}

const (
	libGoMod = "module example.com/repo/lib\n"
	commit   = "0123456789abcdef0123456789abcdef01234567"
)

// zipOf returns a zip of entries written as NAME, NAME=CONTENT or NAME->TARGET. A go.mod without
// content declares lib.
func zipOf(t testing.TB, comment string, entries ...string) *zip.Reader {
	t.Helper()
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for _, entry := range entries {
		name, content, _ := strings.Cut(entry, "=")
		header := &zip.FileHeader{Name: name}
		if link, target, ok := strings.Cut(entry, "->"); ok {
			header.Name, content = link, target
			header.SetMode(fs.ModeSymlink)
		}
		if content == "" && strings.HasSuffix(name, "go.mod") {
			content = libGoMod
		}
		if strings.HasSuffix(header.Name, "/") {
			content = ""
		}
		w, err := z.CreateHeader(header)
		if err == nil {
			_, err = io.WriteString(w, content)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := z.SetComment(comment); err != nil {
		t.Fatal(err)
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	r, err := zip.NewReader(bytes.NewReader(b.Bytes()), int64(b.Len()))
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// wantFiles compares the published, omitted and noted paths with space-separated lists.
func wantFiles(t *testing.T, c *Contents, files, omitted, noted string) {
	t.Helper()
	paths := func(notes []Note) (all []string) {
		for _, n := range notes {
			all = append(all, n.Path)
		}
		return all
	}
	for _, list := range []struct {
		name, want string
		got        []string
	}{{"files", files, c.Paths()}, {"omitted", omitted, paths(c.Omitted)}, {"noted", noted, paths(c.Included)}} {
		if !slices.Equal(list.got, strings.Fields(list.want)) {
			t.Errorf("%s: got %q, want %q", list.name, list.got, list.want)
		}
	}
}

func TestZipsOfCommonArchiversAreAccepted(t *testing.T) {
	t.Parallel()
	prefix := lib.String() + "/"
	for name, tt := range map[string]struct {
		comment               string
		entries               []string
		files, omitted, noted string
	}{
		"Finder": {
			"",
			[]string{"lib/", "__MACOSX/._lib", "lib/go.mod", "__MACOSX/lib/._go.mod", "lib/.DS_Store", "lib/._a.go", "lib/e\u0301.txt"},
			"go.mod \u00e9.txt", ".DS_Store ._a.go __MACOSX/._lib __MACOSX/lib/._go.mod", "",
		},
		"PowerShell":   {"", []string{`lib\`, `lib\go.mod`, `lib\a\`, `lib\a\a.go`}, "a/a.go go.mod", "", ""},
		"bsdtar":       {"", []string{"./", "./go.mod", "./a.go"}, "a.go go.mod", "", ""},
		"module cache": {"", []string{"lib@v1.0.0/go.mod"}, "go.mod", "", ""},
		"@ in a name":  {"", []string{"job@2/go.mod"}, "go.mod", "", ""},
		"worktree":     {"", []string{"go.mod", ".git=gitdir: x", "a/.git/config", "a/.git/HEAD", ".hg/x"}, "go.mod", ".git .hg/ a/.git/", ""},
		"go command rules": {
			"",
			[]string{"go.mod=" + libGoMod + "go 1.24\n", "link.go->a.go", "v2/go.mod=module x", "v2/a.go", "vendor/modules.txt", "vendor/x/x.go"},
			"go.mod", "link.go v2/a.go v2/go.mod vendor/modules.txt vendor/x/x.go", "",
		},
		"git-ignored files": {
			"",
			[]string{"lib/go.mod", "lib/.gitignore=.env*\n*.pb.go\n", "lib/.env", "lib/.env.example", "lib/secrets/a.pb.go"},
			".env.example .gitignore go.mod secrets/a.pb.go", ".env", ".env.example secrets/a.pb.go",
		},
		"committed files": {commit, []string{"go.mod", ".gitignore=.env", ".env", ".DS_Store"}, ".DS_Store .env .gitignore go.mod", "", ""},
		"module zip": {
			"",
			[]string{prefix + "go.mod", prefix + ".gitignore=.env", prefix + ".env", prefix + "._a", prefix + "t/.hg/x", prefix + "t/.git/x"},
			"._a .env .gitignore go.mod t/.hg/x", "t/.git/", "",
		},
		"GitHub monorepo": {
			commit,
			[]string{"repo-1/LICENSE=terms", "repo-1/go.mod=module example.com/repo", "repo-1/lib/go.mod", "repo-1/lib/a.go"},
			"LICENSE a.go go.mod", "repo-1/go.mod", "LICENSE",
		},
		"own license": {commit, []string{"LICENSE", "lib/go.mod", "lib/LICENSE"}, "LICENSE go.mod", "LICENSE", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, err := FromZip(t.Context(), lib, zipOf(t, tt.comment, tt.entries...))
			if err != nil {
				t.Fatal(err)
			}
			wantFiles(t, c, tt.files, tt.omitted, tt.noted)
		})
	}
}

func TestZipOfADirectoryWithSecretsIsRefused(t *testing.T) {
	t.Parallel()
	_, err := FromZip(t.Context(), lib, zipOf(t, "", "lib/go.mod", "lib/.gitignore=.env", "lib/.env", "lib/test.pem"))
	if refusal, ok := errors.AsType[*secretsError](err); !ok || !slices.Equal(refusal.paths, []string{"test.pem"}) {
		t.Errorf("got %v, want a refusal of test.pem", err)
	}
}

func TestAmbiguousZipIsRejected(t *testing.T) {
	t.Parallel()
	for name, entries := range map[string][]string{
		"duplicate":            {"go.mod", "a.go=1", "./a.go=2"},
		"symlink and file":     {"go.mod", "a.go->b.go", "a.go=2"},
		"go.mod is a symlink":  {"go.mod->x"},
		"two top directories":  {"a/go.mod", "b/go.mod"},
		"only a test fixture":  {"go.mod=module example.com/other", "testdata/go.mod"},
		"name beyond PATH_MAX": {"go.mod", strings.Repeat("a/", maxName) + "a"},
	} {
		if c, err := FromZip(t.Context(), lib, zipOf(t, "", entries...)); err == nil {
			t.Errorf("%s: accepted with files %q", name, c.Paths())
		}
	}
}

// The node repacks what the publish command sends, and must not change it.
func FuzzPackedZipIsAcceptedUnchanged(f *testing.F) {
	f.Add("lib/go.mod\x00lib/.gitignore=**/a/[!b]*\n!c/\x00lib/a/c/.env\x00__MACOSX/._lib")
	f.Add(".\\go.mod\x00a->b\x00vendor/a/b\x00x/go.mod")
	f.Fuzz(func(t *testing.T, entries string) {
		if len(entries) > maxName {
			return
		}
		c, err := FromZip(t.Context(), lib, zipOf(t, "", strings.Split(entries, "\x00")...))
		if err != nil {
			return
		}
		var b bytes.Buffer
		if err := c.WriteZip(t.Context(), &b); err != nil {
			t.Fatal(err)
		}
		z, err := zip.NewReader(bytes.NewReader(b.Bytes()), int64(b.Len()))
		if err != nil {
			t.Fatal(err)
		}
		if again, err := FromZip(t.Context(), lib, z); err != nil || !again.Matches(z) {
			t.Errorf("the zip of %q is not accepted as it is: %v", c.Paths(), err)
		}
	})
}
