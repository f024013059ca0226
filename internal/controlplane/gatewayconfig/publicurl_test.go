package gatewayconfig_test

import (
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/controlplane/gatewayconfig"
)

func TestParsePublicURLNormalizesOrRejectsInput(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"https://tools.example.com/go":      "https://tools.example.com/go",
		"https://tools.example.com/go/":     "https://tools.example.com/go",
		"https://tools.example.com//go//a/": "https://tools.example.com/go/a",
		"https://tools.example.com/":        "https://tools.example.com",
		"tools.example.com:8443/go":         "https://tools.example.com:8443/go",
		"HTTP://[::1]:8080":                 "http://[::1]:8080",
		"/go":                               "must be a URL",
		"":                                  "must be a URL",
		"ftp://tools.example.com":           "must be a URL",
		"https://a b/":                      "must be a URL",
		"https://token:s3cret@example.com":  "user name",
		"https://tools.example.com/go?x=1":  "query",
	} {
		u, err := gatewayconfig.ParsePublicURL(text)
		if err == nil && u.String() != want || err != nil && (!strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "s3cret")) {
			t.Errorf("%q: got %v, %v, want %s", text, u, err, want)
		}
	}
}

// FuzzParsePublicURL checks that an accepted URL is unchanged when it is formatted and parsed
// again.
func FuzzParsePublicURL(f *testing.F) {
	for _, seed := range []string{"", "a.b", "https://a.b:1/c/", "http://[::1]", "//a", "a.b/%2f../c", "https://a@b"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		u, err := gatewayconfig.ParsePublicURL(text)
		if err != nil {
			return
		}
		again, err := gatewayconfig.ParsePublicURL(u.String())
		if err != nil || *again != *u {
			t.Errorf("%q: got %s, then %v, %v", text, u, again, err)
		}
	})
}
