package module

import (
	"html/template"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/gateway/webui/page"
	"github.com/ringmod/ringmod/gateway/webui/refusal"
	"github.com/ringmod/ringmod/gateway/webui/render"
	"github.com/ringmod/ringmod/gateway/webui/security"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/vulndb"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// view is the data of module.html.
type view struct {
	location location

	Base, Path, Version string
	Name                string // of the package, directory or file, relative to the module root
	Tab                 string
	Coverage            *ringmodv1.Coverage

	All     []*version // in descending order
	Current *version   // nil if the requested version is neither in the inventory nor refused
	Newest  *version   // the preferred version in All; may be nil
	Rows    []*version // the current page of All

	Latest       string   // the version for @latest, or "" if it is unknown
	CachedLatest *version // Latest, if that is in All

	GoMod *goMod           // of Current; nil if it cannot be read
	Zip   *cacheapi.Object // of Current, without a body; nil if it cannot be read
	// Licenses are those of Current, or nil if its zip is not stored.
	Licenses *ringmodv1.Licenses
	// Authority is the version whose go.mod file provides the retractions and the deprecation.
	Authority, Deprecated string
	Database              *vulndb.Snapshot // may be nil
	Uses                  *ringmodv1.UsesResponse
	// These are set if the rules could not be evaluated, or the audit's findings could not be read.
	RulesFailed, ChangesFailed bool

	History    []string                            // see Handler.history
	RuleChange string                              // see Handler.loadRuleChange
	refused    map[module.Version]*refusal.Refusal // of the requirements or users
	Content    *fragment
	Notice     *notice
}

type link struct {
	Text, URL string
	Current   bool
}

func (v *view) title() string {
	title := path.Join(v.Path, v.Name) + " " + v.Version
	if v.Tab != tabDocs {
		title += " " + v.Tab
	}
	return title
}

func (v *view) status() int {
	if v.Notice == nil {
		return 0
	}
	return v.Notice.status
}

func (v *view) nameKind() string {
	if v.Tab == tabSource {
		return "file or directory"
	}
	return "package or directory"
}

// URL returns the address of the version's overview.
func (v *view) URL() string { return page.ModuleURL(v.Base, v.Path, v.Version) }

// URLAt returns the address of the same page in another version.
func (v *view) URLAt(version string) string { return v.urlOf(version, v.Name, v.Tab) }

func (v *view) urlOf(version, name, tab string) string {
	u := render.Links{Module: page.ModuleURL(v.Base, v.Path, version)}.Package(name)
	if tab != tabDocs {
		u += "?tab=" + tab
	}
	return u
}

// Tabs returns the navigation between the pages of the version.
func (v *view) Tabs() []link {
	tab := func(text, name, tab string) link {
		return link{text, v.urlOf(v.Version, name, tab), v.Tab == tab && (tab != tabDocs || name == v.Name)}
	}
	tabs, dir := []link{tab("Overview", "", tabDocs)}, ""
	if (v.Tab == tabDocs || v.Tab == tabVersions) && v.Name != "" {
		tabs, dir = append(tabs, tab("Documentation", v.Name, tabDocs)), v.Name
	}
	return append(tabs, tab("Source", dir, tabSource), tab("Versions", dir, tabVersions), tab("Requirements", "", tabRequirements),
		tab("Users", "", tabUsers), tab("Vulnerabilities", "", tabVulnerabilities))
}

// Crumbs returns a link to the module and to each element of Name.
func (v *view) Crumbs() []link {
	crumbs := []link{{v.Path, v.urlOf(v.Version, "", v.Tab), v.Name == ""}}
	var name string
	for elem := range strings.FieldsFuncSeq(v.Name, func(r rune) bool { return r == '/' }) {
		name = path.Join(name, elem)
		crumbs = append(crumbs, link{elem, v.urlOf(v.Version, name, v.Tab), name == v.Name})
	}
	return crumbs
}

// Command returns the command that adds or installs what the page shows. It contains only validated
// names, none of which needs quoting.
func (v *view) Command() string {
	name := path.Join(v.Path, v.Name)
	switch {
	case v.Tab != tabDocs || v.Content == nil || module.CheckImportPath(name) != nil:
		return "go get " + v.Path + "@" + v.Version
	case v.Content.Command:
		return "go install " + name + "@" + v.Version
	default:
		return "go get " + name + "@" + v.Version
	}
}

// Pages returns the number of pages of versions.
func (v *view) Pages() int { return (len(v.All) + versionsPerPage - 1) / versionsPerPage }

// Page returns the number of the current page of versions.
func (v *view) Page() int { return min(v.location.page, v.Pages()) }

// PageURL returns the address of a nearby page of versions, or "" if there is none.
func (v *view) PageURL(offset int) string {
	n := v.Page() + offset
	if n < 1 || n > v.Pages() {
		return ""
	}
	return v.urlOf(v.Version, v.Name, tabVersions) + "&page=" + strconv.Itoa(n)
}

// DocsAt returns the address of the documentation of the same package in another version.
func (v *view) DocsAt(version string) string { return v.urlOf(version, v.Name, tabDocs) }

// Readable returns the number of versions whose zip a node stores.
func (v *view) Readable() int {
	return sliceutil.Count(v.All, func(each *version) bool { return each.GetReplicas() > 0 })
}

// Refusal returns why a requirement or user is refused, or nil.
func (v *view) Refusal(path, version string) *refusal.Refusal {
	return v.refused[module.Version{Path: path, Version: version}]
}

// lacksMajorVersion reports whether the location is another major version of the module, rather than a directory in it.
func (v *view) lacksMajorVersion() bool {
	dir, _, _ := strings.Cut(strings.TrimPrefix(v.location.path, v.Path+"/"), "/")
	_, major, ok := module.SplitPathVersion(v.Path + "/" + dir)
	isShown := v.Content != nil || (v.location.tab != tabDocs && v.location.tab != tabSource)
	return v.location.path != v.Path && ok && strings.HasPrefix(major, "/") && !isShown
}

// UsedVersion returns the version whose users are listed, or "" for any.
func (v *view) UsedVersion() string {
	if v.location.anyVersion {
		return ""
	}
	return v.Version
}

// OlderUsers reports whether the users include the older versions of dependents.
func (v *view) OlderUsers() bool { return v.location.older }

// UsersURL returns the address of a list of users; see location.
func (v *view) UsersURL(anyVersion, older bool) string {
	u := v.urlOf(v.Version, "", tabUsers)
	if anyVersion {
		u += "&any"
	}
	if older {
		u += "&older"
	}
	return u
}

// FirstUsers reports whether the page is the first of the users.
func (v *view) FirstUsers() bool { return v.location.token == "" }

// maxLicenseFiles is the number of license files that a page lists.
const maxLicenseFiles = 20

type licenseFile struct{ Name, URL, Licenses string }

// LicenseFiles returns the first license files of the current version.
func (v *view) LicenseFiles() (files []licenseFile) {
	all := v.Licenses.GetFiles()
	for _, f := range all[:min(len(all), maxLicenseFiles)] {
		file := licenseFile{Name: f.GetName(), Licenses: "unrecognized"}
		if f.GetRecognized() {
			file.Licenses = strings.Join(f.GetIds(), ", ")
		}
		if !v.Current.Decision.Denied {
			file.URL = v.urlOf(v.Version, f.GetName(), tabSource)
		}
		files = append(files, file)
	}
	if more := len(all) - len(files); more > 0 {
		files = append(files, licenseFile{Name: "and " + strconv.Itoa(more) + " more"})
	}
	return files
}

// dependency is a requirement with its vulnerabilities.
type dependency struct {
	requirement

	URL   string // empty if the requirement is not a valid module version
	Vulns []vulndb.Match
}

// Dependencies returns the requirements, direct ones first.
func (v *view) Dependencies(who viewer.Viewer) []dependency {
	if v.GoMod == nil {
		return nil
	}
	var direct, indirect []dependency
	for _, r := range v.GoMod.Requires {
		d := dependency{requirement: r}
		if module.Check(r.Path, r.Version.Version) == nil {
			d.URL = page.ModuleURL(v.Base, r.Path, r.Version.Version)
		}
		if who.CanRead(r.Path) { // the database may have private records
			d.Vulns = v.Database.Affecting(r.Path, r.Version.Version)
		}
		if r.Indirect {
			indirect = append(indirect, d)
		} else {
			direct = append(direct, d)
		}
	}
	return append(direct, indirect...)
}

// VulnerableDependencies returns the requirements that have vulnerabilities.
func (v *view) VulnerableDependencies(who viewer.Viewer) []dependency {
	return slices.DeleteFunc(v.Dependencies(who), func(d dependency) bool { return len(d.Vulns) == 0 })
}

func pageFuncs(private func(path string) bool) template.FuncMap {
	return template.FuncMap{
		"advisoryURL":    func(id, path string) string { return security.AdvisoryURL(id, path, private) },
		"sources":        security.Sources,
		"zipSize":        func(n uint32) string { return formatSize(int64(n)) },
		"join":           func(s []string) string { return strings.Join(s, ", ") },
		"licenseSummary": licensescan.Summary,
		"commit":         func(hash string) string { return hash[:min(len(hash), 12)] },
		"before":         func(d *durationpb.Duration) time.Time { return time.Now().Add(-d.AsDuration()) },
	}
}
