package listing

import (
	"cmp"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/catalog"
	"github.com/ringmod/ringmod/internal/catalog/usage"
	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// separator follows the escaped module path in the keys of all sources.
const separator = "/@v/"

// position is a place in the order of the inventory: by dir, then by semantic version. The zero
// position precedes all versions.
type position struct {
	path    string
	dir     string // the escaped path followed by separator
	version string // empty for the end of the module
}

// positionOf returns the position of a version, and whether path is valid.
func positionOf(path, version string) (position, bool) {
	escaped, err := module.EscapePath(path)
	if err != nil {
		return position{}, false
	}
	return position{path, escaped + separator, version}, true
}

func (p position) proto() *ringmodv1.InventoryPosition {
	if p.path == "" {
		return nil
	}
	return &ringmodv1.InventoryPosition{Module: p.path, Version: p.version}
}

func (p position) compare(o position) int {
	switch {
	case p.dir != o.dir:
		return strings.Compare(p.dir, o.dir)
	case p.version == "" || o.version == "":
		return cmp.Compare(len(o.version), len(p.version))
	default:
		return resolve.Compare(p.version, o.version)
	}
}

// pastDir returns the lowest key above all keys in dir.
func pastDir(dir string) string { return strings.TrimSuffix(dir, "/") + "0" }

func parseToken(token, kind string) (position, error) {
	fields, err := catalog.ParseToken(token, kind, 2)
	if err != nil || token == "" {
		return position{}, err
	}
	p, ok := positionOf(fields[0], fields[1])
	if !ok || p.version != "" && !semver.IsValid(p.version) {
		return position{}, catalog.ErrToken
	}
	return p, nil
}

// filter is the parsed form of a ScanInventoryRequest.
type filter struct {
	viewer    viewer.Viewer
	pattern   string
	private   privacy.Patterns // must match as well, unless the module has a published version
	search    catalog.Search
	exact     bool // only dirs can match
	dirs      []string
	aliases   map[string]bool // if not nil, only paths with one of these values of patterns.Alias can match
	version   string
	versions  map[string]bool
	inUse     bool
	readers   bool
	reader    string // see ListVersionsRequest
	downloads bool
}

func newFilter(req *ringmodv1.ScanInventoryRequest, private *privacy.Modules) (*filter, error) {
	q := req.GetQuery()
	pattern, err := catalog.Pattern(q.GetPattern())
	if err != nil {
		return nil, err
	}
	f := &filter{
		viewer: viewer.FromProto(q.GetViewer()), pattern: pattern, private: "*", search: catalog.ParseSearch(q.GetSearch()),
		exact: len(q.GetModules()) > 0, version: q.GetVersion(), versions: map[string]bool{}, inUse: q.GetInUse(), downloads: q.GetDownloads(),
	}
	f.readers, f.reader = q.GetReaders() && f.viewer.Admin, q.GetReader()
	if req.GetPrivate() {
		f.private = private.Patterns()
	}
	for _, path := range q.GetModules() {
		if p, ok := positionOf(path, ""); ok { // advisories name invalid paths, which match nothing
			f.dirs = append(f.dirs, p.dir)
		}
	}
	slices.Sort(f.dirs)
	if f.exact && q.GetAnySpelling() {
		f.exact, f.aliases = false, map[string]bool{}
		for _, path := range q.GetModules() {
			f.aliases[patterns.Alias(path)] = true
		}
	}
	for _, v := range req.GetVersions() {
		f.versions[v] = true
	}
	return f, nil
}

func (f *filter) matchModule(path string) bool {
	if f.aliases != nil && !f.aliases[patterns.Alias(path)] {
		return false
	}
	return f.search.Match(path) && module.MatchPrefixPatterns(f.pattern, path) && f.viewer.CanRead(path)
}

func (f *filter) matchVersion(m module.Version) bool {
	return (f.version == "" || f.version == m.Version) && (len(f.versions) == 0 || f.versions[m.String()])
}

// matchReader reports whether the requested reader may have downloaded v. At the limit on readers, its record may have been dropped.
func (f *filter) matchReader(v *ringmodv1.InventoryVersion) bool {
	isSelected := func(r *ringmodv1.Reader) bool { return catalog.SelectsReader(f.reader, r) }
	return f.reader == "" || len(v.GetReaders()) >= usage.MaxReaders || slices.ContainsFunc(v.GetReaders(), isSelected)
}
