package vulndb

import (
	"cmp"
	goversion "go/version"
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

// Enforceable reports whether the match is certain, reviewed and has a fix.
func (m Match) Enforceable() bool { return m.Reviewed && !m.Uncertain && m.Fixed != "" }

// Upgrade returns the lowest version, starting at the [Match.Fixed] value fixed, that has no
// enforceable match and is not malware. It returns "" if the records name none.
func (s *Snapshot) Upgrade(path, fixed string) string {
	for fixed != "" {
		version := fixed
		if path == toolchainModule {
			version = "v0.0.1-" + fixed + ".linux-amd64"
		}
		next := fixed
		for _, m := range s.Affecting(path, version) {
			switch {
			case m.Malware && m.Fixed == "":
				return ""
			case !m.Malware && !m.Enforceable():
			case cmp.Or(semver.Compare(next, m.Fixed), goversion.Compare(next, m.Fixed)) < 0: // one of them applies
				next = m.Fixed
			}
		}
		if next == fixed {
			break
		}
		fixed = next
	}
	return fixed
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
