package access

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/textfmt"
)

const (
	groupField  = "group="
	domainField = "domain="
)

// assignedClaims are the claims that a provider's users cannot choose for themselves.
var assignedClaims = []string{"sub", "oid", "roles", "groups", "groups_direct", "tid", "hd"}

// parseNames parses the value of group= or domain=. Group names may contain spaces and commas, which are percent-encoded.
func parseNames(field, list string, earlier []string) (names []string, _ error) {
	if earlier != nil {
		return nil, fmt.Errorf("duplicate %s: separate its values with commas", field)
	}
	for text := range strings.SplitSeq(list, ",") {
		name, err := url.PathUnescape(text)
		exact := err == nil && name != "" && !strings.ContainsAny(text, `*"'`)
		badDomain := field == domainField && strings.ContainsAny(name, "@/")
		if !exact || badDomain {
			return nil, fmt.Errorf("%s must list exact names, separated by commas, as in group=Go%%20Team,sre or domain=example.com", field)
		}
		names = append(names, name)
	}
	return names, nil
}

// checkPeople rejects a line that would accept everyone who can get an account at the provider.
func (t *trust) checkPeople() error {
	isAssigned := func(c condition) bool {
		// Auth0 reserves the plain names, and sends these claims as https://NAMESPACE/groups.
		namespaced := strings.Contains(c.claim, "://") && (path.Base(c.claim) == "groups" || path.Base(c.claim) == "roles")
		assigned := namespaced || c.claim == t.signIn.groupsClaim || slices.Contains(assignedClaims, c.claim)
		return assigned && !strings.Contains(strings.Join(c.values, ""), "*")
	}
	if t.groups == nil && t.domains == nil && !slices.ContainsFunc(t.conditions, isAssigned) {
		return errors.New("a line for people requires group=, domain= or an exact claim.roles= or claim.sub=, or everyone with an account would have access")
	}
	return nil
}

// refusal returns why a person is not in the line's groups or domains, or "".
func (t *trust) refusal(token *oidc.Token) string {
	if t.signIn == nil {
		return ""
	}
	claim := t.signIn.groupsClaim
	domain, groups := verifiedDomain(token), token.Values(claim)
	switch {
	case t.domains != nil && domain == "":
		return "no verified email address in a managed domain"
	case t.domains != nil && !slices.ContainsFunc(t.domains, func(d string) bool { return strings.ToLower(d) == domain }):
		return fmt.Sprintf("the email domain %q", claimText([]string{domain}))
	case t.groups == nil, slices.ContainsFunc(groups, func(g string) bool { return slices.Contains(t.groups, g) }):
		return ""
	case token.IsOmitted(claim), token.Value("hasgroups") == "true":
		return "too many groups for the provider to list (it must send only those assigned to the application)"
	case len(groups) == 0:
		return "no groups (the provider must add the " + claim + " claim to ID tokens)"
	default:
		return fmt.Sprintf("groups=%q", claimText(groups))
	}
}

// verifiedEmail returns the person's address if the provider vouches for it. Entra ID does so with xms_edov.
func verifiedEmail(token *oidc.Token) string {
	if token.Value("email_verified") != "true" && token.Value("xms_edov") != "true" {
		return ""
	}
	return token.Value("email")
}

// isAddressIncomplete reports whether a token has no address, or does not say whether it is verified.
func isAddressIncomplete(token *oidc.Token) bool {
	return token.Values("email") == nil || (token.Values("email_verified") == nil && token.Values("xms_edov") == nil)
}

// copyVerifiedAddress copies the address from UserInfo if that response itself calls it verified, and the token does not contradict it.
func copyVerifiedAddress(token, info *oidc.Token) {
	address := info.Value("email")
	verified := address != "" && info.Value("email_verified") == "true"
	sameAddress := token.Values("email") == nil || token.Value("email") == address
	denied := token.Value("email_verified") == "false" || token.Value("xms_edov") == "false"
	if verified && sameAddress && !denied {
		token.CopyClaim(info, "email")
		token.CopyClaim(info, "email_verified")
	}
}

// verifiedDomain returns the lower-case domain of verifiedEmail. Anyone who has ever received mail at
// an address can keep a personal Google account for it, so only hd shows that the company manages one.
func verifiedDomain(token *oidc.Token) string {
	_, domain, _ := strings.Cut(verifiedEmail(token), "@")
	if token.Issuer == oidc.Google && domain != "" {
		domain = token.Value("hd")
	}
	if strings.ContainsFunc(domain, func(c rune) bool { return c > '~' }) {
		// ToLower maps some non-ASCII letters to ASCII, such as the Kelvin sign (U+212A) to "k",
		// so a different domain could match an allowed one.
		return ""
	}
	return strings.ToLower(domain)
}

// personName returns a verified address, or else a user name with a tag of the account, because people can choose that name.
func personName(token *oidc.Token) string {
	if email := verifiedEmail(token); email != "" {
		return textfmt.Name(email)
	}
	subject := token.Value("sub")
	return textfmt.ReadableName(cmp.Or(token.Value("preferred_username"), subject)) + textfmt.Tag(token.Issuer, subject)
}
