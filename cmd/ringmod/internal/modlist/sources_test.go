package modlist

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/module"
)

func TestReadSourcesReturnsOnlyVersionsWhoseSourceCodeIsNeeded(t *testing.T) {
	t.Setenv("GOWORK", "off")
	const sums = "a.test/a v1.0.0 h1:x=\na.test/a v1.5.0 h1:x=\na.test/b v1.1.0 h1:x=\na.test/b v1.2.0 h1:x=\na.test/c v1.0.0/go.mod h1:x=\n"
	dir := t.TempDir()
	for name, text := range map[string]string{
		"new/go.mod":   "module m.test/new\ngo 1.21\nrequire a.test/a v1.0.0\n",
		"new/go.sum":   sums,
		"old/go.mod":   "module m.test/old\ngo 1.16\nrequire a.test/a v1.0.0\n",
		"old/go.sum":   sums,
		"nosum/go.mod": "module m.test/nosum\nrequire a.test/a v1.0.0\n",
		"replace/go.mod": "module m.test/replace\ngo 1.21\nrequire (\na.test/a v1.1.0\na.test/b v1.0.0\na.test/c v1.0.0\nm.test/new v1.0.0\n)\n" +
			"replace a.test/a => fork.test/a v0.1.0\nreplace a.test/b v0.9.0 => a.test/b v1.9.0\nreplace a.test/c => ../c\n",
		"solo/go.mod":         "module m.test/solo\n",
		"new/testdata/go.mod": "module m.test/fixture\n",
		"solo/list":           "m.test/solo\n",
		"alone/go.sum":        sums,
		"outside/go.mod":      "module m.test/outside\ngo 1.21\nrequire a.test/a v1.1.0\n",
		"go.work.sum":         "a.test/b v0.1.0 h1:x=\na.test/b v1.3.0 h1:x=\na.test/b v1.4.0/go.mod h1:x=\n",
		"go.work":             "go 1.21\nuse ./new\nuse ./replace\nreplace a.test/a v1.1.0 => a.test/a v1.7.0\n",
	} {
		name = filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]string{
		"new":            "[a.test/a@v1.0.0] false",
		"new/go.sum":     "[a.test/a@v1.0.0 a.test/a@v1.5.0 a.test/b@v1.1.0 a.test/b@v1.2.0] false",
		"old/go.mod":     "[a.test/a@v1.0.0 a.test/b@v1.2.0] false",
		"solo/list":      "[] false",
		"nosum":          "[a.test/a@v1.0.0] true",
		"replace/go.mod": "[a.test/b@v1.0.0 fork.test/a@v0.1.0 m.test/new@v1.0.0] false",
		"alone/go.sum":   "[a.test/a@v1.0.0 a.test/a@v1.5.0 a.test/b@v1.1.0 a.test/b@v1.2.0] true",
		"go.work":        "[a.test/a@v1.7.0 a.test/b@v1.0.0 a.test/b@v1.3.0] false",
	} {
		s, err := ReadSources(filepath.Join(dir, name), nil)
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(s.Versions, len(s.Gaps) > 0); got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
	for _, tc := range []struct{ setting, dir, want string }{
		{"off", ".", ""},
		{"off", "new", "new/go.mod"},
		{"", ".", "go.work"},
		{"auto", "new", "go.work"},
		{"", "alone", "go.work"},
		{"", "outside", "outside/go.mod"},
		{filepath.Join(dir, "ci.work"), "new", "ci.work"},
	} {
		t.Setenv("GOWORK", tc.setting)
		if got := findProject(filepath.Join(dir, tc.dir)); cmp.Or(got, dir) != filepath.Join(dir, tc.want) {
			t.Errorf("%+v: got %s", tc, got)
		}
	}
	t.Setenv("GOWORK", "")
	// The workspace includes two of the six modules.
	for name, gaps := range map[string]int{"": 4, "new": 0} {
		if s, err := ReadSources(filepath.Join(dir, name)+"/...", nil); err != nil || len(s.Gaps) != gaps {
			t.Errorf("%s/...: got %+v, %v, want %d gaps", name, s, err, gaps)
		}
	}
	for name, gaps := range map[string]int{"new/go.mod": 1, "replace/go.mod": 1, "outside": 0, "new": 0} { // the workspace replaces a.test/a
		if s, err := ReadSources(filepath.Join(dir, name), nil); err != nil || len(s.Gaps) != gaps {
			t.Errorf("%s: got %+v, %v, want %d gaps", name, s, err, gaps)
		}
	}
	if s, err := ReadSources("-", strings.NewReader("a.test/a@latest\n")); err == nil {
		t.Errorf("a query was accepted as %v", s.Versions)
	}
}

const (
	platform = "\tbuild\t-ldflags=\"-X v=a: go1.2\"\n\tbuild\tGOARCH=arm64\n\tbuild\tGOOS=linux\n"
	go126    = "golang.org/toolchain@v0.0.1-go1.26.0.linux-arm64"
	pseudo   = "v0.0.0-20260102030405-0123456789ab"
)

func programOf(version, rest string) string {
	return "bin/my app: go1.26.0\n\tpath\ta.test/p/cmd\n\tmod\ta.test/p\t" + version + "\n" + rest + platform
}

// outputs has the output of go commands, with the expected versions and numbers of gaps and notes.
var outputs = map[string]struct {
	text, versions, built string
	gaps, notes           int
}{
	"installed program":        {programOf("v1.0.0\th1:x=", "\tdep\ta.test/a\tv1.0.0\th1:x=\n"), "a.test/a@v1.0.0 a.test/p@v1.0.0", go126, 0, 0},
	"installed commit":         {programOf(pseudo+"\th1:x=", ""), "a.test/p@" + pseudo, go126, 0, 0},
	"built from a tag":         {programOf("v1.0.0\t", ""), "a.test/p@v1.0.0", go126, 0, 0},
	"built from a commit":      {programOf(pseudo+"\t", ""), "", "a.test/p@" + pseudo + " " + go126, 0, 0},
	"modified":                 {programOf("v1.0.0+dirty\t", ""), "", "a.test/p@v1.0.0 " + go126, 0, 0},
	"modified, incompatible":   {programOf("v2.0.0+incompatible.dirty\t", ""), "", "a.test/p@v2.0.0+incompatible " + go126, 0, 0},
	"no version":               {programOf("(devel)\t", ""), "", go126, 0, 1},
	"replaced tool":            {programOf("v1.1.0", "\t=>\ta.test/fork\tv1.0.0\th1:x=\n\t\n"), "a.test/fork@v1.0.0", go126, 0, 0},
	"directories":              {programOf("v1.0.0", "\tdep\tlib\tv0.0.0\n\t=>\t../my lib\t(devel)\t\n\t\n\tdep\ta.test/member\t(devel)\t\n"), "a.test/p@v1.0.0", go126, 0, 2},
	"several programs":         {programOf("v1.0.0", "\tdep\ta.test/a\tv1.0.0\n") + programOf("v1.1.0", "\t=>\ta.test/p\tv1.2.0\n"), "a.test/a@v1.0.0 a.test/p@v1.0.0 a.test/p@v1.2.0", go126, 0, 0},
	"pasted":                   {"$ go version -m app\napp: go1.26.0 X:boringcrypto\n  mod  app  " + pseudo + "\n  dep  a.test/a  v1.1.0\n  =>  a.test/a  v1.0.0\n" + platform, "a.test/a@v1.0.0", go126, 0, 0},
	"development Go":           {"app: go1.27-devel_0123abc Mon Jan 5\n\tmod\ta.test/p\tv1.0.0\n", "a.test/p@v1.0.0", "", 0, 1},
	"unreadable program":       {programOf("v1.0.0", "") + "other: could not read Go build info\n", "a.test/p@v1.0.0", go126, 1, 0},
	"go version without -m":    {"app: go1.20rc1\n", "", "golang.org/toolchain@v0.0.1-go1.20rc1.unknown-unknown", 1, 0},
	"go version -m -json":      {`{"GoVersion":"go1.26.0","Main":{"Path":"a.test/p","Version":"v1.0.0"},"Deps":[null,{"Path":"a.test/a","Version":"v1.1.0","Replace":{"Path":"a.test/a","Version":"v1.0.0"}},{"Path":"a.test/b","Version":"v1.0.0","Replace":{"Path":"./b","Version":"(devel)"}}],"Settings":[{"Key":"GOOS","Value":"linux"},{"Key":"GOARCH","Value":"arm64"}]}`, "a.test/a@v1.0.0 a.test/p@v1.0.0", go126, 0, 1},
	"dotless main modules":     {"app\nmy/lib\na.test/a v1.1.0 => a.test/a v1.0.0\nb v0.0.0 => ../my b\n", "a.test/a@v1.0.0", "", 0, 3},
	"only a directory":         {"app\na.test/a v1.0.0 => ./a\n", "", "", 0, 2},
	"truncated replacement":    {"a.test/a v1.0.0\na.test/b v1.0.0 => a.test/c", "a.test/a@v1.0.0", "", 1, 0},
	"with standard error":      {"go: downloading a.test/a v0.9.0\n{\"Path\":\"a.test/a\",\"Version\":\"v1.0.0\"}", "a.test/a@v1.0.0", "", 0, 0},
	"only standard error":      {"go: downloading a.test/a v0.9.0\n", "a.test/a@v0.9.0", "", 1, 0},
	"only a main module":       {`{"Path":"app","Main":true,"GoVersion":"1.26"}`, "", "", 0, 0},
	"JSON without a version":   {`[{"module":"a.test/a","version":"v1.0.0"},{"module":"a.test/b"}]`, "a.test/a@v1.0.0", "", 1, 0},
	"packages":                 {`{"ImportPath":"a.test/a","Module":{"Path":"a.test/a","Version":"v1.0.0"}}{"ImportPath":"app","Module":{"Path":"app","Main":true},"Deps":["a.test/a","fmt"]}`, "a.test/a@v1.0.0", "", 0, 0},
	"packages without -deps":   {`{"ImportPath":"app","Module":{"Path":"app","Main":true},"Deps":["a.test/a"]}`, "", "", 1, 0},
	"module with an error":     {`{"Path":"a.test/a","Version":"v1.0.0","Error":{"Err":"disabled"}}`, "a.test/a@v1.0.0", "", 1, 0},
	"failed download":          {`{"Path":"a.test/a","Version":"v1.0.0","Error":"not found"}`, "a.test/a@v1.0.0", "", 1, 0},
	"package with an error":    {`{"ImportPath":"app","Module":{"Path":"app","Main":true},"DepsErrors":[{"Err":"missing"}]}`, "", "", 1, 0},
	"graph":                    {"tool a.test/a@v1.0.0\ntool lib@v0.0.0\n", "a.test/a@v1.0.0", "", 1, 0},
	"graph without modules":    {"app go@1.26\ngo@1.26 toolchain@go1.26\n", "", "", 0, 0},
	"bullets":                  {"- a.test/a@v1.0.0\n- a.test/a@v1.1.0\n", "a.test/a@v1.0.0 a.test/a@v1.1.0", "", 0, 0},
	"checksums":                {"a.test/a v1.0.0 h1:x=\n", "a.test/a@v1.0.0", "", 1, 0},
	"go mod edit -json":        {`{"Module":{"Path":"app"},"Go":"1.24","Require":[{"Path":"a.test/a","Version":"v1.1.0"},{"Path":"b","Version":"v0.0.0"}],"Replace":[{"Old":{"Path":"a.test/a"},"New":{"Path":"a.test/a","Version":"v1.0.0"}},{"Old":{"Path":"b"},"New":{"Path":"./b"}}]}`, "a.test/a@v1.0.0", "", 0, 1},
	"go mod edit -json, 1.16":  {`{"Module":{"Path":"app"},"Go":"1.16","Require":[{"Path":"a.test/a","Version":"v1.1.0"}]}`, "a.test/a@v1.1.0", "", 1, 0},
	"excluded requirement":     {"module app\ngo 1.24\nrequire a.test/a v1.0.0\nexclude a.test/a v1.0.0\n", "", "", 1, 0},
	"tool directive":           {"module app // needs: go1.24\ngo 1.24\ntool a.test/a/cmd\nrequire a.test/a v1.0.0 // indirect\n", "a.test/a@v1.0.0", "", 0, 0},
	"vendor, unused directive": {"# a.test/a v1.1.0 => a.test/a v1.0.0\n## explicit\na.test/a\n# b v0.0.0 => ./my b\nb\n# a.test/c => a.test/d v1.0.0\n# b => ./my b\n", "a.test/a@v1.0.0", "", 0, 1},
}

func TestReadSourcesFindsTheBuiltVersionsOrReportsAGap(t *testing.T) {
	t.Parallel()
	for name, want := range outputs {
		for _, text := range []string{want.text, "\ufeff" + strings.ReplaceAll(want.text, "\n", "\r\n"), strings.ReplaceAll(want.text, "\t", "    ")} {
			s, err := ReadSources("-", strings.NewReader(text))
			if err != nil {
				t.Errorf("%s: %v", name, err)
			} else if fmt.Sprint(s.Versions, s.Built) != "["+want.versions+"] ["+want.built+"]" || len(s.Gaps) != want.gaps || len(s.Notes) != want.notes {
				t.Errorf("%s: got %+v", name, s)
			}
		}
	}
}

// FuzzParseSources checks that every version is exact, and that an empty result has an explanation.
func FuzzParseSources(f *testing.F) {
	for _, output := range outputs {
		f.Add([]byte(output.text))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		s, err := parseSources(Input{name: "list", data: data})
		if err != nil {
			return
		}
		all := slices.Concat(s.Versions, s.Built)
		for _, m := range all {
			if m.Version == "" || module.CanonicalVersion(m.Version) != m.Version {
				t.Errorf("%q: %s was accepted", data, m)
			}
		}
		if len(all)+len(s.Gaps)+len(s.Notes) == 0 && !s.hasOwnCode && !strings.Contains(string(data), "module") && !strings.Contains(string(data), "/go.mod") {
			t.Errorf("%q was accepted without an explanation", data)
		}
	})
}
