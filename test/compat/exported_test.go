package compat

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/tools/go/packages"

	"github.com/ringmod/ringmod/internal/testing/golden"
)

const module = "github.com/ringmod/ringmod"

// Every exported package, identifier, field and method of the release must still exist with the
// same type. Unlike apidiff, this test allows a type to move under internal/ behind an alias.
func TestReleasedGoAPIIsStillExported(t *testing.T) {
	t.Parallel()
	source := filepath.Dir(released(t))
	wantAll(t, "exported identifiers", exportedBelow(t, "../..").lines, exportedBelow(t, source).lines)
}

// apiFile lists the public Go API, one identifier per line, so that every change to it shows up in review.
const apiFile = "testdata/api.txt"

func TestPublicAPIMatchesItsListing(t *testing.T) {
	t.Parallel()
	exported := exportedBelow(t, "../..").listing()
	if !golden.Check(t, apiFile, strings.Join(slices.Sorted(maps.Keys(exported)), "\n")+"\n") {
		t.Log("Released identifiers can never be removed or changed; 'make compat' checks this. Move additions under internal/ if that needs no workaround.")
	}
}

// exportedBelow returns the public API of the module in dir.
func exportedBelow(t *testing.T, dir string) api {
	t.Helper()
	trackTree(t, dir)
	all, err := packages.Load(&packages.Config{
		Dir: dir, Mode: packages.NeedName | packages.NeedTypes, BuildFlags: []string{"-pgo=off"}, // dir may be a release with a default.pgo
		Env: append(os.Environ(), "GOOS=linux"), // so that the API is the same on every development machine
	}, "./...")
	if err != nil {
		t.Fatal(err)
	}
	var public []*types.Package
	for _, p := range all {
		for _, err := range p.Errors {
			t.Fatal(err)
		}
		if !isInternal(p.PkgPath) && p.Name != "main" {
			public = append(public, p.Types)
		}
	}
	return describe(public)
}

