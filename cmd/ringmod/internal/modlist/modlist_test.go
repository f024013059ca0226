package modlist_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf16"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/modlist"
	"github.com/ringmod/ringmod/internal/target"
)

// listed formats the versions and queries of l, without the prefix "example.com/". It marks
// versions without a zip with "-", and queries with "?".
func listed(t *testing.T, l *modlist.List) string {
	t.Helper()
	targets, err := l.Targets()
	if err != nil {
		t.Fatal(err)
	}
	zips := map[module.Version]bool{}
	for _, item := range targets {
		zips[item.Module()] = zips[item.Module()] || item.Kind == target.Zip
	}
	var all []string
	for _, m := range l.Modules() {
		text := strings.TrimPrefix(m.String(), "example.com/")
		if !zips[m] {
			text = "-" + text
		}
		all = append(all, text)
	}
	for _, n := range l.Queries {
		all = append(all, "?"+strings.TrimPrefix(n.String(), "example.com/"))
	}
	return strings.Join(all, " ")
}

func failingFetch(context.Context, module.Version) ([]byte, error) { return nil, errors.New("a test") }

func encodeUTF16(text string) string {
	b := []byte{0xff, 0xfe}
	for _, unit := range utf16.Encode([]rune(text)) {
		b = append(b, byte(unit), byte(unit>>8))
	}
	return string(b)
}

const goMod = "module example.com/app\n\ngo 1.24\n\nrequire example.com/a v1.0.0\n"

