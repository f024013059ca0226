// Package licensescan detects the licenses in a module zip. files.go decides which files count.
//
// It decides whether a license file is recognized, and limits the number and size of those files. Package
// licenses schedules detection and stores the results.
//
// Licenses in directories with only tests or data do not count, even if a package embeds those files. The search for
// added restrictions (restriction.go) knows only common English phrases, so it misses others, and flags harmless ones
// such as "free for commercial use". The date on which a license converts to an open source one is ignored.
package licensescan

import (
	"archive/zip"
	"bytes"
	"context"
	"crypto/sha256"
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
// replace the stored ones.
const Revision = 2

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

// statusWords describes the results without a license.
var statusWords = map[ringmodv1.LicenseStatus]string{
	None:         "none",
	Unrecognized: "unrecognized",
	Failed:       "failed",
	Pending:      "pending",
}

// Summary returns the identifiers in a result, followed by any status other than Recognized. It is empty for nil.
func Summary(l *ringmodv1.Licenses) []string {
	word := statusWords[l.GetStatus()]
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
		found, err := scanFile(ctx, f, scan)
		if err != nil {
			return nil, err
		}
		if found != nil {
			result.Files = append(result.Files, found)
		}
	}
	result.Files = withoutAlternatives(result.GetFiles())
	for _, found := range result.GetFiles() {
		if found.GetRecognized() {
			result.Ids = append(result.Ids, found.GetIds()...)
		} else {
			result.Status = Unrecognized
		}
	}
	result.Ids = sortedSet(result.GetIds())
	if !licensed {
		result.Status = None
	}
	return result, nil
}

// withoutAlternatives omits the files that only hold the text of an alternative of a choice in their directory.
func withoutAlternatives(files []*ringmodv1.LicenseFile) []*ringmodv1.LicenseFile {
	return slices.DeleteFunc(slices.Clone(files), func(f *ringmodv1.LicenseFile) bool {
		return f.GetRecognized() && len(f.GetIds()) == 1 && slices.ContainsFunc(files, func(c *ringmodv1.LicenseFile) bool {
			return c != f && c.GetChoice() && path.Dir(c.GetName()) == path.Dir(f.GetName()) && slices.Contains(c.GetIds(), Family(f.GetIds()[0]))
		})
	})
}

func sortedSet(ids []string) []string {
	slices.Sort(ids)
	return slices.Compact(ids)
}

// scanFile returns nil for a file that only refers to LICENSES.
func scanFile(ctx context.Context, f licenseFile, scan ScanFunc) (*ringmodv1.LicenseFile, error) {
	found := &ringmodv1.LicenseFile{Name: f.name}
	if f.UncompressedSize64 > maxText {
		return found, nil
	}
	text, err := readFile(f.File, maxText+1)
	if err != nil {
		return nil, err
	}
	match, err := scan(ctx, text)
	found.Ids, found.Recognized = match.IDs, match.Recognized
	switch choice := choiceIn(text); {
	case err != nil:
		return nil, err
	case !match.Recognized && f.besideReuse && onlyRefersToReuse(text):
		found = nil
	case !match.Recognized && onlyChoiceIn(text) != nil:
		found.Ids, found.Choice, found.Recognized = onlyChoiceIn(text), true, true
	case !match.Recognized:
		found.Ref = fmt.Sprintf("%s%.10x", refPrefix, sha256.Sum256(text))
	case choice != nil && !slices.ContainsFunc(match.IDs, func(id string) bool { return !slices.Contains(choice, Family(id)) }):
		found.Ids, found.Choice = choice, true
	default:
		for _, word := range firstTag(text) { // the tag may add a license whose text is elsewhere
			if id := Canonical(word); id != "" && !slices.ContainsFunc(match.IDs, func(known string) bool { return Family(known) == id }) {
				found.Ids = sortedSet(append(found.GetIds(), id))
			}
		}
	}
	return found, nil
}

// ownTerms matches the words of a file that does more than refer to LICENSES.
var ownTerms = regexp.MustCompile(`\b(proprietary|confidential|reserved|third|3rd|dependencies|permission|agreement|no|not|only)\b`)

func onlyRefersToReuse(text []byte) bool {
	return len(text) <= 1<<10 && bytes.Contains(text, []byte("LICENSES")) && !ownTerms.MatchString(normalize(text)) && !addsRestriction(text, nil, nil)
}

// onlyChoiceIn returns the alternatives of a short notice that has one SPDX tag and no terms of its own, or nil.
func onlyChoiceIn(text []byte) []string {
	text = bytes.ReplaceAll(text, []byte("`"), nil)
	tags, rest := spdxTag.FindAll(text, 2), spdxTag.ReplaceAll(text, nil)
	if len(text) > 1<<10 || len(tags) != 1 || ownTerms.MatchString(normalize(rest)) || addsRestriction(rest, nil, nil) {
		return nil
	}
	return choiceIn(tags[0])
}

// firstTag returns the words of an SPDX tag in the first line of text.
func firstTag(text []byte) []string {
	line, _, _ := bytes.Cut(bytes.TrimSpace(text), []byte("\n"))
	if tag := spdxTag.FindSubmatch(line); tag != nil {
		return Words(string(tag[1]))
	}
	return nil
}

// choiceIn returns the alternatives of a text whose first line is an SPDX tag of the form "A OR B", or nil.
func choiceIn(text []byte) (ids []string) {
	alternatives := strings.Split(strings.Join(firstTag(text), " "), " OR ")
	if len(alternatives) < 2 { // Canonical would load all license patterns into this process
		return nil
	}
	for _, id := range alternatives {
		ids = append(ids, Canonical(id))
	}
	if slices.Contains(ids, "") {
		return nil
	}
	return sortedSet(ids)
}

func readFile(f *zip.File, limit int64) ([]byte, error) {
	body, err := f.Open()
	if err != nil {
		return nil, err
	}
	defer body.Close()
	return io.ReadAll(io.LimitReader(body, limit))
}
