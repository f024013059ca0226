// Package version names the release that a binary was built from.
package version

import (
	"runtime/debug"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
)

// number is the release that this tree is or will become. The packages and the chart derive theirs from it.
const number = "v0.10.0"

// String returns the version of this binary.
func String() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		return of(info.Main.Version)
	}
	return of("")
}

// of turns the version that the go command recorded for an untagged commit into a prerelease of number.
func of(recorded string) string {
	revision, err := module.PseudoVersionRev(recorded)
	switch {
	case !semver.IsValid(recorded):
		return number + "-devel"
	case err != nil || semver.Compare(recorded, number) > 0:
		return recorded
	}
	at, _ := module.PseudoVersionTime(recorded)
	return number + "-0." + at.Format(module.PseudoVersionTimestampFormat) + "-" + revision + semver.Build(recorded)
}
