package policy

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// LicenseQuery asks for the licenses of a version.
type LicenseQuery struct {
	Path, Version string
	// CachedOnly forbids upstream requests.
	CachedOnly bool
	// Peek reads only a zip that a node stores, and does not count as a use.
	Peek bool
	// H1 is the hash of the zip if the gateway has it in memory.
	H1 string
	// NoWait yields a pending result instead of waiting for a node. The lookup continues.
	NoWait bool
}

// UsesLicenses reports whether any rule restricts licenses.
func (r *Rules) UsesLicenses() bool { return r.restricts(licenses) }

// NeedsLicenses reports whether a rule restricts the licenses of a version, and whether they can
// cause a denial now. They cannot under a dry run or an exception.
func (m Module) NeedsLicenses(version string, f Facts) (needed, enforced bool) {
	e := m.evaluation(version, f)
	enforced = e.restriction(licenses, false) != nil
	return enforced || e.restriction(licenses, true) != nil, enforced && e.except(Decision{Denied: true}, nil).Denied
}

// DecideLicenses adds the effect of the license rules to prior, the result of [Module.Decide]. It is
// a separate step because the licenses are known only from the zip.
func (m Module) DecideLicenses(version string, f Facts, prior Decision, found *ringmodv1.Licenses) Decision {
	if prior.Denied {
		return prior
	}
	e := m.evaluation(version, f)
	e.recheck = prior.Recheck
	result := prior
	d := e.licensed(found, false)
	dry := e.licensed(found, true)
	switch {
	case d.Denied:
		result = d
	case dry.Denied && !prior.DryRun:
		result = dry
		result.Denied, result.DryRun = false, true
	case prior.Kind == 0:
		result = d
	}
	result.Recheck = e.recheck
	return result
}

func (e *evaluation) licensed(found *ringmodv1.Licenses, dryRun bool) Decision {
	r := e.restriction(licenses, dryRun)
	if r == nil {
		return Decision{}
	}
	reason := r.objection(found)
	if reason == "" {
		return Decision{}
	}
	d := r.denial(License, reason)
	d.Licenses = found.GetStatus()
	return e.except(d, nil)
}

// objection returns why the rule refuses a version with these licenses, or "".
func (r *rule) objection(found *ringmodv1.Licenses) string {
	var unlisted, unrecognized, refs []string
	for _, f := range found.GetFiles() {
		name := textfmt.Line(f.GetName(), 100)
		ids := slices.DeleteFunc(slices.Clone(f.GetIds()), func(id string) bool { return licensescan.Allows(r.licenses, id) })
		if f.GetRef() != "" && !licensescan.Allows(r.licenses, f.GetRef()) {
			refs = append(refs, textfmt.Line(f.GetRef(), 100))
		}
		switch {
		case f.GetChoice() && len(ids) < len(f.GetIds()), licensescan.Allows(r.licenses, f.GetRef()):
		case f.GetChoice():
			unlisted = append(unlisted, strings.Join(ids, " or ")+" in "+name)
		case f.GetRecognized() && len(ids) > 0:
			unlisted = append(unlisted, strings.Join(ids, " and ")+" in "+name)
		case !f.GetRecognized() && len(f.GetIds()) > 0:
			unrecognized = append(unrecognized, name+" ("+strings.Join(f.GetIds(), ", ")+" and other text)")
		case !f.GetRecognized():
			unrecognized = append(unrecognized, name)
		}
	}
	var reasons []string
	switch status := found.GetStatus(); {
	case status == licensescan.None:
		reasons = append(reasons, "It has no license file in its root directory.")
	case status == licensescan.Pending:
		reasons = append(reasons, "Its licenses are still being detected.")
	case !licensescan.IsFinal(status):
		reasons = append(reasons, "License detection failed: "+textfmt.Line(found.GetFailure(), 200)+".")
	}
	if len(unlisted) > 0 {
		reasons = append(reasons, "License not allowed: "+firstFew(unlisted)+".")
	}
	if len(unrecognized) > 0 {
		reasons = append(reasons, "License not recognized: "+firstFew(unrecognized)+".")
	}
	if len(refs) > 0 {
		reasons = append(reasons, "To accept that exact text, add "+firstFew(refs)+" to the rule.")
	}
	return strings.Join(reasons, " ")
}

func firstFew(items []string) string {
	const few = 3
	if len(items) > few {
		return fmt.Sprintf("%s and %d more", strings.Join(items[:few], ", "), len(items)-few)
	}
	return strings.Join(items, ", ")
}

