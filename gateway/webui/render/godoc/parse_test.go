package godoc

import (
	"go/parser"
	"go/token"
	"testing"
)

func FuzzParseGenericMethods(f *testing.F) {
	f.Add("package p\nfunc (r *R[K]) Pick[T any](v T) T { return v }\nfunc (R) Plain() {}")
	f.Add("package p\nfunc (r\nR) M [")
	f.Add("func (")
	f.Fuzz(func(t *testing.T, src string) {
		file, err := parseGenericMethods(token.NewFileSet(), "p.go", []byte(src))
		plain, plainErr := parser.ParseFile(token.NewFileSet(), "p.go", src, parseMode)
		if plainErr == nil && (err != nil || len(file.Decls) != len(plain.Decls)) {
			t.Errorf("a valid file was parsed differently: %v", err)
		}
	})
}
