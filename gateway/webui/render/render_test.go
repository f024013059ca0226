package render

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/sys/worker"
)

func TestMain(m *testing.M) {
	Main()
	os.Exit(m.Run())
}

var (
	testModule = module.Version{Path: "example.com/m", Version: "v1.0.0"}
	testLinks  = Links{Module: "/m@v1", Import: "/-/m/"}
)

type files map[string]string

// fixture is a zip and a renderer for it.
type fixture struct {
	t   *testing.T
	r   *Renderer
	zip string
}

func zipOf(t *testing.T, content files) []byte {
	t.Helper()
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for name, text := range content {
		w, err := z.Create(testModule.String() + "/" + name)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = w.Write([]byte(text))
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func newFixture(t *testing.T, content files) fixture {
	t.Helper()
	f := fixture{t, New(Config{}), filepath.Join(t.TempDir(), "m.zip")}
	limits := defaultLimits()
	limits.Timeout = 5 * time.Minute // other tests have priority over the worker
	f.r.pool = worker.NewPool(limits)
	t.Cleanup(f.r.Close)
	if err := os.WriteFile(f.zip, zipOf(t, content), 0o600); err != nil {
		t.Fatal(err)
	}
	return f
}

func (f fixture) overview() *Overview {
	f.t.Helper()
	o, err := f.r.Overview(f.t.Context(), f.zip, testModule, testLinks)
	if err != nil {
		f.t.Fatal(err)
	}
	return o
}

func (f fixture) pkg(dir string) *Package {
	f.t.Helper()
	p, err := f.r.Package(f.t.Context(), f.zip, testModule, dir, testLinks)
	if err != nil {
		f.t.Fatal(err)
	}
	return p
}

func (f fixture) source(name string) *Source {
	f.t.Helper()
	s, err := f.r.Source(f.t.Context(), f.zip, testModule, name, testLinks)
	if err != nil {
		f.t.Fatal(err)
	}
	return s
}

func contains[S ~string](t *testing.T, got S, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(string(got), part) {
			t.Errorf("%s is missing from:\n%.3000s", part, got)
		}
	}
}

func TestPackagesFollowBuildConstraints(t *testing.T) {
	t.Parallel()
	o := newFixture(t, files{
		"a.go":               "// Package m does things. More.\npackage m",
		"a_gen.go":           "//go:build ignore\n\n// Generator.\npackage main",
		"cgo/c.go":           "//go:build cgo\n\npackage cgo\nimport \"C\"",
		"cmd/x/main.go":      "package main",
		"internal/old/o.go":  "// Package old is old.\n//\n// Deprecated: use m.\npackage old",
		"long/l.go":          strings.Repeat("// License.\n", 1000) + "\npackage long",
		"win/w_windows.go":   "package win",
		"nested/go.mod":      "module example.com/m/nested",
		"nested/sub/n.go":    "package sub",
		"testdata/sub/t.go":  "package sub",
		"_skip/s.go":         "package skip",
		".hidden/h.go":       "package hidden",
		"vendor/v/v.go":      "package v",
		"onlytest/t_test.go": "package onlytest",
	}).overview()
	var got []string
	for _, p := range o.Packages {
		got = append(got, fmt.Sprintf("%s %s %s %q %t %t %t", p.Dir, p.Name, p.Platform, p.Synopsis, p.Command, p.Internal, p.Deprecated))
	}
	want := []string{
		` m linux/amd64 "Package m does things." false false false`,
		`cgo cgo linux/amd64 "" false false false`,
		`cmd/x main linux/amd64 "" true false false`,
		`internal/old old linux/amd64 "Package old is old." false true true`,
		`long long linux/amd64 "" false false false`,
		`win win windows/amd64 "" false false false`,
	}
	if !slices.Equal(got, want) {
		t.Errorf("packages:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

const documented = `// Package m uses [Client.Do], [io.Reader], [sub.T] and [corp/secret.Key].
//
// # Usage
package m

import (
	"io"
	"corp/secret"
	"example.com/m/sub"
	"example.org/go-other/v2"
)

// Max is a limit.
const Max = 10

var Table = []int{ELEMENTS}

var Hook = func(c Client) Client { return c }

type inner struct{}

// Close is promoted twice.
func (inner) Close() {}

type middle struct{ inner }

// Client is a client.
type Client struct {
	middle
	// Max is a field.
	Max  io.Reader
	Key  secret.Key
	Sub  sub.T
	Next other.T
}

// New returns a client.
//
// Deprecated: use the zero value.
func New() *Client { return nil }

//line other.go:1000
func (c *Client) Do(
	Max int,
) error { return nil }

func Generic[Client any](c Client) {}
`

func TestDocumentationLinksSymbols(t *testing.T) {
	t.Parallel()
	f := newFixture(t, files{
		"m.go":         strings.Replace(documented, "ELEMENTS", strings.Repeat("1,\n", 200), 1),
		"m_windows.go": "package m\nfunc Windows() {}",
		"broken.go":    "package m\nfunc (",
		"m_test.go":    "package m_test\nfunc ExampleClient_Do_raw() {\n\t// Print.\n\tprintln(`a\n\tb`)\n\t// Output: a\n}",
		"sub/sub.go":   "package sub",
		"cmd/main.go":  "// Cmd runs.\npackage main\nfunc Exported() {}",
	})
	p := f.pkg("")
	if len(p.Types) != 1 || len(p.Funcs) != 1 || len(p.Vars) != 2 || len(p.Packages) != 2 || len(p.Types[0].Methods) != 2 {
		t.Fatalf("documentation: %+v", p)
	}
	contains(t, p.Limit, "broken.go")
	contains(t, p.Doc, `href="#Client.Do"`, `href="https://pkg.go.dev/io#Reader"`, `href="/m@v1/sub#T"`, `href="/-/m/corp/secret#Key"`, `<h4 id="hdr-Usage">`)
	contains(t, p.Consts[0].Code, `<span id="Max">Max</span>`, `<span class="tok-n">10</span>`)
	contains(t, p.Vars[0].Code+p.Vars[1].Code, "200 elements", `(c <a href="#Client">Client</a>) <a href="#Client">Client</a>`)
	client := p.Types[0]
	contains(t, client.Code, `<span id="Client.Max">Max</span>`, "// Max is a field.", `href="https://pkg.go.dev/io#Reader">Reader<`,
		`href="/-/m/corp/secret#Key">Key<`, `href="/m@v1/sub#T">T<`, `href="/-/m/example.org/go-other/v2#T">T<`)
	if !client.Funcs[0].Deprecated || client.Deprecated {
		t.Error("only New is deprecated")
	}
	if promoted := client.Methods[0]; promoted.Signature != "func (Client) Close()" || promoted.Doc == "" {
		t.Errorf("promoted method: %+v", promoted)
	}
	do := client.Methods[1]
	if do.ID != "Client.Do" || do.Signature != "func (c *Client) Do(Max int) error" || do.URL != fmt.Sprintf("/m@v1/m.go?tab=source#L%d", do.Line) || do.Line > 999 {
		t.Errorf("method: %+v", do)
	}
	if code := string(do.Code + p.Funcs[0].Code); strings.Count(code, "<a ") != 1 {
		t.Errorf("only the receiver should be a link: %s", code)
	}
	e := do.Examples[0]
	if e.ID != "example-Client.Do-raw" || e.Output != "a\n" || strings.Contains(string(e.Code), "Output") {
		t.Errorf("example: %+v", e)
	}
	contains(t, e.Code, "// Print.</span>\nprintln(", "\tb`")
	if cmd := f.pkg("cmd"); !cmd.Command || cmd.Doc == "" || len(cmd.Funcs) > 0 {
		t.Errorf("command: %+v", cmd)
	}
}

func TestSourceListsAndLimitsFiles(t *testing.T) {
	t.Parallel()
	f := newFixture(t, files{
		"a.go":    "\ufeffpackage a\r\n/* one\r\ntwo\r*/\r\n",
		"d/bin":   "a\x00b",
		"d/large": strings.Repeat(strings.Repeat("x", 1023)+"\n", 3000),
		"d/lines": strings.Repeat("\n", 200_000),
	})
	if s := f.source(""); !s.Dir || len(s.Entries) != 2 || !s.Entries[0].Dir || s.Entries[1].URL != "/m@v1/a.go?tab=source" {
		t.Errorf("listing: %+v", s)
	}
	s := f.source("a.go")
	if len(s.Lines) != 3 || s.Limit != "" || s.Lines[2] != `<span class="tok-c">two<span class="ctl">U+000D</span>*/</span>` {
		t.Errorf("file: %+v", s)
	}
	if s := f.source("d/bin"); !s.Binary || s.Lines != nil {
		t.Errorf("binary file: %+v", s)
	}
	for name, lines := range map[string]int{"d/large": 2048, "d/lines": 100_000} {
		if s := f.source(name); s.Limit == "" || len(s.Lines) != lines {
			t.Errorf("%s: %d lines, limit %q", name, len(s.Lines), s.Limit)
		}
	}
}

func TestOnlyMissingNamesAreErrNotExist(t *testing.T) {
	t.Parallel()
	f := newFixture(t, files{"a.go": "package a", "../outside": ""})
	for _, name := range []string{"missing", "../outside", "/a.go"} {
		if _, err := f.r.Source(t.Context(), f.zip, testModule, name, testLinks); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("source of %s: %v", name, err)
		}
	}
	if _, err := f.r.Package(t.Context(), f.zip, testModule, "a.go", testLinks); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("documentation of a file: %v", err)
	}
	if err := os.Truncate(f.zip, 20); err != nil {
		t.Fatal(err)
	}
	for _, zip := range []string{f.zip, f.zip + ".missing"} {
		if _, err := f.r.Overview(t.Context(), zip, testModule, testLinks); err == nil || errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: %v", zip, err)
		}
	}
}

func TestTimeoutGivesATransientResult(t *testing.T) {
	t.Parallel()
	f := newFixture(t, files{"a.go": "package a"})
	limits := defaultLimits()
	limits.Timeout = time.Nanosecond
	f.r.pool = worker.NewPool(limits)
	if p := f.pkg(""); !p.Transient || p.Limit == "" || p.ImportPath != testModule.Path {
		t.Errorf("result: %+v", p)
	}
}
