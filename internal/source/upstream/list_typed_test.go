package upstream

import (
	"strings"
	"testing"
)

func TestGOPROXYEntriesSeparatedBySpacesOrSemicolonsAreRejected(t *testing.T) {
	t.Parallel()
	for _, list := range []string{
		"https://a.test https://b.test",
		"https://a.test;https://b.test",
		"https://a.test; https://b.test",
		"https://a.test\thttps://b.test",
		"https://a.test direct",
		"https://a.test;direct",
		"https://a.test/go b.test/go",
		"file:///srv/cache https://b.test",
	} {
		if got, err := parseList(list); err == nil || !strings.Contains(err.Error(), ", or |") {
			t.Errorf("%q: got %+v, %v, want an error that names the separators", list, got, err)
		}
	}
}

func TestGOPROXYListMayContainCapitalLettersSpacesAndURLParameters(t *testing.T) {
	t.Parallel()
	for list, want := range map[string]string{
		"https://a.test,Direct":              "https://a.test direct",
		"OFF":                                "off",
		" https://a.test | https://b.test ,": "https://a.test https://b.test",
		"https://a.test/api/go/all;build.name=x,direct": "https://a.test/… direct",
		"https://a.test/go?token=secret":                "https://a.test/…",
		"file:///srv/my modules,direct":                 "file:///srv/my modules direct",
		"HTTPS://A.test":                                "https://A.test",
	} {
		entries, err := parseList(list)
		var names []string
		for _, e := range entries {
			names = append(names, e.name)
		}
		if got := strings.Join(names, " "); err != nil || got != want {
			t.Errorf("%q: got %q, %v, want %q", list, got, err, want)
		}
	}
}
