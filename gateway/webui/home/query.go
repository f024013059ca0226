package home

import (
	"errors"
	"regexp"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/webui/page"
	"github.com/ringmod/ringmod/gateway/webui/render/godoc"
	"github.com/ringmod/ringmod/internal/modules/modname"
)

// query is the meaning of a search text.
type query struct {
	// advisory is the ID of a vulnerability. If it is set, nothing else is.
	advisory string
	// text is the substring to search for.
	text string
	// isPath is set if text is a valid import path, and pasted if it was part of something longer,
	// such as a URL or a line of go.mod.
	isPath, pasted bool
	// version is a canonical version, or empty.
	version string
}

// advisoryID matches an ID on its own or at the end of a URL.
var advisoryID = regexp.MustCompile(`(?i)(?:^|^https?://.*[/=])(?:((?:GO|CVE|MAL)-\d{4}-\d+)|GHSA((?:-[a-z0-9]{4}){3}))/?$`)

// versionedPackage matches MODULE@VERSION/PACKAGE, as in documentation URLs and stack traces.
var versionedPackage = regexp.MustCompile(`^([^@\s]+)@(v\d[^/\s]*)(/[^@\s?#]*)`)

// versionSuffix matches the end of a search for part of a path, such as cobra@v1.8.0.
var versionSuffix = regexp.MustCompile(`\b@(latest|v\d\S*)$`)

func parseQuery(text string) query {
	if m := advisoryID.FindStringSubmatch(text); m != nil {
		if m[1] != "" {
			return query{advisory: strings.ToUpper(m[1])}
		}
		return query{advisory: "GHSA" + strings.ToLower(m[2])}
	}
	bare := strings.Trim(text, "\"'`")
	if _, rest, ok := strings.Cut(bare, page.ModulePrefix); ok { // a page of this UI
		bare = "https://pkg.go.dev/" + rest
	}
	if m := versionedPackage.FindStringSubmatch(bare); m != nil {
		if name, ok := parseName(m[1] + "@" + m[2]); ok && name.IsCanonical() {
			if path := name.Path + strings.TrimRight(m[3], "/"); module.CheckImportPath(path) == nil {
				return query{text: path, isPath: true, pasted: true, version: name.Version}
			}
		}
	}
	if host, _, _ := strings.Cut(bare, "/"); strings.Contains(host, ".") && host != "pkg.go.dev" && module.CheckImportPath(bare) == nil && !strings.HasSuffix(bare, ".git") {
		return query{text: bare, isPath: true, pasted: bare != text}
	}
	name, ok := parseName(bare)
	if !ok || godoc.IsStandard(bare) {
		return query{text: versionSuffix.ReplaceAllString(text, "")}
	}
	// A trailing slash or "/..." asks for everything below a path.
	q := query{text: name.Path, isPath: !name.Below && bare != name.Path+"/", pasted: true}
	if name.IsCanonical() {
		q.version = name.Version
	}
	return q
}

// parseName returns the first module that text names, or most likely means.
func parseName(text string) (modname.Name, bool) {
	names, err := modname.ParseAll([]string{text})
	if e, ok := errors.AsType[*modname.Error](err); ok && len(e.Suggestions) > 0 {
		names, err = modname.ParseAll(e.Suggestions[:1])
	}
	if err != nil || len(names) == 0 || module.CheckImportPath(names[0].Path) != nil {
		return modname.Name{}, false
	}
	return names[0], true
}
