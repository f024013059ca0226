package modlist_test

import (
	"testing"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/modlist"
)

func TestRequiredToolchainIsDerivedFromGoAndToolchainLines(t *testing.T) {
	t.Parallel()
	for lines, want := range map[string]string{
		"":                                  "",
		"go 1.20":                           "",
		"go 1.21":                           "go1.21.0",
		"go 1.24.3":                         "go1.24.3",
		"go 1.25rc1":                        "go1.25rc1",
		"go 1.20\ntoolchain go1.22.1":       "go1.22.1",
		"go 1.24.3\ntoolchain go1.22.1":     "go1.24.3",
		"go 1.24.3\ntoolchain default":      "",
		"go 1.24\ntoolchain go1.24.0-corp1": "go1.24.0-corp1",
	} {
		l := modlist.New()
		if err := l.Add("standard input", []byte("module m\n"+lines+"\n")); err != nil {
			t.Fatal(err)
		}
		got := ""
		for _, toolchain := range l.Toolchains() {
			if toolchain.Downloadable() {
				got += toolchain.Name
			}
		}
		if got != want {
			t.Errorf("%q: got %q, want %q", lines, got, want)
		}
	}
}
