package policy

import (
	"errors"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/modules/licensescan"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func licensed(ids ...string) *ringmodv1.Licenses {
	return &ringmodv1.Licenses{Status: licensescan.Recognized, Ids: ids, Files: []*ringmodv1.LicenseFile{{Name: "a/COPYING", Ids: ids, Recognized: true}}}
}

func TestLicenseDecisions(t *testing.T) {
	t.Parallel()
	const (
		permissive = `{modules: "*", licenses: [mit, "ISC, GPL-2.0-or-later"]}`
		strict     = `{modules: "*", licenses: MIT, dry-run: true}`
		exception  = "\nexceptions: [{modules: a.com/m, reason: X, expires: 2030-02-01"
	)
	unrecognized := &ringmodv1.Licenses{Status: licensescan.Unrecognized, Files: []*ringmodv1.LicenseFile{{Name: "LICENSE", Ids: []string{"MIT"}}}}
	for name, tt := range map[string]struct {
		rules, path string
		facts       Facts
		found       *ringmodv1.Licenses
		want        string
	}{
		"listed":                    {rules: permissive + "]", found: licensed("ISC", "MIT"), want: "allowed"},
		"same family":               {rules: permissive + "]", found: licensed("GPL-2.0", "GPL-2.0-only"), want: "allowed"},
		"one of two unlisted":       {rules: permissive + "]", found: licensed("GPL-3.0", "MIT"), want: "denied"},
		"none":                      {rules: permissive + "]", found: &ringmodv1.Licenses{Status: licensescan.None}, want: "denied"},
		"listed with other text":    {rules: permissive + "]", found: unrecognized, want: "denied"},
		"unknown text":              {rules: permissive + "]", found: &ringmodv1.Licenses{Status: licensescan.Unrecognized, Files: []*ringmodv1.LicenseFile{{Name: "LICENSE"}}}, want: "denied"},
		"failed":                    {rules: permissive + "]", found: licensescan.Failure("x"), want: "denied"},
		"pending":                   {rules: permissive + "]", found: &ringmodv1.Licenses{Status: licensescan.Pending}, want: "denied"},
		"no result":                 {rules: permissive + "]", want: "denied"},
		"security fix":              {rules: permissive + "]", facts: Facts{Fix: true}, found: licensed("GPL-3.0"), want: "denied"},
		"allow is another property": {rules: "{modules: a.com/m, allow: true}, " + permissive + "]", found: licensed("GPL-3.0"), want: "denied"},
		"any":                       {rules: "{modules: a.com/m, licenses: any}, " + permissive + "]", want: "allowed"},
		"any is not for aliases":    {rules: "{modules: a.com/m, licenses: any}, " + permissive + "]", path: "a.com/M", want: "denied"},
		"private":                   {rules: permissive + "]", facts: Facts{Private: true}, want: "allowed"},
		"private and named":         {rules: "{modules: a.com, licenses: MIT}]", facts: Facts{Private: true}, want: "denied"},
		"toolchain":                 {rules: permissive + "]", path: toolchainModule, want: "allowed"},
		"dry run":                   {rules: strict + ", " + permissive + "]", found: licensed("ISC"), want: "dry run"},
		"dry run hides nothing":     {rules: strict + ", " + permissive + "]", found: licensed("GPL-3.0"), want: "denied"},
		"after another dry run":     {rules: "{modules: a.com, deny: X, dry-run: true}, " + permissive + "]", want: "denied"},
		"exception":                 {rules: permissive + "]" + exception + "}]", found: licensescan.Failure("x"), want: "exception"},
		"exception for an advisory": {rules: permissive + "]" + exception + ", advisories: GO-2030-1}]", want: "denied"},
	} {
		if tt.facts.Now = now; tt.path == "" {
			tt.path = "a.com/m"
		}
		m := mustParse(t, "rules: ["+tt.rules).For(tt.path)
		d := m.DecideLicenses("v1.0.0", tt.facts, m.Decide("v1.0.0", tt.facts), tt.found)
		got := "allowed"
		switch {
		case d.Denied:
			got = "denied"
		case d.DryRun:
			got = "dry run"
		case d.Exception != "" && d.Recheck.Equal(d.Expires):
			got = "exception"
		}
		if _, enforced := m.NeedsLicenses("v1.0.0", tt.facts); got != tt.want || d.Denied && !enforced || got != "allowed" && (d.Kind != License || d.Licenses != tt.found.GetStatus()) {
			t.Errorf("%s: got %s, enforced %v, %+v; want %s", name, got, enforced, d, tt.want)
		}
	}
}

