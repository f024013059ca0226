package modname_test

import (
	"errors"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/modules/modname"
)

// FuzzParse checks that accepted names round-trip through String and that every suggestion parses.
// It also checks that input ending in @ is never taken to mean all versions of a module, except for
// input that contains # or ?.
func FuzzParse(f *testing.F) {
	for _, seed := range []string{
		"github.com/acme/lib@v1.2.3", "https://github.com/acme/lib/releases/tag/sub%2Fv2.0.0", "git@github.com:acme/lib.git", "github.com/acme/...",
		"http://[::1]:8080/-/m/example.com/a@v1.0.0", "github.com/BurntSushi/toml/@v/list", "sumdb/sum.golang.org/latest", "x/mod", "a.b/c@1.2.3",
		"https://gitlab.example.com/g/l/-/tree/main?ref=v1.0.0#x", "gopkg.in/yaml@v2.4.0", "<“a.b/!c”>", "a.b/c/v1.2.3", "/go/pkg/mod/cache/download/a.b/@v/v1.0.0.zip",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		n, err := modname.Parse(text)
		if err != nil {
			checkError(t, text, err)
		} else {
			checkName(t, text, n)
		}
		if n, err := modname.Parse(text + "@"); err == nil && n.Version == "" && n.Target == "" && !strings.ContainsAny(text, "#?") {
			t.Errorf("%q was parsed as all versions of %s", text+"@", n)
		}
		_, _ = modname.ParseAll(strings.Split(text, " "))
	})
}

func checkName(t *testing.T, text string, n modname.Name) {
	t.Helper()
	if again, err := modname.Parse(n.String()); err != nil || again != n {
		t.Errorf("%q was parsed as %+v, but its string %q as %+v, %v", text, n, n, again, err)
	}
	if !n.Below && n.Path != "" && module.CheckPath(n.Path) != nil {
		t.Errorf("%q was parsed as the invalid name %+v", text, n)
	}
}

func checkError(t *testing.T, text string, err error) {
	t.Helper()
	nameErr, ok := errors.AsType[*modname.Error](err)
	if !ok || strings.Contains(err.Error(), "\n") {
		t.Fatalf("%q: %v", text, err)
	}
	for _, suggestion := range nameErr.Suggestions {
		if n, err := modname.Parse(suggestion); err != nil || n.String() != suggestion {
			t.Errorf("%q: suggestion %q was parsed as %q, %v", text, suggestion, n, err)
		}
	}
}
