package render

import (
	"strings"
	"testing"
)

func TestMethodsWithTypeParametersAreDocumented(t *testing.T) {
	t.Parallel()
	src := "package m\ntype R[K any] struct{}\n\n// Pick picks.\nfunc (r *R[K]) Pick[T any, U ~int](v T) U { return 0 }\nfunc (R[K]) Plain() {}\n"
	for _, name := range "ABCDEFGHIJKL" { // the parser gives up after ten errors by default
		src += "func (R[K]) " + string(name) + "[T any]() {}\n"
	}
	p := newFixture(t, files{"a.go": "package m\nfunc First() {}", "m.go": src}).pkg("")
	if p.Limit != "" || len(p.Types) != 1 || len(p.Types[0].Methods) != 14 || len(p.Funcs) != 1 {
		t.Fatalf("documentation: %+v", p)
	}
	if m := p.Types[0].Methods[12]; m.Signature != "func (r *R[K]) Pick[T any, U ~int](v T) U" || m.Line != 5 || !strings.Contains(string(m.Doc), "picks") {
		t.Errorf("generic method: %+v", m)
	}
}

func TestReleaseTagsCoverGo127AndTheGoLine(t *testing.T) {
	t.Parallel()
	for goLine, want := range map[string]string{"1.21": "Go127", "1.99.1": "Go127 Go199", "1.99rc1": "Go127 Go199", "1.99999999999": "Go127"} {
		p := newFixture(t, files{
			"go.mod": "module example.com/m\n\ngo " + goLine + " // comment\n",
			"a.go":   "//go:build go1.27\n\npackage m\nfunc Go127() {}",
			"b.go":   "//go:build !go1.27\n\npackage m\nfunc Older() {}",
			"c.go":   "//go:build go1.99\n\npackage m\nfunc Go199() {}",
		}).pkg("")
		var got []string
		for _, f := range p.Funcs {
			got = append(got, f.Name)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("go %s: got functions %v, want %s", goLine, got, want)
		}
	}
}

func TestOmittedFilesAreNamed(t *testing.T) {
	t.Parallel()
	f := newFixture(t, files{
		"good.go": "package m", "body.go": "package m\n\nfunc (", "clause.go": "pakage m", "_ignored.go": "text",
		"tagged/only.go": "//go:build custom\n\npackage tagged",
	})
	p := f.pkg("")
	if contains(t, p.Limit, "body.go (line 3", "clause.go (line 1"); strings.Contains(p.Limit, "good.go") || strings.Contains(p.Limit, "_ignored.go") {
		t.Errorf("a valid or ignored file is named: %s", p.Limit)
	}
	contains(t, f.pkg("tagged").Limit, "only.go")
}
