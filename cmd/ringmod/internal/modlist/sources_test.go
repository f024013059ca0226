package modlist

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestReadSourcesReturnsOnlyVersionsWhoseSourceCodeIsNeeded(t *testing.T) {
	t.Parallel()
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
		"go.work": "go 1.21\nuse ./new\nuse ./replace\nreplace a.test/a v1.1.0 => a.test/a v1.7.0\n",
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
		"nosum":          "[a.test/a@v1.0.0] true",
		"replace/go.mod": "[a.test/b@v1.0.0 fork.test/a@v0.1.0 m.test/new@v1.0.0] false",
		".":              "[a.test/a@v1.7.0 a.test/b@v1.0.0] false",
	} {
		s, err := ReadSources(filepath.Join(dir, name), nil)
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(s.Versions, len(s.Gaps) > 0); got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
	if s, err := ReadSources("-", strings.NewReader("a.test/a@latest\n")); err == nil {
		t.Errorf("a query was accepted as %v", s.Versions)
	}
}