func TestAddDetectsAndParsesInputFormats(t *testing.T) {
	t.Parallel()
	for _, row := range []struct{ name, file, text, want string }{
		// go.mod, detected by name or content
		{"go.mod", "go.mod", goMod, "a@v1.0.0"},
		{"go.mod on standard input", "standard input", goMod, "a@v1.0.0"},
		{"go.mod under another name", "go.mod.txt", goMod, "a@v1.0.0"},
		{"go.mod in capitals", "GO.MOD", goMod, "a@v1.0.0"},
		{"go.mod that begins with a comment", "x", "// Deprecated: use b.\n" + goMod, "a@v1.0.0"},
		{"go.mod of a module named version", "x", "module version\n\ngo 1.24\nrequire example.com/a v1.0.0\n", "a@v1.0.0"},
		{"go.mod saved on Windows", "go.mod", "\ufeff" + strings.ReplaceAll(goMod, "\n", "\r\n"), "a@v1.0.0"},
		{"go.mod in UTF-16", "x", encodeUTF16(goMod), "a@v1.0.0"},
		{"part of a go.mod", "x", "require (\n\texample.com/a v1.0.0\n\texample.com/b v1.0.0 // indirect\n)\n", "a@v1.0.0 b@v1.0.0"},
		{"go.mod without requirements", "go.mod", "module example.com/app\n\ngo 1.24\n", ""},

		// go.sum
		{"go.sum", "go.sum", "example.com/a v1.0.0 h1:abc=\nexample.com/a v1.0.0/go.mod h1:abc=\nexample.com/b v1.0.0/go.mod h1:abc=\n", "a@v1.0.0 -b@v1.0.0"},

		// output of go commands
		{"go list -m all", "x", "example.com/app\nexample.com/dep v0.1.0\nexample.com/hello v1.0.0 => example.com/hello v1.1.0\n", "dep@v0.1.0 hello@v1.1.0"},
		{"go list -m all with a directory replacement", "x", "example.com/app\nexample.com/dep v0.1.0\nexample.com/hello v1.0.0 => ./hello\n", "dep@v0.1.0"},
		{"go list -m all in a workspace", "x", "example.com/app\nexample.com/lib\nexample.com/dep v0.1.0\n", "dep@v0.1.0"},
		{"go list -m -u all", "x", "example.com/app\nexample.com/dep v0.1.0 [v0.2.0]\nexample.com/old v1.0.0 (deprecated)\n", "dep@v0.1.0 old@v1.0.0"},
		{"go list -m -versions", "x", "example.com/a v1.0.0 v1.1.0 v1.2.0\n", "a@v1.0.0 a@v1.1.0 a@v1.2.0"},
		{"go list -m -f '{{.Path}}@{{.Version}}'", "x", "example.com/app@\nexample.com/dep@v0.1.0\n", "dep@v0.1.0"},
		{"go list -m -json all", "x", "{\n\t\"Path\": \"example.com/app\",\n\t\"Main\": true\n}\n{\n\t\"Path\": \"example.com/hello\",\n\t\"Version\": \"v1.0.0\"\n}\n", "hello@v1.0.0"},
		{"go list -m -json all with replacements", "x", `{"Path":"example.com/a","Version":"v1.0.0","Replace":{"Path":"example.com/b","Version":"v1.1.0"}} {"Path":"example.com/c","Version":"v1.0.0","Replace":{"Path":"./c"}}`, "b@v1.1.0"},
		{"go list -json", "x", `{"ImportPath":"fmt","Deps":["errors"]}{"ImportPath":"example.com/a/x","Module":{"Path":"example.com/a","Version":"v1.0.0"}}`, "a@v1.0.0"},
		{"go mod edit -json", "x", `{"Module":{"Path":"example.com/app"},"Go":"1.24","Require":[{"Path":"example.com/a","Version":"v1.0.0"}],"Replace":null}`, "a@v1.0.0"},
		{"go mod graph", "x", "example.com/app example.com/a@v1.1.0\nexample.com/app go@1.24\nexample.com/a@v1.1.0 example.com/b@v1.0.0\nexample.com/b@v1.0.0 example.com/a@v1.0.0\ngo@1.24 toolchain@go1.24\n", "-a@v1.0.0 a@v1.1.0 b@v1.0.0"},
		{"go version -m", "x", "bin/app: go1.26\n\tpath\texample.com/app\n\tmod\texample.com/app\t(devel)\t\n\tdep\texample.com/a\tv1.0.0\th1:abc=\n\tdep\texample.com/b\tv1.0.0\n\t=>\texample.com/c\tv1.0.0\th1:abc=\n\tbuild\t-compiler=gc\n", "a@v1.0.0 c@v1.0.0"},
		{"go mod download output", "x", "go: downloading example.com/a v1.0.0\ngo: downloading example.com/b v1.0.0\n", "a@v1.0.0 b@v1.0.0"},
		{"vendor/modules.txt", "x", "# example.com/hello v1.0.0\n## explicit; go 1.21\nexample.com/hello\n# github.com/Azure/thing v1.2.3\n## explicit; go 1.21\ngithub.com/Azure/thing\ngithub.com/Azure/thing/sub\n", "hello@v1.0.0 github.com/Azure/thing@v1.2.3"},
		{"vendor/modules.txt with replacements", "x", "# example.com/a v1.0.0 => example.com/b v1.1.0\n## explicit\nexample.com/a\n# example.com/c v1.0.0 => ./c\n## explicit\nexample.com/c\n# example.com/c => ./c\n", "b@v1.1.0"},

		// other list formats
		{"module version", "x", "# all\n\nexample.com/a v1.0.0\nexample.com/b v1.2.0 # too\n", "a@v1.0.0 b@v1.2.0"},
		{"module@version", "x", "example.com/a@v1.0.0", "a@v1.0.0"},
		{"a commented-out module", "x", "# example.com/b v1.0.0\nexample.com/a v1.0.0\n", "a@v1.0.0"},
		{"// indirect", "x", "example.com/a v1.0.0 // indirect\nrequire example.com/b v1.0.0\n", "a@v1.0.0 b@v1.0.0"},
		{"CSV", "x", "module,version\nexample.com/a,v1.0.0\n\"example.com/b\",\"v1.0.0\"\n", "a@v1.0.0 b@v1.0.0"},
		{"CSV exported from a spreadsheet", "x", encodeUTF16("Path;Version\r\nexample.com/a;v1.0.0\r\n"), "a@v1.0.0"},
		{"a table", "x", "MODULE         VERSION\nexample.com/a  v1.0.0\n", "a@v1.0.0"},
		{"links", "x", "https://github.com/acme/lib/releases/tag/v1.2.3\n", "github.com/acme/lib@v1.2.3"},
		{"bullets", "x", "- example.com/a v1.0.0\n* example.com/b@v1.0.0\n", "a@v1.0.0 b@v1.0.0"},
		{"bullets before module@version", "x", "- example.com/a@v1.0.0\n- example.com/a@v1.1.0\n- example.com/b@latest\n", "a@v1.0.0 a@v1.1.0 ?b@latest"},
		{"escaped capital letters", "x", "example.com/!a v1.0.0\n", "A@v1.0.0"},
		{"an array in JSON", "x", `["example.com/a@v1.0.0", {"module": "example.com/b", "version": "v1.0.0"}]`, "a@v1.0.0 b@v1.0.0"},
		{"version queries", "x", "example.com/a@latest\nexample.com/b main\n", "?a@latest ?b@main"},
	} {
		l := modlist.New()
		err := l.Add(row.file, []byte(row.text))
		if err == nil {
			err = l.Graph(t.Context(), 4, failingFetch, func() {})
		}
		if got := listed(t, l); err != nil || got != row.want {
			t.Errorf("%s: got %q, %v, want %q", row.name, got, err, row.want)
		}
	}
}

