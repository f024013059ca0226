package access

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/textfmt"
)

const (
	blockName = "block"
	// maxBlockable limits the values of one claim that a sign-in token carries for blocks, in bytes.
	maxBlockable = 128
)

// personalClaims are recorded in a sign-in token before any block names them, so that the first one does not invalidate all tokens.
var personalClaims = []string{"email", "preferred_username", "oid"}

var errBlockSyntax = errors.New("write 'block email=ADDRESS', 'block sub=SUBJECT' or 'block claim.NAME=VALUE', " +
	"with exact values that are separated by commas and no spaces")

// blockKey has either a subject or a lowercase address.
type blockKey struct{ subject, email string }

// isBlock tells such a line from a grant with the same name, whose third field has patterns.
func isBlock(fields []string) bool {
	if fields[0] != blockName || isTrust(fields[:min(len(fields), 2)]) { // later fields may start with claim. in both
		return false
	}
	if len(fields) < 3 {
		return true
	}
	_, err := parseSet(fields[2])
	return err != nil
}

func (t *table) addBlock(fields []string) error {
	if len(fields) == 1 {
		return errBlockSyntax
	}
	for _, field := range fields[1:] {
		name, list, _ := strings.Cut(field, "=")
		list = textfile.Unquote(list)
		values, err := parseNames(name, list, nil)
		if err != nil || strings.ContainsAny(list, foreignListSyntax) || strings.ContainsFunc(list, isInvisible) {
			return errBlockSyntax
		}
		for _, value := range values {
			isAddress := strings.Index(value, "@") > 0 && !strings.Contains(value, ":") // a reader name has a colon
			claim, isClaim := strings.CutPrefix(name, claimField)
			switch {
			case name == "sub":
				t.blocked[blockKey{subject: value}] = true
			case name == "email" && isAddress:
				t.blocked[blockKey{email: strings.ToLower(value)}] = true
				t.blocksAddresses = true
			case isClaim && isClaimName(claim):
				if t.blockedClaims[claim] == nil {
					t.blockedClaims[claim] = make(map[string]bool)
				}
				t.blockedClaims[claim][strings.ToLower(value)] = true
			default:
				return errBlockSyntax
			}
		}
	}
	return nil
}

func isClaimName(name string) bool {
	return name != "" && !strings.ContainsAny(name, foreignListSyntax+`,*$"'`) && !strings.ContainsFunc(name, isInvisible)
}

// checkBlocks refuses a blocked person or job. more, which may be nil, has values that the token lacks.
// The address need not be verified, and Entra ID may send it only as the user name.
func (t *table) checkBlocks(token *oidc.Token, more map[string][]string) error {
	matches := func(claim string, isBlocked func(lowercase string) bool) bool {
		return slices.ContainsFunc(slices.Concat(token.Values(claim), more[claim]), func(value string) bool { return isBlocked(strings.ToLower(value)) })
	}
	isBlockedAddress := func(address string) bool { return t.blocked[blockKey{email: address}] }
	blocked := t.blocked[blockKey{subject: token.Value("sub")}] || matches("email", isBlockedAddress) || matches("preferred_username", isBlockedAddress)
	for claim, values := range t.blockedClaims {
		blocked = blocked || matches(claim, func(value string) bool { return values[value] })
	}
	if blocked {
		return &cacheapi.Error{Reason: cacheapi.Denied, Text: "the proxy's operator has blocked " + personName(token)}
	}
	return nil
}

// missingForBlocks returns the claims that the blocks need, but that a token lacks.
func (t *table) missingForBlocks(token *oidc.Token) []string {
	return slices.DeleteFunc(t.claimsOfBlocks(), func(claim string) bool { return len(token.Values(claim)) > 0 })
}

// claimsOfBlocks returns the claims without which a person cannot be checked against the blocks.
func (t *table) claimsOfBlocks() []string {
	claims := slices.Sorted(maps.Keys(t.blockedClaims))
	if t.blocksAddresses && t.blockedClaims["email"] == nil {
		claims = append(claims, "email")
	}
	return claims
}

func uncheckedError(claim string) error {
	return fmt.Errorf("%w (%s): %s, or ask the proxy's operator to add the claim to ID tokens", oidc.ErrUnchecked, claim, oidc.LoginAdvice)
}

// blockDigest identifies the blocked values of a claim.
func (t *table) blockDigest(claim string) string {
	return textfmt.Tag(append([]string{claim}, slices.Sorted(maps.Keys(t.blockedClaims[claim]))...)...)
}

// blockableClaims returns the values that blocks may need, except those that selectClaims keeps. info is nil if UserInfo was
// not read. A claim without values is one that the provider does not have for the person.
func (t *table) blockableClaims(token, info *oidc.Token) map[string][]string {
	found := make(map[string][]string)
	for _, claim := range slices.Concat(personalClaims, t.claimsOfBlocks()) {
		values := token.Values(claim)
		if len(values) > 0 && slices.Contains(identityClaims, claim) {
			continue
		}
		if len(values) == 0 && info != nil {
			values = info.Values(claim)
		}
		isNeeded := claim == "email" || t.blockedClaims[claim] != nil
		if len(values) > 0 || (isNeeded && info != nil) {
			found[claim] = values
		}
	}
	return found
}

// compactBlockable replaces long lists, such as groups, with the digests of the blocks that they have passed.
func (t *table) compactBlockable(found map[string][]string) (blockable map[string][]string, cleared []string) {
	blockable = make(map[string][]string)
	for claim, values := range found {
		if len(strings.Join(values, `","`)) > maxBlockable && !slices.Contains(personalClaims, claim) {
			cleared = append(cleared, t.blockDigest(claim))
		} else {
			blockable[claim] = values
		}
	}
	return blockable, cleared
}

// checkSignInBlocks refuses a sign-in token if its person is blocked, or if it does not show that they are not.
func (s *state) checkSignInBlocks(token *oidc.Token, terms oidc.SignInTerms) error {
	if err := s.checkBlocks(token, terms.Blockable); err != nil {
		return err
	}
	for _, claim := range s.claimsOfBlocks() {
		_, recorded := terms.Blockable[claim]
		complete := slices.Contains(identityClaims, claim) && len(token.Values(claim)) > 0 // selectClaims drops values of other claims
		if !recorded && !complete && !slices.Contains(terms.Cleared, s.blockDigest(claim)) {
			return uncheckedError(claim)
		}
	}
	return nil
}

// checkIDTokenBlocks refuses an ID token if its holder is blocked, or is a person whom only an exchange can check.
// CI systems have no UserInfo, so their tokens are complete.
func (t *table) checkIDTokenBlocks(token *oidc.Token) error {
	if err := t.checkBlocks(token, nil); err != nil {
		return err
	}
	if missing := t.missingForBlocks(token); len(missing) > 0 && t.signIn.isClientOf(token) {
		return uncheckedError(missing[0])
	}
	return nil
}
