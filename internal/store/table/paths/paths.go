// Package paths is the table of the module paths that a node has known. With it, a search reads one
// row per module instead of the rows of all versions.
//
// A module is identified by its directory: its escaped path, followed by "/@v/". Rows are empty,
// and have these keys:
//
//	'm' directory          a module that has had an object, a download record or an archived version
//	'a' alias 0 directory  one whose path differs from its patterns.Alias
//	'p' directory          one that has had a published version in the archive
//
// The table only selects the modules that a query reads, so rows are never deleted. The writers of
// other tables add their modules, and package listing adds those of objects.
package paths

import (
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/store/table"
)

// Table is the name of the table.
const Table = "module-paths"

// The prefixes of the keys that end with a directory.
const (
	All       = "m"
	Published = "p"
)

const separator = "/@v/"

// Spellings returns the prefix of the keys of the other paths with an alias.
func Spellings(alias string) string { return "a" + alias + "\x00" }

// Dir returns the directory with which a name starts, or "" if it belongs to no module.
func Dir(name string) string {
	if i := strings.Index(name, separator); i >= 0 {
		return name[:i+len(separator)]
	}
	return ""
}

// Rows is a set of keys.
type Rows map[string]bool

// Add adds the module of a name.
func (r Rows) Add(name string) {
	dir := Dir(name)
	if dir == "" || r[All+dir] {
		return
	}
	r[All+dir] = true
	if path, err := module.UnescapePath(strings.TrimSuffix(dir, separator)); err == nil && patterns.Alias(path) != path {
		r[Spellings(patterns.Alias(path))+dir] = true
	}
}

// AddPublished marks the module of a name as published.
func (r Rows) AddPublished(name string) { r[Published+Dir(name)] = true }

// Changes returns the writes of the rows that db lacks.
func (r Rows) Changes(db table.DB) ([]table.Change, error) { return table.Missing(db, Table, r) }
