package vulndb

import (
	"slices"

	"golang.org/x/mod/semver"
)

// Fixes reports whether a reviewed record names exactly this version as a fix. Malware records and
// withdrawn records do not count. A nil snapshot has no records.
func (s *Snapshot) Fixes(path, version string) bool {
	if s == nil {
		return false
	}
	paths := []string{path}
	if path == toolchainModule {
		paths, version = goModules, ToolchainSemver(version)
	}
	fixes := func(i interval) bool { return i.fixed && semver.Compare(i.to, version) == 0 }
	for _, e := range s.byModule[path] {
		if !e.Reviewed || e.Malware || e.isWithdrawn() {
			continue
		}
		for _, a := range e.affected {
			if slices.Contains(paths, a.path) && slices.ContainsFunc(a.intervals, fixes) && !e.affects(paths, version) {
				return true
			}
		}
	}
	return false
}