func TestAddRejectsInvalidInputWithOneLineError(t *testing.T) {
	t.Parallel()
	for _, row := range []struct{ name, file, text, want string }{
		{"empty file", "list", "", "list: no module versions found; expected lines such as"},
		{"white space", "list", " \r\n\n", "list: no module versions found"},
		{"comments only", "list", "# example.com/a v1.0.0\n// b\n", "list: no module versions found"},
		{"a header only", "list", "module,version\n", "list: no module versions found"},
		{"directory replacements only", "list", "example.com/a v1.0.0 => ./a\n", "list: no module versions found"},
		{"no module in JSON", "list", "{}", "list: no module versions found"},
		{"modules without versions", "list", "example.com/a\nexample.com/b\n", "list:1: example.com/a has no version: use MODULE@VERSION or MODULE@latest"},
		{"a module without a version", "list", "example.com/a v1.0.0\nexample.com/b\n", "list:2: example.com/b has no version"},
		{"an empty version after @", "list", "example.com/a v1.0.0\nexample.com/b@\n", "list:2: \"example.com/b@\": no version after @"},
		{"other text", "list", "example.com/a v1.0.0\n<html> <body> of a page\n", `list:2: expected a go.sum line or "module version"`},
		{"a version without v", "list", "\nexample.com/a 1.2.3\n", "list:2: \"example.com/a@1.2.3\": versions start with a lowercase v; did you mean example.com/a@v1.2.3?"},
		{"part of a version", "list", "example.com/a v1\n", "list:1: "},
		{"major version that does not match the path", "list", "example.com/a v2.0.0\n", "did you mean example.com/a/v2@v2.0.0 or example.com/a@v2.0.0+incompatible?"},
		{"a path without a host", "list", "acme/lib v1.0.0\n", "did you mean github.com/acme/lib@v1.0.0?"},
		{"a bad go.mod", "go.mod", "module x\nrequire\n", "go.mod:2"},
		{"go.work with a missing member", "src/go.work", "go 1.24\n\nuse (\n\t./app\n\t./lib\n)\n", "src/go.work:4: "},
		{"go.work without members", "go.work", "go 1.24\n", "go.work has no use directive"},
		{"bad JSON", "list", "{\n\"Path\": \"example.com/a\",\n}\n", "list:3: invalid go command JSON"},
		{"a bad version in JSON", "list", "{\"Path\": \"example.com/a\",\n\"Version\": \"1.0.0\"}\n", "list:2: \"example.com/a@1.0.0\": versions start with a lowercase v"},
		{"go.sum line in go mod graph output", "list", "example.com/app example.com/a@v1.0.0\nexample.com/b v1.0.0 h1:x\n", "list:2: expected another line of 'go mod graph'"},
		{"a binary file", "app", "\x7fELF\x02\x01\x01\x00\x00", "app is not a text file"},
	} {
		l := modlist.New()
		err := l.Add(row.file, []byte(row.text))
		if err == nil || !strings.Contains(err.Error(), row.want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s: got %v and %q, want %q", row.name, err, listed(t, l), row.want)
		}
	}
}

