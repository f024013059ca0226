// Package license detects the licenses in a module zip. docs/reference/licenses.md says which files count.
package license

import (
	"archive/zip"
	"cmp"
	"context"
	"fmt"
	"io"
	"path"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Revision identifies the behavior of Detect. Increase it when results change, so that nodes
// discard the stored ones.
const Revision = 1

const (
	maxFiles = 1000
	// maxText is the size of the largest file that is scanned. A larger one is not recognized.
	maxText = 1 << 20
	// maxTotal limits the bytes that are scanned in one zip.
	maxTotal = 16 << 20
)

// ErrTooMany means that a zip has more license text than Detect scans.
var ErrTooMany = fmt.Errorf("the zip has more than %d license files or %d MiB of them", maxFiles, maxTotal>>20)

// The outcomes of detection.
const (
	Recognized   = ringmodv1.LicenseStatus_LICENSE_STATUS_RECOGNIZED
	None         = ringmodv1.LicenseStatus_LICENSE_STATUS_NONE
	Unrecognized = ringmodv1.LicenseStatus_LICENSE_STATUS_UNRECOGNIZED
	Failed       = ringmodv1.LicenseStatus_LICENSE_STATUS_FAILED
	Pending      = ringmodv1.LicenseStatus_LICENSE_STATUS_PENDING
)

// Failure returns the result of a failed detection. Any client may see the reason.
func Failure(reason string) *ringmodv1.Licenses {
	return &ringmodv1.Licenses{Status: Failed, Failure: reason}
}

// IsFinal reports whether a status follows from the content of a zip, and so cannot change.
func IsFinal(s ringmodv1.LicenseStatus) bool {
	return s == Recognized || s == None || s == Unrecognized
}

// Summary returns the identifiers in a result, followed by any status other than Recognized. It is empty for nil.
func Summary(l *ringmodv1.Licenses) []string {
	word := map[ringmodv1.LicenseStatus]string{None: "none", Unrecognized: "unrecognized", Failed: "failed", Pending: "pending"}[l.GetStatus()]
	if word == "" {
		return l.GetIds()
	}
	return append(slices.Clone(l.GetIds()), word)
}

// Detect returns the licenses in the zip of m, which must have passed the checks of a module zip.
// The result has a final status.
func Detect(ctx context.Context, r io.ReaderAt, size int64, m module.Version, scan ScanFunc) (*ringmodv1.Licenses, error) {
	z, err := zip.NewReader(r, size)
	if err != nil {
		return nil, err
	}
	files, licensed := selectFiles(z.File, m.String()+"/")
	var total uint64
	for _, f := range files {
		total += min(f.UncompressedSize64, maxText)
	}
	if len(files) > maxFiles || total > maxTotal {
		return nil, ErrTooMany
	}
	result := &ringmodv1.Licenses{Status: Recognized}
	for _, f := range files {
		match, err := scanFile(ctx, f.File, scan)
		if err != nil {
			return nil, err
		}
		result.Files = append(result.Files, &ringmodv1.LicenseFile{Name: f.name, Ids: match.IDs, Recognized: match.Recognized})
		if match.Recognized {
			result.Ids = append(result.Ids, match.IDs...)
		} else {
			result.Status = Unrecognized
		}
	}
	if result.Ids = sortedSet(result.GetIds()); !licensed {
		result.Status = None
	}
	return result, nil
}

func sortedSet(ids []string) []string {
	slices.Sort(ids)
	return slices.Compact(ids)
}

func scanFile(ctx context.Context, f *zip.File, scan ScanFunc) (Match, error) {
	if f.UncompressedSize64 > maxText {
		return Match{}, nil
	}
	body, err := f.Open()
	if err != nil {
		return Match{}, err
	}
	defer body.Close()
	text, err := io.ReadAll(body) // package zip enforces the declared size
	if err != nil {
		return Match{}, err
	}
	return scan(ctx, text)
}

var (
	// licenseName matches LICENSE, LICENCE.md, COPYING.LESSER, LICENSE-APACHE, MIT-LICENSE and the like.
	licenseName = regexp.MustCompile(`^([a-z0-9._-]+[-_.]|_)?((un)?licen[cs]e|copying3?)([-_.].*)?$`)
	// otherName matches the names that look like licenses but denote code, data, reports on
	// dependencies, templates of file headers, or the terms of documentation.
	otherName = regexp.MustCompile(`\.(go|c|h|cc|cpp|s|rs|py|rb|js|ts|java|sh|bash|ps1|bat|mk|bzl|bazel|proto|json|ya?ml|toml|xml|csv|cfg|conf|ini|tmpl|tpl|template|golden|png|svg|css|pem|key)$` +
		`|(^|[-_.])(docs?|documentation|header|boilerplate|third[-_]?party|3rd[-_]?party|dependencies|check|checker|report|policy)([-_.]|$)`)
)

type licenseFile struct {
	*zip.File

	name string // relative to the module root
}

// selectFiles returns the license files that cover code, those of the root first. It also reports
// whether there is one for the root.
func selectFiles(all []*zip.File, prefix string) (files []licenseFile, licensed bool) {
	// By directory: its own license files, and those in its LICENSES directory, as in the REUSE specification.
	own, reuse := map[string][]licenseFile{}, map[string][]licenseFile{}
	hasCode := map[string]bool{".": true}
	for _, f := range all {
		name, ok := strings.CutPrefix(f.Name, prefix)
		if !ok || name == "" || strings.HasSuffix(name, "/") {
			continue
		}
		dir, base := path.Dir(name), strings.ToLower(path.Base(name))
		switch {
		case isCode(name):
			for ; !hasCode[dir]; dir = path.Dir(dir) {
				hasCode[dir] = true
			}
		case path.Base(dir) == "LICENSES":
			reuse[path.Dir(dir)] = append(reuse[path.Dir(dir)], licenseFile{f, name})
		case (strings.Contains(base, "licen") || strings.Contains(base, "copying")) && licenseName.MatchString(base) && !otherName.MatchString(base):
			own[dir] = append(own[dir], licenseFile{f, name})
		}
	}
	for dir := range hasCode {
		if files = append(files, own[dir]...); own[dir] == nil {
			files = append(files, reuse[dir]...)
		}
	}
	slices.SortFunc(files, func(a, b licenseFile) int {
		return cmp.Or(cmp.Compare(strings.Count(a.name, "/"), strings.Count(b.name, "/")), strings.Compare(a.name, b.name))
	})
	return files, own["."] != nil || reuse["."] != nil
}

// isCode reports whether a file can become part of a program that depends on the module.
func isCode(name string) bool {
	switch path.Ext(name) {
	case ".go", ".c", ".cc", ".cpp", ".cxx", ".h", ".hpp", ".m", ".s", ".S", ".syso", ".a":
		return !strings.HasSuffix(name, "_test.go") && !strings.Contains("/"+name, "/testdata/")
	}
	return false
}
