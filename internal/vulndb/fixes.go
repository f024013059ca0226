package vulndb

import (
	"cmp"
	"slices"

	"golang.org/x/mod/semver"
)

// Fixes reports whether a reviewed record names exactly this version as a fix. Malware records and
// withdrawn records do not count. A nil snapshot has no records.
func (s *Snapshot) Fixes(path, version string) bool {
	if s == nil {
		return false
	}
	if path == toolchainModule {
		version = ToolchainSemver(version)
	}
	fixes := func(i interval) bool { return i.fixed && semver.Compare(i.to, version) == 0 }
	for _, l := range s.byModule[path] {
		if !l.Reviewed || l.Malware || l.guessed || l.isWithdrawn() {
			continue
		}
		for _, a := range l.affected {
			if slices.Contains(l.names, a.path) && slices.ContainsFunc(a.intervals, fixes) && !l.affects(version) {
				return true
			}
		}
	}
	return false
}

// fix returns the lowest version above version that the record lists as fixed and that the module
// can have, or "".
func (l link) fix(version string) (lowest string) {
	incompatible := semver.Build(version) == "+incompatible"
	for _, a := range l.affected {
		if !slices.Contains(l.names, a.path) {
			continue
		}
		for _, i := range a.intervals {
			if i.fixed && semver.Compare(version, i.to) < 0 && (lowest == "" || semver.Compare(i.to, lowest) < 0) && !l.affects(i.to) {
				lowest = cmp.Or(release(l.module, i.to, incompatible), lowest)
			}
		}
	}
	return lowest
}

// commonFix returns the lowest fix above version for which none of the records has a later one, or "".
func commonFix(links []link, version string) (fixed string) {
	for settled := false; !settled; {
		settled = true
		for _, l := range links {
			if !l.affects(version) {
				continue
			}
			if next := l.fix(version); next != "" {
				version, fixed, settled = next, next, false
			}
		}
	}
	return fixed
}