func TestSkippedMainModuleAndEmptyGoModProduceNotes(t *testing.T) {
	t.Parallel()
	l := modlist.New()
	for file, text := range map[string]string{"list": "example.com/app\nexample.com/a v1.0.0\n", "go.mod": "module x\n"} {
		if err := l.Add(file, []byte(text)); err != nil {
			t.Fatal(err)
		}
	}
	slices.Sort(l.Notes)
	if got, want := strings.Join(l.Notes, "|"), "go.mod has no requirements|list:1: example.com/app has no version: assuming it is the main module and skipping it"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if err := l.Add("list", []byte("example.com/a v1.0.0\n")); err != nil {
		t.Errorf("adding the same version again: %v", err)
	}
}

func TestModuleGraphFollowsPruningReplaceAndExcludeRules(t *testing.T) {
	t.Parallel()
	mods := map[string]string{
		"example.com/lazy@v1.0.0":  "module example.com/lazy\ngo 1.21\nrequire example.com/deep v1.0.0\n",
		"example.com/eager@v1.0.0": "module example.com/eager\ngo 1.16\nrequire example.com/deep v1.1.0\n",
		"example.com/deep@v1.0.0":  "module example.com/deep\ngo 1.21\nrequire example.com/abyss v1.0.0\n",
		"example.com/deep@v1.1.0":  "module example.com/deep\ngo 1.16\nrequire example.com/abyss v1.1.0\n",
		"example.com/mixed@v1.0.0": "module example.com/mixed\ngo 1.16\nrequire example.com/lazy v1.0.0\n",
		"example.com/fork@v1.9.0":  "module example.com/eager\ngo 1.21\n",
		"example.com/bad@v1.0.0":   "no go.mod at all",
	}
	for name, test := range map[string]struct{ mod, want string }{
		"pruned":                           {"module m\ngo 1.21\nrequire example.com/lazy v1.0.0\n", "-deep@v1.0.0 lazy@v1.0.0"},
		"unpruned dependency":              {"module m\ngo 1.21\nrequire example.com/eager v1.0.0\n", "-abyss@v1.1.0 -deep@v1.1.0 eager@v1.0.0"},
		"not pruned":                       {"module m\ngo 1.16\nrequire example.com/lazy v1.0.0\n", "abyss@v1.0.0 deep@v1.0.0 lazy@v1.0.0"},
		"selected":                         {"module m\ngo 1.16\nrequire (\n\texample.com/eager v1.0.0\n\texample.com/lazy v1.0.0\n)\n", "-abyss@v1.0.0 abyss@v1.1.0 -deep@v1.0.0 deep@v1.1.0 eager@v1.0.0 lazy@v1.0.0"},
		"reached both pruned and unpruned": {"module m\ngo 1.21\nrequire (\n\texample.com/lazy v1.0.0\n\texample.com/mixed v1.0.0\n)\n", "-abyss@v1.0.0 -deep@v1.0.0 lazy@v1.0.0 mixed@v1.0.0"},
		"excluded":                         {"module m\ngo 1.21\nrequire example.com/eager v1.0.0\nexclude example.com/deep v1.1.0\n", "eager@v1.0.0"},
		"no go line":                       {"module m\nrequire example.com/lazy v1.0.0\n", "abyss@v1.0.0 deep@v1.0.0 lazy@v1.0.0"},
		"replaced":                         {"module m\ngo 1.21\nrequire example.com/eager v1.0.0\nreplace example.com/eager => example.com/fork v1.9.0\n", "fork@v1.9.0"},
		"directory replacement":            {"module m\ngo 1.21\nrequire example.com/eager v1.0.0\nreplace example.com/eager => ../eager\n", ""},
		"unreadable":                       {"module m\ngo 1.21\nrequire (\n\texample.com/bad v1.0.0\n\texample.com/gone v1.0.0\n)\n", "bad@v1.0.0 gone@v1.0.0"},
	} {
		l := modlist.New()
		err := l.Add("go.mod", []byte(test.mod))
		if err == nil {
			err = l.Graph(t.Context(), 4, func(_ context.Context, m module.Version) ([]byte, error) {
				if text, ok := mods[m.String()]; ok {
					return []byte(text), nil
				}
				return nil, errors.New("a test")
			}, func() {})
		}
		if got := listed(t, l); err != nil || got != test.want {
			t.Errorf("%s: got %q, %v, want %q", name, got, err, test.want)
		}
	}
}

