package security

import (
	"regexp"
)

var (
	goID  = regexp.MustCompile(`^GO-\d{4}-\d{4,}$`)
	osvID = regexp.MustCompile(`^((CVE|MAL)-\d{4}-\d+|GHSA(-[0-9a-z]{4}){3})$`)
)

// AdvisoryURL returns the public page of an advisory about the module path. It returns "" if the ID
// belongs to no public database or the module is private, because following a link
// would send the ID to another site.
func AdvisoryURL(id, path string, private func(path string) bool) string {
	switch {
	case private != nil && private(path):
	case goID.MatchString(id):
		return "https://pkg.go.dev/vuln/" + id
	case osvID.MatchString(id):
		return "https://osv.dev/vulnerability/" + id
	}
	return ""
}
