package page

import (
	"net/url"
	"path"
	"strings"
	"testing"
)

func FuzzSignInStaysInTheUI(f *testing.F) {
	for _, seed := range []string{"/-/search?q=a", "//a", "/-/../a", "/-/%2e%2e/a#b"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, next string) {
		got := localPage(next)
		if u, err := url.Parse(got); err != nil || u.Host != "" || got != "/" && !strings.HasPrefix(path.Clean(u.Path)+"/", "/-/") {
			t.Errorf("%q: got %q, %v", next, got, err)
		}
	})
}
