package policy

import (
	"regexp"
	"strings"
	"testing"

	"golang.org/x/mod/module"
)

// examples parses the rules files on a page of the manual.
func examples(t *testing.T, page string) (all []*Rules) {
	t.Helper()
	for _, m := range regexp.MustCompile("(?s)```yaml\n(rules:.*?)```").FindAllStringSubmatch(readFile(t, "../../docs/"+page), -1) {
		all = append(all, mustParse(t, m[1]))
	}
	if len(all) == 0 {
		t.Fatalf("%s has no example", page)
	}
	return all
}

func TestReferenceShowsTheMessageOfItsExample(t *testing.T) {
	t.Parallel()
	m := module.Version{Path: "example.com/old/lib", Version: "v1.2.0"}
	text := examples(t, "reference/files.md")[0].For(m.Path).Decide(m.Version, Facts{Now: now}).Message(m)
	if text == "" || !strings.Contains(readFile(t, "../../docs/reference/files.md"), text) {
		t.Errorf("the page does not show:\n%s", text)
	}
}

func TestAthensExampleAllowsTheSameModules(t *testing.T) {
	t.Parallel()
	r := examples(t, "deploy/migration.md")[0]
	for name, want := range map[string]bool{
		"github.com/acme/api@v1.0.0":      false,
		"github.com/acme/legacy@v1.0.0":   true,
		"github.com/acme/legacy/x@v1.0.0": true,
		"example.com/lib@v1.2.0":          false,
		"example.com/lib@v1.4.5":          false,
		"example.com/lib@v1.4.1":          true,
		"example.com/lib@v1.5.0":          true,
		"golang.org/x/text@v0.3.0":        false,
		"example.org/other@v1.0.0":        true,
	} {
		path, version, _ := strings.Cut(name, "@")
		if got := r.For(path).Decide(version, Facts{}).Denied; got != want {
			t.Errorf("%s: denied = %t, want %t", name, got, want)
		}
	}
}
