package goenv

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/privacy"
)

// VerifiesNothing reports whether GONOSUMDB appears to match all modules. Such a value turns
// verification off and does not identify private modules.
func (s Settings) VerifiesNothing() bool {
	unverified := privacy.Patterns(s["GONOSUMDB"])
	return unverified.Match("example.com") && unverified.Match("golang.org")
}

// Private returns the patterns of the modules whose names a command must not cause to reach a public
// host: those of GOPRIVATE, GONOPROXY and GONOSUMDB.
func (s Settings) Private() privacy.Patterns {
	list := s["GOPRIVATE"] + "," + s["GONOPROXY"]
	if !s.VerifiesNothing() {
		list += "," + s["GONOSUMDB"]
	}
	all := slices.DeleteFunc(strings.Split(list, ","), func(p string) bool { return p == "" || p == "none" })
	slices.Sort(all)
	return privacy.Patterns(strings.Join(slices.Compact(all), ","))
}

// addSavedPrivate adds the private patterns that 'go env -w' has saved, unless they are set in s.
func (s Settings) addSavedPrivate() {
	dir, _ := os.UserConfigDir()
	if s["GOENV"] == "off" || s["GOENV"] == "" && dir == "" {
		return
	}
	data, _ := os.ReadFile(cmp.Or(s["GOENV"], filepath.Join(dir, "go", "env"))) // the go command also ignores errors
	for line := range strings.Lines(string(data)) {
		if name, value, _ := strings.Cut(strings.TrimSpace(line), "="); name == "GOPRIVATE" || name == "GONOPROXY" || name == "GONOSUMDB" {
			s[name] = cmp.Or(s[name], value)
		}
	}
}
