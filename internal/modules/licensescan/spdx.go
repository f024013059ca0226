package licensescan

import (
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode"

	"github.com/github/go-spdx/v2/spdxexp/spdxlicenses"
)

// refPrefix starts the identifiers that are not on the SPDX list.
const refPrefix = "LicenseRef-"

var refID = regexp.MustCompile(`^` + refPrefix + `[A-Za-z0-9.-]{1,100}$`)

// canonical maps lower-case families to the spelling that Scan reports.
var canonical = sync.OnceValue(func() map[string]string {
	all := map[string]string{}
	for _, id := range slices.Concat(spdxlicenses.GetLicenses(), spdxlicenses.GetDeprecated(), IDs()) {
		all[strings.ToLower(Family(id))] = Family(id)
	}
	all["bsd-2-clause-freebsd"], all["bsd-2-clause-netbsd"] = "BSD-2-Clause-Views", "BSD-2-Clause" // deprecated names
	return all
})

// Canonical returns the family of an identifier in any letter case, or "" if it is unknown.
func Canonical(id string) string {
	if refID.MatchString(id) {
		return id
	}
	return canonical()[Family(strings.TrimSuffix(strings.ToLower(id), "+"))]
}

// IsException reports whether id can follow WITH in an SPDX expression.
func IsException(id string) bool {
	return slices.ContainsFunc(spdxlicenses.GetExceptions(), func(known string) bool { return strings.EqualFold(known, id) })
}

// Words returns the identifiers and operators of an SPDX expression.
func Words(expression string) []string {
	return strings.FieldsFunc(expression, func(r rune) bool { return r == '(' || r == ')' || unicode.IsSpace(r) })
}

// Allows reports whether a list of families includes id. BSD-2-Clause-Views adds only a disclaimer to BSD-2-Clause.
func Allows(families []string, id string) bool {
	return slices.Contains(families, Family(id)) || id == "BSD-2-Clause-Views" && slices.Contains(families, "BSD-2-Clause")
}
