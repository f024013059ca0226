package access

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/textfmt"
)

const (
	issuerPrefix  = "oidc:"
	audienceField = "audience="
	claimField    = "claim."
)

// trust is a token file line that accepts OIDC tokens. Its patterns may have {claim} placeholders.
type trust struct {
	rule

	issuer, audience string
	conditions       []condition // all must hold
	sharesName       bool        // a line for another issuer has the same name

	// A line without an audience is for the people who sign in.
	signIn          *signIn
	groups, domains []string // one of each must match, unless nil
}

// condition requires a claim to have one of several values. A value that ends in * is a prefix.
type condition struct {
	claim  string
	values []string
}

// issuerLike matches a token field that looks like an OIDC issuer. Such a value is easy to guess,
// so it must never be taken as a static token, even if the rest of its line is missing.
var issuerLike = regexp.MustCompile(`(?i)^oidc[:=](https?://|[a-z0-9-]+(\.[a-z0-9-]+)*\.[a-z]+(/|$))`)

func isTrust(fields []string) bool {
	if len(fields) > 1 && issuerLike.MatchString(textfile.Unquote(fields[1])) {
		return true
	}
	return len(fields) > 3 && slices.ContainsFunc(fields[3:], func(f string) bool {
		return strings.HasPrefix(f, audienceField) || strings.HasPrefix(f, claimField)
	})
}

func parseIssuer(field string) (string, error) {
	issuer, ok := strings.CutPrefix(textfile.Unquote(field), issuerPrefix)
	if !ok {
		return "", errors.New("to trust an issuer, write oidc: and its URL as the second field, such as oidc:https://gitlab.com")
	}
	return issuer, oidc.CheckIssuer(issuer)
}

// parseTrust parses a line. people is the sign-in line above it, or nil.
func parseTrust(fields []string, people *signIn) (*trust, error) {
	issuer, err := parseIssuer(fields[1])
	if err != nil {
		return nil, err
	}
	if len(fields) < 3 || strings.Contains(fields[2], "=") {
		return nil, errors.New("the third field, after name and issuer, must list GOPRIVATE patterns, or * for all")
	}
	t := &trust{issuer: issuer, rule: rule{name: fields[0]}}
	if t.read, err = parseTemplate(fields[2]); err != nil {
		return nil, fmt.Errorf("the third field must list GOPRIVATE patterns: %w", err)
	}
	if t.read.Include == "" {
		return nil, errOnlyExclusions
	}
	for i, field := range fields[3:] {
		if err := t.addField(field, i+4); err != nil {
			return nil, err
		}
	}
	if t.audience == "" && people != nil && people.cli.Issuer == issuer {
		t.signIn = people
		return t, t.checkPeople()
	}
	return t, t.check()
}

func (t *trust) addField(field string, number int) (err error) {
	_, value, _ := strings.Cut(field, "=")
	switch value = textfile.Unquote(value); {
	case strings.HasPrefix(field, audienceField):
		if t.audience != "" {
			return errors.New("duplicate audience=: use one line for each audience")
		}
		t.audience = value
	case strings.HasPrefix(field, groupField):
		t.groups, err = parseNames(groupField, value, t.groups)
	case strings.HasPrefix(field, domainField):
		t.domains, err = parseNames(domainField, value, t.domains)
	case strings.HasPrefix(field, claimField):
		err = t.addCondition(strings.TrimPrefix(field, claimField))
	case isGrant(field):
		err = t.grant(field, parseTemplate)
	default:
		err = fmt.Errorf("field %d is unknown: only audience=, claim.NAME=, group=, domain=, publish=, expires= and admin may follow the module patterns", number)
	}
	return err
}

func (t *trust) addCondition(field string) error {
	claim, list, _ := strings.Cut(field, "=")
	c := condition{claim: claim}
	for value := range strings.SplitSeq(textfile.Unquote(list), ",") {
		switch {
		case claim == "" || value == "":
			return errors.New("a claim condition has an empty name or value: write claim.NAME=VALUE, with commas and no spaces between values")
		case strings.Contains(strings.TrimSuffix(value, "*"), "*"):
			return fmt.Errorf("claim.%s: * is allowed only at the end of a value", claim)
		}
		c.values = append(c.values, value)
	}
	if slices.ContainsFunc(t.conditions, func(other condition) bool { return other.claim == claim }) {
		return fmt.Errorf("duplicate claim.%s: separate its values with commas", claim)
	}
	t.conditions = append(t.conditions, c)
	return nil
}

// check rejects a line that would accept tokens meant for other services, or tokens of the issuer's
// other customers.
func (t *trust) check() error {
	if t.groups != nil || t.domains != nil {
		return fmt.Errorf("group= and domain= are for people: put 'sign-in oidc:%s client=ID' above this line, and omit audience=", t.issuer)
	}
	if t.audience == "" || strings.ContainsAny(t.audience, "*,") {
		return errors.New("an issuer requires one exact audience: add audience= with the gateway's URL")
	}
	err := fmt.Errorf("an issuer requires an owner or project claim, or all of its customers would have access: add %s or claim.sub=SUBJECT", ownerExamples())
	for _, c := range t.conditions {
		if isOwnerClaim, _ := identifiesOwner(c.claim, ""); !isOwnerClaim {
			continue
		}
		i := slices.IndexFunc(c.values, func(value string) bool {
			_, ok := identifiesOwner(c.claim, value)
			return !ok
		})
		if i < 0 {
			return nil
		}
		err = fmt.Errorf("claim.%s=%s also matches other customers of the issuer: use an exact value, or * only after the owner in a path, as in claim.repository=acme/*", c.claim, c.values[i])
	}
	return err
}

// hasAudience reports whether the token is meant for this line, and returns an audience that would be.
func (t *trust) hasAudience(token *oidc.Token) (want string, ok bool) {
	if s := t.signIn; s != nil {
		return s.cli.ID, s.isClientOf(token)
	}
	return t.audience, slices.Contains(token.Audience, t.audience)
}

// nameOf returns the name of the token's client in logs and download records.
func (t *trust) nameOf(token *oidc.Token) string {
	if t.signIn != nil {
		return t.name + ":" + personName(token)
	}
	name := readerName(token)
	if t.sharesName {
		return t.name + ":" + textfmt.ReadableName(name) + textfmt.Tag(token.Issuer, name)
	}
	return t.name + ":" + textfmt.Name(name)
}

// unmet describes the first claim that does not meet its condition, or returns "".
func (t *trust) unmet(token *oidc.Token) string {
	for _, c := range t.conditions {
		if !slices.ContainsFunc(token.Values(c.claim), c.accepts) {
			return fmt.Sprintf("%s=%q", c.claim, claimText(token.Values(c.claim)))
		}
	}
	return t.refusal(token)
}

func (c condition) accepts(got string) bool {
	return slices.ContainsFunc(c.values, func(want string) bool {
		prefix, wildcard := strings.CutSuffix(want, "*")
		return got == want || (wildcard && strings.HasPrefix(got, prefix))
	})
}
