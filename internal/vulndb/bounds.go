package vulndb

import (
	"math/big"
	"regexp"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
)

// maxVersionLength keeps the bounds that are derived from a version below the 256 bytes that older
// releases accept.
const maxVersionLength = 200

var (
	// looseVersion matches up to three numbers, which may have leading zeros, and whatever follows them.
	looseVersion = regexp.MustCompile(`^(?i:v|go)?0*(\d+)\.0*(\d+)(?:\.0*(\d+))?(.*)$`)
	// loosePrerelease matches a suffix that places a version before its release, as in 9.6.0b1.
	loosePrerelease = regexp.MustCompile(`^(?i)[-._]?(a|alpha|b|beta|dev|pre|rc)[-._]?\d*$`)
)

// parseVersion returns a version of a record with the "v" prefix, and whether it is a semantic version.
func parseVersion(text string) (string, bool) {
	v := "v" + strings.TrimPrefix(strings.TrimPrefix(text, "v"), "go")
	if !semver.IsValid(v) || len(v) > maxVersionLength {
		return "", false
	}
	if semver.Build(v) == "" {
		v = semver.Canonical(v)
	}
	return v, true
}

// locate returns the narrowest interval that is sure to contain a version in any notation. If
// nothing is known about the version, the interval is unbounded and unreadable.
func locate(text string) interval {
	text = strings.TrimSpace(text)
	if v, ok := parseVersion(text); ok {
		return interval{from: v, to: successor(v)}
	}
	m := looseVersion.FindStringSubmatch(text)
	if m == nil || len(text) > maxVersionLength {
		return interval{unreadable: true}
	}
	v, suffix := semver.Canonical(strings.TrimSuffix("v"+m[1]+"."+m[2]+"."+m[3], ".")), m[4]
	switch {
	case suffix == "" || suffix[0] == '+':
		return interval{from: v, to: successor(v)}
	case loosePrerelease.MatchString(suffix):
		return interval{from: v + "-0", to: v}
	case m[3] == "": // as in 1.2.x
		return interval{from: v + "-0", to: "v" + m[1] + "." + increment(m[2]) + ".0-0"}
	}
	// A fourth number or a patch level comes before the next release.
	return interval{from: v + "-0", to: strings.TrimSuffix(successor(v), "-0")}
}

// successor returns the lowest version above v.
func successor(v string) string {
	v = semver.Canonical(v)
	if semver.Prerelease(v) != "" {
		return v + ".0"
	}
	prefix := semver.MajorMinor(v) + "."
	return prefix + increment(v[len(prefix):]) + "-0"
}

func increment(decimal string) string {
	n, _ := new(big.Int).SetString(decimal, 10)
	return n.Add(n, big.NewInt(1)).String()
}

// release returns a record's fixed version as a version of a module, or "" if the module cannot have
// it. Records often use a product's version numbers. Without a major version suffix, a module has
// versions from v2 on only if it has no go.mod file; incompatible says that it is known to have some.
func release(path, fixed string, incompatible bool) string {
	if isGoModule(path) || path == toolchainModule {
		return fixed
	}
	v, build := semver.Canonical(fixed), semver.Build(fixed)
	_, major, _ := module.SplitPathVersion(path)
	switch {
	case semver.Prerelease(v) == "-0", build != "" && build != "+incompatible":
		return ""
	case module.CheckPathMajor(v, major) == nil:
		return v
	case major == "" && (incompatible || build != ""):
		return v + "+incompatible"
	}
	return ""
}

// beyondMajor reports whether v is above every version that a path with a major version suffix can have.
func beyondMajor(path, v string) bool {
	_, major, _ := module.SplitPathVersion(path)
	return major != "" && semver.Compare(semver.Major(v), strings.TrimSuffix(major[1:], "-unstable")) > 0
}
