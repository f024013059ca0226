// Package render tests the documentation of real modules against the go command.
package render

import (
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"html"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/webui/render"
	"github.com/ringmod/ringmod/internal/testing/suite"
)

func TestMain(m *testing.M) {
	render.Main()
	os.Exit(m.Run())
}

// samples maps module versions to the directories whose symbols are compared.
var samples = map[string][]string{
	"k8s.io/api@v0.34.13":                         {"core/v1", "apps/v1"},
	"google.golang.org/grpc@v1.85.0":              {"", "codes", "credentials", "internal/transport"},
	"google.golang.org/protobuf@v1.36.12":         {"proto", "reflect/protoreflect"},
	"golang.org/x/sys@v0.51.0":                    {"unix", "cpu"},
	"golang.org/x/net@v0.65.0":                    {"html", "ipv4"},
	"golang.org/x/tools@v0.53.0":                  {"go/packages", "go/ssa"},
	"github.com/spf13/cobra@v1.10.2":              {"", "doc"},
	"github.com/prometheus/client_golang@v1.25.0": {"prometheus"},
	"github.com/hashicorp/golang-lru/v2@v2.0.7":   {"", "expirable"},
	"go.etcd.io/bbolt@v1.5.0":                     {"", "errors"},
}

func TestRealModulesMatchGoListAndGoDoc(t *testing.T) { //nolint:paralleltest // workers have the lowest priority
	if suite.Short() {
		t.Skip("needs the real upstream; run by make e2e")
	}
	r := render.New(render.Config{})
	defer r.Close()
	links := render.Links{Module: "/m", Import: "/"}
	for name, dirs := range samples {
		t.Run(name, func(t *testing.T) {
			var m struct{ Path, Version, Zip, Dir string }
			if err := json.Unmarshal([]byte(goCommand(t, t.TempDir(), "on", "mod", "download", "-json", name)), &m); err != nil {
				t.Fatal(err)
			}
			version := module.Version{Path: m.Path, Version: m.Version}
			overview, err := r.Overview(t.Context(), m.Zip, version, links)
			if err != nil {
				t.Fatal(err)
			}
			if overview.Limit != "" || overview.Readme.Limit != "" {
				t.Fatal(overview.Limit, overview.Readme.Limit)
			}
			var packages []string
			for _, p := range overview.Packages {
				if p.Platform == "linux/amd64" {
					packages = append(packages, filepath.Join(m.Dir, p.Dir)+" "+p.Name)
				}
			}
			// GOPATH mode needs no dependencies. Directories with only tests have no documentation.
			list := goCommand(t, m.Dir, "off", "list", "-e", "-find", "-f", "{{if or .GoFiles .CgoFiles}}{{.Dir}} {{.Name}}{{end}}", "./...")
			compare(t, "packages", packages, strings.Split(strings.TrimSpace(list), "\n"))

			for _, dir := range dirs {
				p, err := r.Package(t.Context(), m.Zip, version, dir, links)
				if err != nil {
					t.Fatal(err)
				}
				if p.Limit != "" {
					t.Fatal(p.Limit)
				}
				want := goDocSymbols(t, goCommand(t, filepath.Join(m.Dir, dir), "off", "doc", "-all"))
				compare(t, "symbols of "+p.ImportPath, anchors(slices.Concat(p.Consts, p.Vars, p.Funcs, p.Types)), want)
			}
		})
	}
}

func goCommand(t *testing.T, dir, modules string, args ...string) string {
	t.Helper()
	cmd := exec.Command("go", args...)
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), "GO111MODULE="+modules, "GOOS=linux", "GOARCH=amd64", "CGO_ENABLED=1", "GOFLAGS=")
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go %v: %v\n%s%s", args, err, out, &stderr)
	}
	return string(out)
}

func compare(t *testing.T, what string, got, want []string) {
	t.Helper()
	count := map[string]int{}
	for _, s := range got {
		count[s]++
	}
	for _, s := range want {
		count[s]--
	}
	for s, n := range count {
		if n != 0 {
			t.Errorf("%s: %s occurs %+d times compared with the go command", what, s, n)
		}
	}
	if len(want) == 0 {
		t.Errorf("%s: the go command found none", what)
	}
	t.Logf("%s: %d", what, len(want))
}

var idAttribute = regexp.MustCompile(` id="([^"]+)"`)

// anchors returns the IDs of all symbols, including fields and interface methods.
func anchors(decls []render.Decl) (ids []string) {
	for _, d := range decls {
		if d.ID != "" {
			ids = append(ids, d.ID)
		}
		for _, match := range idAttribute.FindAllStringSubmatch(string(d.Code), -1) {
			ids = append(ids, html.UnescapeString(match[1]))
		}
		ids = append(ids, anchors(slices.Concat(d.Consts, d.Vars, d.Funcs, d.Methods))...)
	}
	return ids
}

var (
	section = regexp.MustCompile(`(?m)^(CONSTANTS|VARIABLES|FUNCTIONS|TYPES)$`)
	prose   = regexp.MustCompile(`(?m)^(    .*|[A-Z]+|\[.+\]: http.*)$`)
)

// goDocSymbols returns the symbols in the output of "go doc -all". Without the headings, link
// definitions and prose, which is indented with spaces, the output is Go code.
func goDocSymbols(t *testing.T, out string) (ids []string) {
	t.Helper()
	out, _, _ = strings.Cut(out[section.FindStringIndex(out)[0]:], "\nBUG: ")
	file, err := parser.ParseFile(token.NewFileSet(), "", "package p\n"+prose.ReplaceAllString(out, ""), parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	add := func(prefix string, names ...*ast.Ident) {
		for _, name := range names {
			if name.IsExported() {
				ids = append(ids, prefix+name.Name)
			}
		}
	}
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			prefix := ""
			if n.Recv != nil {
				for r := range ast.Preorder(n.Recv.List[0].Type) {
					if name, ok := r.(*ast.Ident); ok && prefix == "" {
						prefix = name.Name + "."
					}
				}
			}
			add(prefix, n.Name)
		case *ast.ValueSpec:
			add("", n.Names...)
			return false
		case *ast.TypeSpec:
			add("", n.Name)
			members := &ast.FieldList{}
			switch typ := n.Type.(type) {
			case *ast.StructType:
				members = typ.Fields
			case *ast.InterfaceType:
				members = typ.Methods
			}
			for _, f := range members.List {
				add(n.Name.Name+".", f.Names...)
			}
		}
		return true
	})
	return ids
}