// trackTree makes go test rerun the test when a file below dir changes, except in hidden
// directories. The test cache records the directories that a test reads, with the size and time of
// each entry, but not what a child process such as go list reads.
func trackTree(t *testing.T, dir string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(name string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && name != dir && strings.HasPrefix(entry.Name(), ".") {
			return filepath.SkipDir
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func isInternal(path string) bool { return slices.Contains(strings.Split(path, "/"), "internal") }

// api describes a public API, with one line for each declaration that users can rely on.
type api struct {
	lines   names
	implied names                      // lines that api.listing omits because they are redundant or depend on other modules
	aliases map[*types.TypeName]string // public alias, if any, of a type declared under internal/
}

// listing returns the lines for apiFile. It omits methods promoted from other modules, which vary
// with the Go version, and the pointer form of methods with value receivers.
func (a api) listing() names {
	lines := maps.Clone(a.lines)
	maps.DeleteFunc(lines, func(line string, _ bool) bool { return a.implied[line] })
	return lines
}

func describe(public []*types.Package) api {
	a := api{lines: names{}, implied: names{}, aliases: map[*types.TypeName]string{}}
	forEachExported := func(do func(name string, object types.Object)) {
		for _, p := range public {
			for _, name := range p.Scope().Names() {
				if object := p.Scope().Lookup(name); object.Exported() {
					do(strings.TrimPrefix(p.Path(), module+"/")+"."+name, object)
				}
			}
		}
	}
	forEachExported(func(name string, object types.Object) {
		if named, ok := types.Unalias(object.Type()).(*types.Named); ok && named.Obj().Pkg() != nil && isInternal(named.Obj().Pkg().Path()) {
			if _, isType := object.(*types.TypeName); isType && a.aliases[named.Obj()] == "" {
				a.aliases[named.Obj()] = name
			}
		}
	})
	forEachExported(func(name string, object types.Object) {
		if _, ok := object.(*types.TypeName); ok {
			a.addType(name, types.Unalias(object.Type()))
		} else {
			a.lines[name+" "+a.text(object.Type())] = true
		}
	})
	return a
}

// addType adds a type with its fields and methods. An interface also gets a line for its whole
// method set, because adding a method breaks existing implementations. Generated interfaces under
// proto/ do not get that line.
func (a api) addType(name string, t types.Type) {
	switch under := t.Underlying().(type) {
	case *types.Struct:
		a.lines[name+" struct"] = true
		for field := range under.Fields() {
			if field.Exported() {
				a.lines[name+"."+field.Name()+" "+a.text(field.Type())] = true
			}
		}
	case *types.Interface:
		a.lines[name+" interface"] = true
		if !strings.HasPrefix(name, "proto/") {
			a.lines[name+" "+a.text(under)] = true
		}
	default:
		a.lines[name+" "+a.text(under)] = true
	}
	valueMethods := types.NewMethodSet(t)
	for star, receiver := range map[string]types.Type{"": t, "*": types.NewPointer(t)} {
		if types.IsInterface(t) && star == "*" {
			continue
		}
		for method := range types.NewMethodSet(receiver).Methods() {
			if m := method.Obj(); m.Exported() {
				line := fmt.Sprintf("(%s%s).%s %s", star, name, m.Name(), a.text(method.Type()))
				a.lines[line] = true
				foreign := m.Pkg() == nil || !strings.HasPrefix(m.Pkg().Path(), module)
				a.implied[line] = foreign || star == "*" && valueMethods.Lookup(m.Pkg(), m.Name()) != nil
			}
		}
	}
}

// text formats a type as importers see it, without parameter names or the package path of types
// under internal/.
func (a api) text(t types.Type) string {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		return a.name(t.Obj()) + a.list("[", t.TypeArgs().Len(), func(i int) types.Type { return t.TypeArgs().At(i) }, "]")
	case *types.Pointer:
		return "*" + a.text(t.Elem())
	case *types.Slice:
		return "[]" + a.text(t.Elem())
	case *types.Array:
		return fmt.Sprintf("[%d]%s", t.Len(), a.text(t.Elem()))
	case *types.Map:
		return "map[" + a.text(t.Key()) + "]" + a.text(t.Elem())
	case *types.Chan:
		return fmt.Sprintf("chan(%d) %s", t.Dir(), a.text(t.Elem()))
	case *types.Signature:
		variadic := map[bool]string{true: "..."}[t.Variadic()]
		return "func" + variadic + a.list("(", t.Params().Len(), func(i int) types.Type { return t.Params().At(i).Type() }, ")") +
			a.list(" (", t.Results().Len(), func(i int) types.Type { return t.Results().At(i).Type() }, ")")
	case *types.Interface:
		var methods []string
		for method := range t.Methods() {
			methods = append(methods, method.Name()+a.text(method.Type()))
		}
		slices.Sort(methods)
		return "interface{" + strings.Join(methods, "; ") + "}"
	default:
		return types.TypeString(t, nil)
	}
}

func (a api) list(open string, n int, at func(int) types.Type, closing string) string {
	if n == 0 && open != "(" {
		return ""
	}
	all := make([]string, n)
	for i := range all {
		all[i] = a.text(at(i))
	}
	return open + strings.Join(all, ", ") + closing
}

func (a api) name(obj *types.TypeName) string {
	switch {
	case a.aliases[obj] != "":
		return a.aliases[obj]
	case obj.Pkg() == nil:
		return obj.Name()
	case isInternal(obj.Pkg().Path()):
		return "internal " + obj.Name()
	default:
		return strings.TrimPrefix(obj.Pkg().Path(), module+"/") + "." + obj.Name()
	}
}

// Moving a type under internal/ behind an alias is compatible. Changing a field, method or
// parameter, or adding an interface method, is not.
func TestAPIComparisonAllowsAliasesAndDetectsBreakingChanges(t *testing.T) {
	t.Parallel()
	check := func(files ...string) names {
		t.Helper()
		checked, set := map[string]*types.Package{}, token.NewFileSet()
		var public []*types.Package
		for _, file := range files {
			path, source, _ := strings.Cut(file, ": ")
			parsed, err := parser.ParseFile(set, path, source, 0)
			if err != nil {
				t.Fatal(err)
			}
			conf := types.Config{Importer: importer(func(path string) (*types.Package, error) { return checked[path], nil })}
			p, err := conf.Check(module+"/"+path, set, []*ast.File{parsed}, nil)
			if err != nil {
				t.Fatal(err)
			}
			checked[p.Path()] = p
			if !isInternal(path) {
				public = append(public, p)
			}
		}
		return describe(public).lines
	}
	old := check("a: package a; type T struct{ F int }; func (*T) M(x int) {}; type I interface{ A() }; func New(I) *T { return nil }")
	moved := check("a/internal/b: package b; type U struct{ F, G int }; func (*U) M(int) {}; type I interface{ A() }",
		`a: package a; import "github.com/ringmod/ringmod/a/internal/b"; type T = b.U; type I = b.I; func New(b.I) *b.U { return nil }`)
	if missing := moved.missing(old); len(missing) > 0 {
		t.Errorf("missing %q, want none", missing)
	}
	changed := check("a: package a; type T struct{ F string }; func (*T) M(int, int) {}; type I interface{ A(); B() }; func New(*T) *T { return nil }")
	want := []string{"(*a.T).M func(int)", "a.I interface{Afunc()}", "a.New func(a.I) (*a.T)", "a.T.F int"}
	if missing := changed.missing(old); !slices.Equal(missing, want) {
		t.Errorf("missing %q, want %q", missing, want)
	}
}

type importer func(path string) (*types.Package, error)

func (i importer) Import(path string) (*types.Package, error) { return i(path) }
