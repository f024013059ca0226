package upstream

import (
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/ringmod/ringmod/internal/source/egress"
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

func TestProbesAndProxiedPrivateModulesUseExactlyTheirList(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		path      string
		unproxied bool
		want      string
	}{
		{egress.PublicProbe, true, "https://mirror.test"},
		{egress.PrivateProbe, false, "https://private.test"},
		{"corp.test/m", false, "https://mirror.test"},
	} {
		c, err := New(Config{List: "https://mirror.test", PrivateList: "https://private.test", Private: "*", Unproxied: func(string) bool { return tt.unproxied }})
		if err != nil {
			t.Fatal(err)
		}
		if got := c.listFor(tt.path); len(got) != 1 || got[0].name != tt.want {
			t.Errorf("%s: got %v, want %s", tt.path, got, tt.want)
		}
	}
}

func TestNetrcCredentialsNeedHTTPSOrLoopback(t *testing.T) {
	t.Parallel()
	for base, want := range map[url.URL]bool{
		{Scheme: "https", Host: "proxy.test"}:    true,
		{Scheme: "http", Host: "127.0.0.1"}:      true,
		{Scheme: "http", Host: "proxy.test"}:     false,
		{Scheme: "http", Host: "192.0.2.1"}:      false,
		{Scheme: "http", Host: "localhost.test"}: false,
		{Scheme: "http", Host: "a.notlocalhost"}: false,
	} {
		file := filepath.Join(t.TempDir(), "netrc")
		if err := os.WriteFile(file, []byte("machine "+base.Host+" login a password b\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		c, err := New(Config{Netrc: file})
		if err != nil {
			t.Fatal(err)
		}
		if got := c.authorization(t.Context(), c.newSource(&base)); (got != "") != want {
			t.Errorf("%v: got %q", &base, got)
		}
	}
}
