package security

import (
	"regexp"

	"golang.org/x/mod/module"
)

var (
	goID  = regexp.MustCompile(`^GO-\d{4}-\d{4,}$`)
	osvID = regexp.MustCompile(`^((CVE|MAL)-\d{4}-\d+|GHSA(-[0-9a-z]{4}){3})$`)
)

// AdvisoryURL returns the public page of an advisory about the module path. It returns "" if the ID
// belongs to no public database or path matches the private patterns, because following a link
// would send the ID to another site.
func AdvisoryURL(id, path, private string) string {
	switch {
	case module.MatchPrefixPatterns(private, path):
	case goID.MatchString(id):
		return "https://pkg.go.dev/vuln/" + id
	case osvID.MatchString(id):
		return "https://osv.dev/vulnerability/" + id
	}
	return ""
}
