package vulndb

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/textfmt"
)

// ErrOtherEcosystem is returned for a valid record that names no Go module.
var ErrOtherEcosystem = errors.New("the record names no Go module")

// An ID becomes a file name and a URL path element.
var validID = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$`)

// goEcosystem matches "Go" and the names that other formats have for it.
var goEcosystem = regexp.MustCompile(`(?i)^\s*go(lang)?[-_ ]?(mod|modules?)?\s*(:|$)`)

// osvRecord is the part of https://ossf.github.io/osv-schema/ that govulncheck decodes. The unused
// fields are type-checked because one record that govulncheck cannot decode fails its whole scan.
type osvRecord struct {
	SchemaVersion string                       `json:"schema_version"`
	ID            string                       `json:"id"`
	Modified      time.Time                    `json:"modified"`
	Published     time.Time                    `json:"published"`
	Withdrawn     *time.Time                   `json:"withdrawn"`
	Aliases       []string                     `json:"aliases"`
	Summary       string                       `json:"summary"`
	Details       string                       `json:"details"`
	Affected      []json.RawMessage            `json:"affected"`
	References    []struct{ Type, URL string } `json:"references"`
	Credits       []struct{ Name string }      `json:"credits"`
	Database      json.RawMessage              `json:"database_specific"`
}

// osvDatabase is a record's "database_specific" object.
type osvDatabase struct {
	URL            string `json:"url"`
	ReviewStatus   string `json:"review_status"`
	GitHubReviewed any    `json:"github_reviewed"`
	// Undated marks a stored record whose modification time is a substitute.
	Undated bool `json:"ringmod_undated"`
	// Summary is the original of a stored summary that has a note for the users of govulncheck.
	Summary *string `json:"ringmod_summary"`
}

type osvAffected struct {
	Ranges    []osvRange      `json:"ranges"`
	Versions  []string        `json:"versions"`
	Database  json.RawMessage `json:"database_specific"`
	Ecosystem struct {
		Imports []struct {
			Path                  string
			GOOS, GOARCH, Symbols []string
		} `json:"imports"`
	} `json:"ecosystem_specific"`
}

// parse validates a record. It also returns the top-level fields that must be replaced for
// govulncheck to read the record as this package does.
func parse(data []byte) (e *entry, replace map[string]any, err error) {
	var r osvRecord
	if err := json.Unmarshal(data, &r); err != nil {
		return nil, nil, jsonError(data, err)
	}
	if r.ID == "" {
		return nil, nil, errors.New(`the "id" field is missing`)
	}
	e = &entry{withdrawn: r.Withdrawn, Record: Record{
		ID: r.ID, Aliases: r.Aliases, Summary: r.Summary,
		Published: r.Published.UTC(), Modified: r.Modified.UTC(),
	}}
	if len(r.Affected) == 0 && r.Withdrawn == nil {
		return nil, nil, errors.New(`the "affected" list is missing or empty`)
	}
	replace = map[string]any{}
	var kept []json.RawMessage
	for i, raw := range r.Affected {
		out, err := e.addAffected(raw)
		if err != nil {
			return nil, nil, fmt.Errorf("affected[%d]: %w", i, err)
		}
		if out != nil {
			kept = append(kept, out)
		}
	}
	if len(kept) == 0 {
		return nil, nil, ErrOtherEcosystem
	}
	replace["affected"] = kept
	if !validID.MatchString(r.ID) {
		return nil, nil, fmt.Errorf("invalid id %q: use up to 128 letters, digits, dots, hyphens and underscores", short(r.ID))
	}
	if err := e.classify(&r, replace); err != nil {
		return nil, nil, err
	}
	return e, replace, nil
}

// classify sets what kind of record e is, and adds the fields that preserve this to replace.
func (e *entry) classify(r *osvRecord, replace map[string]any) error {
	if r.Database == nil {
		r.Database = []byte("{}") // govulncheck's text output requires the object
	}
	var db osvDatabase
	if err := json.Unmarshal(r.Database, &db); err != nil {
		return fmt.Errorf("database_specific: %w", jsonError(r.Database, err))
	}
	if db.ReviewStatus != "" && db.ReviewStatus != "REVIEWED" && db.ReviewStatus != "UNREVIEWED" {
		return fmt.Errorf("invalid review_status %q: use REVIEWED or UNREVIEWED", short(db.ReviewStatus))
	}
	if db.Summary != nil {
		e.Summary = *db.Summary
	}
	e.Reviewed = db.ReviewStatus != "UNREVIEWED" && db.GitHubReviewed != false
	e.fromGoDatabase = strings.HasPrefix(r.ID, "GO-")
	e.Malware = e.Malware || isMalwareID(r.ID) || slices.ContainsFunc(r.Aliases, isMalwareID) ||
		hasMalwareCWE(r.Database) || describesMalware(e.Summary, r.Details)

	marks := map[string]any{}
	if e.undated = r.Published.IsZero() && (r.Modified.IsZero() || db.Undated); e.undated {
		marks["ringmod_undated"] = true
	}
	// govulncheck needs a "fixed" event to end a range, and prints each one as a release.
	if ends := e.unreleasedEnds(); len(ends) > 0 {
		marks["ringmod_summary"] = e.Summary
		replace["summary"] = fmt.Sprintf("%s [No fix is confirmed at %s: the affected range ends there, but the module may have no such version.]",
			cmp.Or(e.Summary, short(r.Details), r.ID), short(strings.Join(ends, ", ")))
	}
	stored, err := replaceFields(r.Database, marks)
	replace["database_specific"] = json.RawMessage(stored)
	return err
}

// unreleasedEnds returns the upper bounds that are not known to be versions of their modules.
func (e *entry) unreleasedEnds() (ends []string) {
	for _, a := range e.affected {
		for _, i := range a.intervals {
			if i.to != "" && (!i.fixed || release(a.path, i.to, false) == "") {
				ends = append(ends, i.to)
			}
		}
	}
	return slices.Compact(ends)
}

// addAffected adds an element of the "affected" list and returns the form to store, or nil if the
// element belongs to another ecosystem.
func (e *entry) addAffected(raw json.RawMessage) (json.RawMessage, error) {
	var head struct {
		Package *struct{ Name, Ecosystem string } `json:"package"`
	}
	if err := json.Unmarshal(raw, &head); err != nil {
		return nil, jsonError(raw, err)
	}
	switch {
	case head.Package == nil: // a record about Git commits only
		return nil, nil
	case head.Package.Ecosystem == "":
		return nil, errors.New(`package.ecosystem is missing: set it to "Go"`)
	case !goEcosystem.MatchString(head.Package.Ecosystem):
		return nil, nil
	case !strings.EqualFold(head.Package.Ecosystem, "Go"):
		return nil, fmt.Errorf(`invalid package.ecosystem %q: set it to "Go"`, short(head.Package.Ecosystem))
	}
	path := head.Package.Name
	if module.CheckImportPath(path) != nil {
		return nil, fmt.Errorf("package.name %q is not a module path", short(path))
	}
	var a osvAffected
	if err := json.Unmarshal(raw, &a); err != nil {
		return nil, jsonError(raw, err)
	}
	intervals, rewrite, err := a.intervals()
	if err != nil {
		return nil, err
	}
	for n, i := range intervals {
		if beyondMajor(path, i.to) {
			intervals[n].to, intervals[n].fixed, rewrite = "", false, true
		}
	}
	e.Malware = e.Malware || hasMalwareCWE(a.Database)
	var packages []string
	for _, p := range a.Ecosystem.Imports {
		packages = append(packages, p.Path)
	}
	e.affected = append(e.affected, affected{path: path, intervals: intervals, packages: packages})
	if !slices.Contains(e.Modules, path) {
		e.Modules = append(e.Modules, path)
	}
	if len(e.Modules) > maxModules {
		return nil, fmt.Errorf("the record names more than %d modules", maxModules)
	}
	if rewrite {
		return replaceFields(raw, map[string]any{"ranges": semverRanges(intervals)})
	}
	return raw, nil
}

// replaceFields returns a JSON object in compact form, with some fields replaced and the rest kept.
func replaceFields(object []byte, replace map[string]any) ([]byte, error) {
	var old map[string]json.RawMessage
	if err := json.Unmarshal(object, &old); err != nil {
		return nil, err
	}
	fields := make(map[string]any, len(old))
	for name, value := range old {
		// encoding/json ignores letter case, so a replacement covers every spelling.
		if _, ok := replace[strings.ToLower(name)]; !ok {
			fields[name] = value
		}
	}
	maps.Copy(fields, replace)
	return json.Marshal(fields)
}

func jsonError(data []byte, err error) error {
	if e, ok := errors.AsType[*json.SyntaxError](err); ok {
		return fmt.Errorf("invalid JSON on line %d: %w", 1+bytes.Count(data[:min(int(e.Offset), len(data))], []byte("\n")), err)
	}
	if e, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		if e.Field == "" {
			return fmt.Errorf("expected one JSON object, found %s", short(e.Value))
		}
		return fmt.Errorf("field %q has the wrong type: %s", e.Field, short(e.Value))
	}
	if e, ok := errors.AsType[*time.ParseError](err); ok {
		return fmt.Errorf("invalid time %q: use the form 2006-01-02T15:04:05Z", short(e.Value))
	}
	return err
}

func short(text string) string { return textfmt.Line(text, 100) }