// LicensesUnknown reports whether the decision is due to a detection that failed or has not
// finished, so that it may be different when repeated.
func (d Decision) LicensesUnknown() bool {
	return d.Kind == License && !licensescan.IsFinal(d.Licenses)
}

// AreLicensesUnknown is like [Decision.LicensesUnknown], for a decision in an API response.
func AreLicensesUnknown(d *ringmodv1.PolicyDecision) bool {
	return d.GetKind() == License.String() && !licensescan.IsFinal(d.GetLicenseStatus())
}

// addLicenses parses a value of the key licenses: identifiers or expressions, separated by commas, or "any".
func (r *rule) addLicenses(list string) error {
	for text := range strings.SplitSeq(list, ",") {
		text, want := strings.TrimSpace(text), restrict
		if strings.EqualFold(text, "any") {
			want = permit
		} else if err := r.addExpression(text); err != nil {
			return err
		}
		if r.effects[licenses] != unset && r.effects[licenses] != want {
			return errors.New("any allows every license: remove it or the identifiers")
		}
		r.effects[licenses] = want
	}
	return nil
}

var spdxOperator = regexp.MustCompile(`(?i) (and|or) `)

// addExpression allows each license that an SPDX expression names. It refuses expressions for which that would
// allow a copyleft license that their author may not have meant to allow alone.
func (r *rule) addExpression(text string) error {
	if strings.Count(text, "(") != strings.Count(text, ")") {
		return fmt.Errorf("%s has unbalanced parentheses", quote(text))
	}
	terms := spdxOperator.Split(strings.Join(licensescan.Words(text), " "), -1)
	for _, term := range terms {
		words := strings.Fields(term)
		excepted := len(words) == 3 && strings.EqualFold(words[1], "with") && licensescan.IsException(words[2])
		if excepted {
			term = words[0]
		}
		id, err := parseLicense(term)
		if err != nil {
			return err
		}
		if strings.Contains(id, "GPL") && (excepted || len(terms) > 1) {
			return fmt.Errorf("%s would also allow %s alone: list only the licenses that you accept without a condition", quote(text), id)
		}
		if i, found := slices.BinarySearch(r.licenses, id); !found {
			r.licenses = slices.Insert(r.licenses, i, id)
		}
	}
	return nil
}

// parseLicense returns the family of an identifier in any letter case.
func parseLicense(text string) (string, error) {
	if id := licensescan.Canonical(text); id != "" {
		return id, nil
	}
	if strings.HasPrefix(text, "!") {
		return "", fmt.Errorf("%s: exclusions are not supported: list the licenses that are allowed", quote(text))
	}
	if licensescan.IsException(text) {
		return "", fmt.Errorf("%s is an exception: list only the license that it modifies", quote(text))
	}
	const unknown = "%s is not the SPDX identifier of a license%s"
	if near := nearLicense(text, licensescan.IDs()); near != "" {
		return "", fmt.Errorf(unknown, quote(text), settings.DidYouMean(near))
	}
	return "", fmt.Errorf(unknown, quote(text), ": write one such as MIT or Apache-2.0, or any")
}

// nearLicense returns the identifier that text probably means, or "".
func nearLicense(text string, ids []string) string {
	squeeze := strings.NewReplacer("license", "", "licence", "", "version", "", "clause", "", ".0", "", "-", "", "_", "", " ", "", "v", "")
	short := squeeze.Replace(strings.ToLower(textfmt.Line(text, 80)))
	if id := map[string]string{"bsl1.1": "BUSL-1.1", "fsl1.1apache2": "FSL-1.1-ALv2"}[short]; id != "" { // former and informal names
		return id
	}
	common := []string{"MIT", "Apache-2.0", "BSD-3-Clause", "BSD-2-Clause", "ISC", "MPL-2.0", "GPL-3.0", "LGPL-3.0", "AGPL-3.0", "Unlicense", "CC0-1.0"}
	if i := slices.IndexFunc(ids, func(id string) bool { return squeeze.Replace(strings.ToLower(id)) == short }); i >= 0 {
		return ids[i]
	}
	if i := slices.IndexFunc(common, func(id string) bool { return strings.HasPrefix(squeeze.Replace(strings.ToLower(id)), short) }); i >= 0 && len(short) >= 3 {
		return common[i]
	}
	for _, candidates := range [][]string{common, ids} {
		lower := strings.Split(strings.ToLower(strings.Join(candidates, " ")), " ")
		if i := slices.Index(lower, settings.Typo(textfmt.Line(text, 80), lower)); i >= 0 {
			return candidates[i]
		}
	}
	return ""
}
