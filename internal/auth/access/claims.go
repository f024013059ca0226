package access

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/auth/oidc"
)

// identityClaims are in every sign-in token. They decide the client, the reader name, domain= and blocks.
var identityClaims = []string{"iss", "aud", "azp", "sub", "email", "email_verified", "xms_edov", "hd", "preferred_username"}

// placeholders returns the claims in the line's patterns.
func (t *trust) placeholders() (claims []string) {
	for _, name := range placeholder.FindAllString(t.read.Include+","+t.publish.Include, -1) {
		claims = append(claims, strings.Trim(name, "{}"))
	}
	return claims
}

func (t *trust) usesGroups() bool {
	return t.groups != nil || slices.ContainsFunc(t.conditions, func(c condition) bool { return c.claim == t.signIn.groupsClaim })
}

func (t *trust) usesAddress() bool {
	return t.domains != nil || slices.ContainsFunc(t.conditions, func(c condition) bool { return c.claim == "email" || c.claim == "email_verified" })
}

// selectClaims returns the part of an ID token for which the lines for people decide as for the whole token.
// No other file grants more for that part than for the whole.
func (t *table) selectClaims(token *oidc.Token) map[string][]string {
	kept := make(map[string][]string)
	keepFirst := func(claim string, accepts func(string) bool) {
		values := token.Values(claim)
		if i := slices.IndexFunc(values, accepts); i >= 0 && !slices.ContainsFunc(kept[claim], accepts) {
			kept[claim] = append(kept[claim], values[i])
		}
	}
	for _, claim := range identityClaims {
		if values := token.Values(claim); values != nil {
			kept[claim] = values
		}
	}
	for _, line := range t.people {
		keepFirst(t.signIn.groupsClaim, func(group string) bool { return slices.Contains(line.groups, group) })
		for _, c := range line.conditions {
			keepFirst(c.claim, c.accepts)
		}
		for _, claim := range line.placeholders() {
			if values := token.Values(claim); len(values) == 1 {
				kept[claim] = values
			}
		}
	}
	for claim, values := range kept {
		if len(values) == 1 && len(token.Values(claim)) > 1 {
			kept[claim] = append(values, "") // a list must not become a single value, which would fill a placeholder
		}
	}
	return kept
}

// selection identifies the inputs of selectClaims. A token with another selection may lack a claim that would grant access.
func (t *table) selection() string {
	var uses []string
	for _, line := range t.people {
		uses = append(uses, line.placeholders()...)
		if line.groups != nil {
			uses = append(uses, fmt.Sprintf("group %s %q", t.signIn.groupsClaim, slices.Sorted(slices.Values(line.groups))))
		}
		for _, c := range line.conditions {
			if !slices.Contains(identityClaims, c.claim) {
				uses = append(uses, fmt.Sprintf("claim %s %q", c.claim, slices.Sorted(slices.Values(c.values))))
			}
		}
	}
	slices.Sort(uses)
	return fmt.Sprintf("%.4x", sha256.Sum256([]byte(strings.Join(slices.Compact(uses), "\n"))))
}
