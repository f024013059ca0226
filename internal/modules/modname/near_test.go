package modname_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/modules/modname"
)

func TestSimilarNamesAreSuggestedMostLikelyFirst(t *testing.T) {
	t.Parallel()
	known := []string{
		"github.com/Azure/thing", "github.com/acme/lib", "github.com/acme/lib/v2", "github.com/acme/lib/sub", "github.com/acme/other",
		"github.com/acme/lib@v1.2.3", "github.com/acme/lib@v1.2.10", "github.com/acme/lib@v1.10.0", "github.com/acme/lib@v0.1.0",
		"git.example.com/team/app.git", "example.com/m", "gopkg.in/yaml.v3",
	}
	for _, row := range []struct{ query, want string }{
		{"github.com/azure/thing", "github.com/Azure/thing"},
		{"github.com/azure/thing@v1.2.3", "github.com/Azure/thing"},
		{"github.com/Azure/thing", ""},
		{"github.com/acme/lib.git", "github.com/acme/lib github.com/acme/lib/v2 github.com/acme/lib/sub"},
		{"git.example.com/team/app", "git.example.com/team/app.git"},
		{"git.example.com/team/app/v2", "git.example.com/team/app.git"},
		{"github.com/acme/lib/v3", "github.com/acme/lib github.com/acme/lib/v2 github.com/acme/lib/sub"},
		{"gopkg.in/yaml.v2", "gopkg.in/yaml.v3"},
		{"github.com/acme/lib/pkg/deep", "github.com/acme/lib github.com/acme/lib/v2"},
		{"github.com/acme/lib/sub/pkg", "github.com/acme/lib/sub github.com/acme/lib github.com/acme/lib/v2"},
		{"github.com/Azure/Thing/pkg", "github.com/Azure/thing"},
		{"github.com/acme", "github.com/acme/lib github.com/acme/other github.com/acme/lib/v2"},
		{"github.com/acme/lbi", "github.com/acme/lib github.com/acme/lib/v2"},
		{"githb.com/acme/other", "github.com/acme/other"},
		{"goproxy.example.com/github.com/acme/other", "github.com/acme/other"},
		{"example.com/M", "example.com/m"},
		{"example.com/x", "example.com/m"},
		{"example.com/xy", ""},
		{"github.com/acme/lib@v1.2.4", "github.com/acme/lib@v1.2.10 github.com/acme/lib@v1.2.3 github.com/acme/lib@v1.10.0"},

		// path prefixes
		{"github.com/azure/...", "github.com/Azure/..."},
		{"github.com/acne/...", "github.com/acme/..."},
		{"github.com/acme/other/pkg/...", "github.com/acme/other"},
		{"github.com/nothing/...", ""},
	} {
		n := mustParse(t, row.query)
		got := modname.Nearest(n, func(yield func(modname.Name) bool) {
			for _, text := range known {
				if !yield(mustParse(t, text)) {
					return
				}
			}
		}, 3)
		if text := joinNames(got); text != row.want {
			t.Errorf("%s: got %q, want %q", row.query, text, row.want)
		}
		if again := modname.Nearest(n, slices.Values(got), 3); joinNames(again) != row.want {
			t.Errorf("%s: ranking %q again gave %q", row.query, got, again)
		}
	}
}

func mustParse(t *testing.T, text string) modname.Name {
	t.Helper()
	n, err := modname.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func joinNames(names []modname.Name) string {
	all := make([]string, len(names))
	for i, n := range names {
		all[i] = n.String()
	}
	return strings.Join(all, " ")
}
