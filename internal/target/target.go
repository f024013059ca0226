// Package target parses and formats the names of all objects in the GOPROXY protocol.
//
// A target is the escaped request path without its leading slash (see
// https://go.dev/ref/mod#goproxy-protocol), for example:
//
//	github.com/!azure/azure-sdk-for-go/@v/v68.0.0+incompatible.zip
//	sumdb/sum.golang.org/tile/8/0/x001/234
//
// The same string is the URL path, the cache key and the file name below the objects directory.
// Parse accepts exactly the strings that String returns, so each object has one spelling. An
// accepted name cannot escape the directory that it is joined to: it has no empty, "." or ".."
// element, no backslash or control character, and no element too long for a file system.
package target

import (
	"fmt"
	"strings"

	"golang.org/x/mod/module"
)

// Kind is the type of object that a target names.
type Kind uint8

// Values of Kind. Objects of kind Info, Mod, Zip and SumdbTile never change, and neither does the
// record in a SumdbLookup. The other kinds can change.
const (
	List           Kind = iota + 1 // <path>/@v/list
	Latest                         // <path>/@latest
	Info                           // <path>/@v/<version>.info of a canonical version
	Mod                            // <path>/@v/<version>.mod
	Zip                            // <path>/@v/<version>.zip
	Query                          // <path>/@v/<query>.info, for a branch, commit or other non-canonical version
	SumdbSupported                 // sumdb/<database>/supported
	SumdbLatest                    // sumdb/<database>/latest
	SumdbLookup                    // sumdb/<database>/lookup/<path>@<version>
	SumdbTile                      // sumdb/<database>/tile/<height>/<level>/<number>[.p/<width>]
)

var kindNames = [...]string{
	List: "list", Latest: "latest", Info: "info", Mod: "mod", Zip: "zip", Query: "query",
	SumdbSupported: "sumdb_supported", SumdbLatest: "sumdb_latest", SumdbLookup: "sumdb_lookup", SumdbTile: "sumdb_tile",
}

// String returns the name of k in logs and metrics.
func (k Kind) String() string {
	if int(k) < len(kindNames) && k > 0 {
		return kindNames[k]
	}
	return "unknown"
}

// Immutable reports whether an object of kind k stays valid permanently once it is fetched.
func (k Kind) Immutable() bool {
	switch k {
	case Info, Mod, Zip, SumdbLookup, SumdbTile:
		return true
	default:
		return false
	}
}

// Sumdb reports whether k belongs to a checksum database.
func (k Kind) Sumdb() bool { return k >= SumdbSupported && k <= SumdbTile }

// Target is a parsed target. The zero Target names nothing.
type Target struct {
	Kind    Kind
	Path    string // unescaped module path; empty for checksum database kinds except SumdbLookup
	Version string // unescaped version or query; empty for kinds that have none, such as List
	DB      string // name of the checksum database; may contain slashes
	Rest    string // the text after the database name, such as "tile/8/0/001"

	name string
}

// String returns the escaped form, which Parse accepts.
func (t Target) String() string { return t.name }

// Module returns the module path and version of t.
func (t Target) Module() module.Version { return module.Version{Path: t.Path, Version: t.Version} }

// Describe returns a name for messages: module@version, the module path, or else the escaped form.
func (t Target) Describe() string {
	switch {
	case t.Path != "" && t.Version != "":
		return t.Path + "@" + t.Version
	case t.Path != "":
		return t.Path
	default:
		return t.name
	}
}

// Sibling returns the Info, Mod or Zip target of the same module version.
func (t Target) Sibling(kind Kind) (Target, error) { return ForVersion(t.Module(), kind) }

// ForVersion returns the Info, Mod or Zip target for m, whose version must be canonical.
func ForVersion(m module.Version, kind Kind) (Target, error) {
	ext, ok := map[Kind]string{Info: ".info", Mod: ".mod", Zip: ".zip"}[kind]
	if !ok {
		return Target{}, fmt.Errorf("%v is not a file of a version", kind)
	}
	version, err := module.EscapeVersion(m.Version)
	if err != nil {
		return Target{}, err
	}
	return fromParts("", m.Path, "/@v/"+version+ext)
}

// ProvisionalPrefix precedes the version in the name of a provisional copy. No git ref can contain a tilde.
const ProvisionalPrefix = "provisional~"

// ForProvisional returns the name under which nodes keep the provisional copy of a version's .info and .mod. It is a Query,
// so that all releases replicate the copy, and none takes it for a file of the version.
func ForProvisional(m module.Version) (Target, error) {
	return ForVersion(module.Version{Path: m.Path, Version: ProvisionalPrefix + m.Version}, Info)
}

// IsProvisional reports whether t has the form of a result of ForProvisional.
func (t Target) IsProvisional() bool { return strings.HasPrefix(t.Version, ProvisionalPrefix) }

// ForModule returns the List or Latest target for the module path.
func ForModule(path string, kind Kind) (Target, error) {
	rest, ok := map[Kind]string{List: "/@v/list", Latest: "/@latest"}[kind]
	if !ok {
		return Target{}, fmt.Errorf("%v is not a target of a module", kind)
	}
	return fromParts("", path, rest)
}

// ForSumdb returns a target in the checksum database db. rest is the text after the database name,
// such as "lookup/golang.org/x/mod@v0.20.0".
func ForSumdb(db, rest string) (Target, error) { return Parse("sumdb/" + db + "/" + rest) }

// ForLookup returns the target of m's record in the checksum database db.
func ForLookup(db string, m module.Version) (Target, error) {
	version, err := module.EscapeVersion(m.Version)
	if err != nil {
		return Target{}, err
	}
	return fromParts("sumdb/"+db+"/lookup/", m.Path, "@"+version)
}

func fromParts(prefix, path, suffix string) (Target, error) {
	escaped, err := module.EscapePath(path)
	if err != nil {
		return Target{}, err
	}
	return Parse(prefix + escaped + suffix)
}

// Error describes an invalid target. Its message is written for the developer who sent the request.
type Error struct {
	Target string // the rejected input
	// Unrecognized is set if the input lacks even the form of a target, and so names no module.
	Unrecognized bool
	Suggestion   string // the target with its capitalization corrected, or "" if that does not make it valid
	Err          error
}

func (e *Error) Error() string {
	if e.Suggestion != "" {
		return fmt.Sprintf("malformed target %q: write %s, escaping each uppercase letter as ! and its lowercase form", e.Target, e.Suggestion)
	}
	return fmt.Sprintf("malformed target %q: %v", e.Target, e.Err)
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// HasFixedContent reports whether all copies must be identical. A checksum lookup is immutable, but includes the tree head of its time.
func (k Kind) HasFixedContent() bool { return k.Immutable() && k != SumdbLookup }