func TestGraphFetchesEachGoModOnceWithBoundedConcurrency(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := modlist.New()
		main := "module m\ngo 1.16\n"
		for i := range 20 {
			main += fmt.Sprintf("require example.com/a%d v1.0.0\n", i)
		}
		if err := l.Add("go.mod", []byte(main)); err != nil {
			t.Fatal(err)
		}
		var requests, running, peak atomic.Int32
		start := time.Now()
		err := l.Graph(t.Context(), 5, func(_ context.Context, m module.Version) ([]byte, error) {
			requests.Add(1)
			if now := running.Add(1); now > peak.Load() {
				peak.Store(now)
			}
			time.Sleep(time.Second) // fake time
			running.Add(-1)
			if strings.HasPrefix(m.Path, "example.com/a") {
				return []byte("require example.com/b" + m.Path[13:] + " v1.0.0\n"), nil
			}
			return []byte("require example.com/a1 v1.0.0\n"), nil
		}, func() {})
		if took := time.Since(start); err != nil || requests.Load() != 40 || peak.Load() != 5 || took != 8*time.Second {
			t.Errorf("%v: %d requests, up to %d at a time, in %v; want 40, 5 and 8s", err, requests.Load(), peak.Load(), took)
		}
	})
}

func TestGraphStopsWhenContextIsCanceled(t *testing.T) {
	t.Parallel()
	l := modlist.New()
	if err := l.Add("go.mod", []byte("require example.com/a v1.0.0\nrequire example.com/b v1.0.0\n")); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	requests := 0
	err := l.Graph(ctx, 1, func(context.Context, module.Version) ([]byte, error) {
		requests++
		cancel()
		return []byte("require example.com/c v1.0.0\n"), nil
	}, func() {})
	if !errors.Is(err, context.Canceled) || requests != 1 {
		t.Errorf("%v after %d requests, want it canceled after 1", err, requests)
	}
}

// FuzzAdd checks that every version that Add accepts is valid and canonical.
func FuzzAdd(f *testing.F) {
	for _, seed := range []string{
		goMod, "a.b/c v1.0.0 h1:x=\n", "a.b/c\na.b/d v1.0.0 => a.b/e v1.1.0\n", `{"Path":"a.b/c","Version":"v1.0.0"}`, "m,v\na.b/c,v1.0.0\n",
		"# a.b/c v1.0.0\n## explicit\na.b/c\n", "a.b/c a.b/d@v1.0.0\n", "x\n\tdep\ta.b/c\tv1.0.0\n", "go 1.24\nuse ./a\n", encodeUTF16("a.b/c v1.0.0"), "a.b/c latest",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		l := modlist.New()
		if err := l.Add("list", data); err == nil && l.Len()+len(l.Queries)+len(l.Notes) == 0 && !bytes.Contains(data, []byte("require")) {
			t.Errorf("%q was accepted but added nothing", data)
		}
		if _, err := l.Targets(); err != nil {
			t.Errorf("%q: %v", data, err)
		}
		for _, m := range l.Modules() {
			if module.Check(m.Path, m.Version) != nil || module.CanonicalVersion(m.Version) != m.Version {
				t.Errorf("%q: invalid version %s was accepted", data, m)
			}
		}
	})
}

func TestListWithTooManyLinesOrOverlongLineIsRejected(t *testing.T) {
	t.Parallel()
	const valid = "example.com/m v1.0.0\n"
	for _, rest := range []string{strings.Repeat("\n", 1_000_000), "#" + strings.Repeat("x", 1<<20)} {
		if err := modlist.New().Add("list", []byte(valid+rest)); err == nil {
			t.Errorf("%d bytes after the first line were accepted", len(rest))
		}
	}
}

func TestOversizedJSONOrGoModIsRejected(t *testing.T) {
	t.Parallel()
	for name, text := range map[string]string{
		"list.json": "[" + strings.Repeat("[],", 1_000_000) + `{"Path": "example.com/m", "Version": "v1.0.0"}]`,
		"go.mod":    "module example.com/m\n" + strings.Repeat("//"+strings.Repeat("x", 1<<10)+"\n", 16<<10),
	} {
		if err := modlist.New().Add(name, []byte(text)); err == nil {
			t.Errorf("%s with %d bytes was accepted", name, len(text))
		}
	}
}
