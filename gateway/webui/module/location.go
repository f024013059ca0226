package module

import (
	"cmp"
	"io/fs"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/webui/page"
)

// The values of the tab parameter. Without one, a page shows the README and the documentation.
const (
	tabDocs            = ""
	tabSource          = "source"
	tabVersions        = "versions"
	tabRequirements    = "requirements"
	tabUsers           = "users"
	tabVulnerabilities = "vulnerabilities"
)

const (
	maxLocation = 2048 // bytes
	maxDepth    = 16   // elements of a module path
)

// location is a parsed URL: PATH[@VERSION[/NAME]].
type location struct {
	path    string // a module path, or the import path of a package
	version string // empty for the newest cached version
	name    string
	tab     string
	page    int    // of versions, from 1
	token   string // for a page of users
	prefer  string // the version to open, if it is cached and version is empty
	// These widen the list of users: to those of any version, and to the older versions of dependents.
	anyVersion, older bool
}

// parseLocation returns the location in u, or the page that explains why it has none.
func parseLocation(u *url.URL) (location, *page.Message) {
	invalid := func(text string) (location, *page.Message) {
		return location{}, &page.Message{Status: http.StatusBadRequest, Title: "Invalid module address", Text: text}
	}
	rest := strings.TrimSuffix(strings.TrimPrefix(u.Path, page.ModulePrefix), "/")
	if len(rest) > maxLocation {
		return invalid("The address is longer than " + strconv.Itoa(maxLocation) + " bytes.")
	}
	query := u.Query()
	loc := location{tab: query.Get("tab"), token: query.Get("after"), prefer: query.Get("prefer"), anyVersion: query.Has("any"), older: query.Has("older")}
	loc.path, rest, _ = strings.Cut(rest, "@")
	loc.version, loc.name, _ = strings.Cut(rest, "/")
	if loc.version == "latest" {
		loc.version = ""
	}
	var err error
	loc.page, err = strconv.Atoi(cmp.Or(query.Get("page"), "1"))
	first, _, _ := strings.Cut(loc.path, "/")
	switch {
	case module.CheckImportPath(loc.path) != nil:
		return invalid("The address must start with a module path or an import path, such as golang.org/x/mod.")
	case !strings.Contains(first, "."):
		return location{}, &page.Message{
			Status: http.StatusNotFound, Title: "Not a module",
			Text:    "The first element of " + loc.path + " is not a host name. If it is a package of the standard library, the go command shows its documentation.",
			Command: "go doc -all " + loc.path,
		}
	case module.CanonicalVersion(loc.version) != loc.version:
		return invalid("The version must be complete, such as v1.2.3. Omit it to see the newest cached version.")
	case loc.name != "" && (!fs.ValidPath(loc.name) || loc.name == "."):
		return invalid("The name after the version must be a package, directory or file in the module.")
	case !slices.Contains([]string{tabDocs, tabSource, tabVersions, tabRequirements, tabUsers, tabVulnerabilities}, loc.tab):
		return invalid("The tab must be source, versions, requirements, users or vulnerabilities.")
	case err != nil || loc.page < 1:
		return invalid("The page must be a positive number.")
	}
	return loc, nil
}

// candidates returns the paths of the modules that may contain the location, longest first.
func (loc location) candidates() []string {
	var paths []string
	elems := strings.Split(loc.path, "/")
	for n := min(len(elems), maxDepth); n > 0; n-- {
		path := strings.Join(elems[:n], "/")
		if module.CheckPath(path) == nil && (loc.version == "" || module.Check(path, loc.version) == nil) {
			paths = append(paths, path)
		}
	}
	return paths
}

// nameIn returns the location relative to the root of one of its candidates.
func (loc location) nameIn(modulePath string) string {
	return strings.Trim(strings.TrimPrefix(loc.path, modulePath)+"/"+loc.name, "/")
}
