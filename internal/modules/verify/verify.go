// Package verify validates go.mod files, .info files, version lists and module zips before they are
// stored or served.
//
// The checks are based on those that the go command applies to downloads. The package computes h1:
// hashes without using the network; package sumdb decides whether they are correct.
//
// All input is untrusted. No check panics, relies on a declared size, or uses memory in proportion
// to the uncompressed size. A zip entry may not exceed its declared size, declared sizes may total
// at most 500 MiB, and the central directory is limited to 32 MiB.
//
// Invalid content yields a *cacheapi.Error with reason Broken. Local I/O errors have reason Internal.
package verify

import (
	"encoding/json"
	"fmt"
	"time"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
	modzip "golang.org/x/mod/zip"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/modhash"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/textfmt"
)

// maxText limits the bytes of untrusted text in a one-line error message.
const maxText = 300

// Published is the Origin.VCS value in the .info of a version that was uploaded to the cluster.
const Published = "ringmod"

// revision has the fields that the go command decodes from a .info file (cmd/go's modfetch/repo.go
// and codehost/codehost.go), so that a field of the wrong type is an error here too.
type revision struct {
	Version string
	Time    time.Time
	Origin  *struct{ VCS, URL, Subdir, Hash, TagPrefix, TagSum, Ref, RepoSum string }
}

// Info validates the JSON response for an Info, Query or Latest target. Its Version must be
// canonical and valid for the module path, and for an Info target must be the requested one (see
// cmd/go's modfetch/proxy.go). Its Time is optional, but must be in RFC 3339 format if present.
func Info(t target.Target, data []byte) error {
	var rev revision
	if err := json.Unmarshal(data, &rev); err != nil {
		return broken(err, "info for %s is not valid version JSON: %v", t.Describe(), err)
	}
	if rev.Version == "" {
		return broken(nil, "info for %s has no version", t.Describe())
	}
	if t.Kind == target.Info && rev.Version != t.Version {
		return broken(nil, "info has version %q, expected %s for %s", rev.Version, t.Version, t.Path)
	}
	if module.CanonicalVersion(rev.Version) != rev.Version {
		return broken(nil, "info for %s has non-canonical version %q", t.Describe(), rev.Version)
	}
	if err := module.Check(t.Path, rev.Version); err != nil {
		return broken(err, "info for %s has a version that does not match the module path: %v", t.Describe(), err)
	}
	return nil
}

// Mod checks that a go.mod file is at most 16 MiB and has a module directive. It returns the hash
// that go.sum lists for "<version>/go.mod".
//
// The directive may name a different path: a fork used through a replace directive keeps the
// original's path, but the go command fetches its go.mod under the fork's path.
func Mod(t target.Target, data []byte) (h1 string, err error) {
	if len(data) > modzip.MaxGoMod {
		return "", broken(nil, "go.mod of %s is too large (%d bytes, limit %d)", t.Describe(), len(data), modzip.MaxGoMod)
	}
	if modfile.ModulePath(data) == "" {
		return "", broken(nil, "go.mod of %s has no module directive", t.Describe())
	}
	return modhash.Mod(data), nil
}

// List checks that each non-blank line of a version list starts with a semantic version. Otherwise
// the go command could take an HTML page for an empty list and see no versions of the module.
func List(t target.Target, data []byte) error {
	for version := range target.Versions(data) {
		if !semver.IsValid(version) {
			return broken(nil, "list of %s contains invalid version %q", t.Describe(), textfmt.Line(version, maxText))
		}
	}
	return nil
}

// Form validates the format of data by calling Mod, List or Info, depending on t's kind.
func Form(t target.Target, data []byte) error {
	switch t.Kind {
	case target.Mod:
		_, err := Mod(t, data)
		return err
	case target.List:
		return List(t, data)
	default:
		return Info(t, data)
	}
}

func broken(err error, format string, args ...any) error {
	return &cacheapi.Error{Reason: cacheapi.Broken, Text: textfmt.Line(fmt.Sprintf(format, args...), maxText), Err: err}
}
