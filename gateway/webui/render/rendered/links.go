package rendered

import (
	"net/url"
	"path"
)

// ExternalRel is the rel attribute of links to other sites.
const ExternalRel = "nofollow noopener noreferrer"

// Links holds the URLs that rendered content links to.
type Links struct {
	Module string // the page of the module version, without a trailing slash
	Import string // the prefix of the page of an import path, with a trailing slash
	// Required has the version of each module that the go.mod file requires.
	Required map[string]string
}

// Imported returns the URL of a package of another module. The page opens the required version if that is cached.
func (l Links) Imported(importPath string) string {
	for dir := importPath; dir != "." && dir != "/"; dir = path.Dir(dir) {
		if version, ok := l.Required[dir]; ok {
			return l.Import + importPath + "?prefer=" + url.QueryEscape(version)
		}
	}
	return l.Import + importPath
}

// Package returns the URL of the documentation of a directory in the module.
func (l Links) Package(dir string) string {
	if dir == "" {
		return l.Module
	}
	return l.Module + (&url.URL{Path: "/" + dir}).EscapedPath()
}

// Source returns the URL of the source view of a file or directory in the module.
func (l Links) Source(name string) string { return l.Package(name) + "?tab=source" }

// IsExternal reports whether u is an absolute URL that content may link to.
func IsExternal(u *url.URL) bool {
	return u.Scheme == "mailto" || (u.Scheme == "http" || u.Scheme == "https") && u.Host != ""
}