func TestLicenseDenialNamesTheLicenseAndItsFileWithinTheLimit(t *testing.T) {
	t.Parallel()
	found := licensed("AGPL-3.0", "MIT")
	for range 100 {
		found.Files = append(found.Files, &ringmodv1.LicenseFile{Name: strings.Repeat("\x1b\nx", 300)})
	}
	m := module.Version{Path: "a.com/" + strings.Repeat("m", 200), Version: "v1.0.0"}
	got := mustParse(t, `rules: [{modules: "*", licenses: MIT}]`).For(m.Path).DecideLicenses(m.Version, Facts{}, Decision{}, found).Message(m)
	if !strings.Contains(got, "AGPL-3.0 in a/COPYING") || strings.Contains(got, "MIT") || strings.Contains(got, "\x1b") || len(got) > maxMessage {
		t.Errorf("got %d bytes: %q", len(got), got)
	}
}

func TestUnknownLicenseIsAnErrorWithASuggestion(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]string{
		"Apache2": "Apache-2.0?", "Apache License 2.0": "Apache-2.0?", "Apahce-2.0": "Apache-2.0?", "apache": "Apache-2.0?", "BSD3": "BSD-3-Clause?",
		"BSD": "BSD-3-Clause?", "GPLv3": "GPL-3.0?", "MTI": "MIT?", "MIT License": "MIT?", "Unlicence": "Unlicense?", "BUSL1.1": "BUSL-1.1?",
		`"!GPL-3.0"`: "allowed", "BSL-1.1": "BUSL-1.1?", "FSL-1.1-Apache-2.0": "FSL-1.1-ALv2?",
		"MIT OR GPL-2.0": "alone", "LLVM-exception": "modifies", "Proprietary": "such as", "[MIT, any]": "any", "[]": "empty", `"MIT,"`: "such as",
	} {
		_, err := Parse([]byte("rules:\n- modules: a.com\n  licenses: " + value))
		if e, ok := errors.AsType[*Error](err); !ok || e.Line != 3 || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q in line 3", value, err, want)
		}
	}
}

func TestDigestCoversLicensesAndIsOtherwiseThatOfOlderReleases(t *testing.T) {
	t.Parallel()
	digest := func(keys string) string { return mustParse(t, "rules: [{modules: a.com, "+keys+"}]").Digest() }
	if got := digest("deny: X"); got != "60d24b2365057feb" {
		t.Errorf("got %s, so gateways would disagree during an upgrade", got)
	}
	if digest("licenses: [MIT, ISC]") != digest("licenses: [isc, MIT]") || digest("licenses: MIT") == digest("licenses: ISC") || digest("deny: X, licenses: any") == digest("deny: X") {
		t.Error("the digest does not follow the set of licenses")
	}
}

func TestChoicesReviewedTextsAndExpressionsAreAllowed(t *testing.T) {
	t.Parallel()
	rules := mustParse(t, `rules: [{modules: "*", licenses: ["(MIT OR BSD-2-Clause)", Apache-2.0 WITH LLVM-exception, Python-2.0.1, LicenseRef-01]}]`)
	for file, denied := range map[*ringmodv1.LicenseFile]bool{
		{Ids: []string{"GPL-2.0", "MIT"}, Recognized: true, Choice: true}:     false,
		{Ids: []string{"GPL-2.0", "ISC"}, Recognized: true, Choice: true}:     true,
		{Ids: []string{"Apache-2.0", "BSD-2-Clause-Views"}, Recognized: true}: false,
		{Ref: "LicenseRef-01"}: false,
		{Ref: "LicenseRef-02"}: true,
	} {
		found := &ringmodv1.Licenses{Status: licensescan.Recognized, Files: []*ringmodv1.LicenseFile{file}}
		if d := rules.For("a.com/m").DecideLicenses("v1.0.0", Facts{}, Decision{}, found); d.Denied != denied {
			t.Errorf("%v: got %+v", file, d)
		}
	}
}

func TestDryRunForLicensesLiftsNoDenial(t *testing.T) {
	t.Parallel()
	m := mustParse(t, file(`modules: a.com, licenses: MIT, dry-run: true`)).For("a.com/m")
	prior := Decision{Denied: true, Kind: Deny}
	if got := m.DecideLicenses("v1.0.0", Facts{}, prior, licensed("ISC")); got != prior {
		t.Errorf("got %+v", got)
	}
	m = mustParse(t, file(`modules: a.com, licenses: any, dry-run: true`, `modules: "*", licenses: MIT`)).For("a.com/m")
	if needed, enforced := m.NeedsLicenses("v1.0.0", Facts{}); !needed || !enforced {
		t.Errorf("NeedsLicenses = %v, %v", needed, enforced)
	}
}
