package upstream

import (
	"slices"
	"testing"
)

func TestPrivateModulesAreNotRoutedToGolangOrgProxies(t *testing.T) {
	t.Parallel()
	c, err := New(Config{
		List: "https://mirror.test,https://any.golang.org", Private: "corp.test",
		Unproxied: func(path string) bool { return path == "example.com/direct" },
	})
	if err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string][]string{
		"corp.test/m":        {"https://mirror.test", "direct"},
		"example.com/m":      {"https://mirror.test", "https://any.golang.org"},
		"example.com/direct": {"direct"},
	} {
		var got []string
		for _, e := range c.listFor(path) {
			got = append(got, e.name)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", path, got, want)
		}
	}
}
