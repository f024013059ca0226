package access

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/cacheapi"
)

var errNotIDToken = errors.New("a sign-in token cannot be exchanged or extended: " + oidc.LoginAdvice)

// Exchange returns a sign-in token for a person's ID token. The error is oidc.ErrNoExchange, a *cacheapi.Error with the
// reason Denied or Busy, or else the reason why the credentials are invalid.
func (l *List) Exchange(ctx context.Context, req oidc.ExchangeRequest) (resp oidc.ExchangeResponse, _ error) {
	s := l.current(ctx)
	key := s.settings.SigningKey()
	switch {
	case oidc.IsSignInToken(req.IDToken):
		return resp, errNotIDToken
	case key == nil || s.signIn == nil:
		return resp, oidc.ErrNoExchange
	}
	token, err := l.verifier.Verify(ctx, req.IDToken, []string{s.signIn.cli.Issuer})
	if err != nil {
		return resp, retryable(err)
	}
	person, err := l.admit(ctx, s.table, token, req.AccessToken)
	if err != nil {
		return resp, err
	}
	terms := oidc.SignInTerms{KeyID: key.GetId(), ReadOnly: req.ReadOnly, Issued: time.Now().Truncate(time.Second), Expiry: token.Expiry, IDExpiry: token.Expiry}
	terms.Blockable, terms.Cleared = s.compactBlockable(person.blockable)
	if person.complete {
		terms.Selection = s.signIn.selection
	}
	if req.LifetimeSeconds > 0 {
		seconds := min(req.LifetimeSeconds, int(maxExtension.Seconds()))
		terms.Expiry = terms.Issued.Add(time.Duration(seconds) * time.Second)
	}
	terms.Expiry = earlier(s.signIn.expiryOf(terms), keyExpiry(key)).Truncate(time.Second)
	raw, err := oidc.NewSignInToken(s.selectClaims(token), terms, key.GetSecret())
	if err != nil {
		return resp, &cacheapi.Error{Reason: cacheapi.Busy, Text: "cannot sign the token: " + err.Error()}
	}
	l.cfg.OIDC.Logger.InfoContext(ctx, "issued a sign-in token", "reader", person.name, "issuer", token.Issuer,
		"subject", claimText(token.Values("sub")), "read_only", req.ReadOnly, "expires", terms.Expiry.UTC())
	return oidc.ExchangeResponse{Token: raw, Expiry: terms.Expiry.UTC(), Reader: person.name}, nil
}

// admission describes a person whom a line accepts.
type admission struct {
	name string
	// complete is false if UserInfo failed, and its claims might have matched another line.
	complete  bool
	blockable map[string][]string // see table.blockableClaims
}

// admit completes a verified ID token from UserInfo, and matches it against the blocks and the lines for people.
func (l *List) admit(ctx context.Context, t *table, token *oidc.Token, accessToken string) (admission, error) {
	if !t.signIn.isClientOf(token) {
		return admission{}, oidc.ErrAudience
	}
	if err := t.checkBlocks(token, nil); err != nil {
		return admission{}, err
	}
	lacksGroups := len(token.Values(t.signIn.groupsClaim)) == 0 && slices.ContainsFunc(t.people, (*trust).usesGroups)
	lacksAddress := isAddressIncomplete(token)
	missing := t.missingForBlocks(token)
	var info *oidc.Token
	var infoErr error
	if accessToken != "" && (lacksGroups || lacksAddress || len(missing) > 0) {
		if info, infoErr = l.verifier.UserInfo(ctx, token, accessToken); infoErr != nil {
			l.cfg.OIDC.Logger.WarnContext(ctx, "cannot read a person's claims from UserInfo", "issuer", token.Issuer, "err", infoErr)
		}
	}
	if info == nil && len(missing) > 0 {
		return admission{}, cmp.Or(retryable(infoErr), uncheckedError(missing[0]))
	}
	// Other claims of UserInfo, which people can often edit, stay out of the token, so that they satisfy no condition.
	if info != nil && lacksGroups {
		token.CopyClaim(info, t.signIn.groupsClaim)
	}
	if info != nil && lacksAddress {
		copyVerifiedAddress(token, info)
	}
	blockable := t.blockableClaims(token, info)
	if err := cmp.Or(t.checkBlocks(token, blockable), l.checkAbsent(ctx, t, token, blockable)); err != nil {
		return admission{}, err
	}
	mightGrantMore := lacksGroups || (lacksAddress && slices.ContainsFunc(t.people, (*trust).usesAddress))
	if !mightGrantMore {
		infoErr = nil
	}
	id, err := t.match(token, t.people)
	if err == nil {
		return admission{name: id[0].name, complete: infoErr == nil, blockable: blockable}, nil
	}
	if other, _ := t.match(token, t.trusts); other != nil { // a line with audience= accepts only the ID token itself
		return admission{}, oidc.ErrNoExchange
	}
	return admission{}, cmp.Or(retryable(infoErr), err)
}

// checkAbsent handles the claims of blocks for which the provider has sent no value. It refuses a person whose values
// were left out for their number, and otherwise warns once, because the name of the claim may be wrong.
func (l *List) checkAbsent(ctx context.Context, t *table, token *oidc.Token, blockable map[string][]string) error {
	for _, claim := range t.missingForBlocks(token) {
		if len(blockable[claim]) > 0 {
			continue
		}
		if token.IsOmitted(claim) || (claim == t.signIn.groupsClaim && token.Value("hasgroups") == "true") {
			return &cacheapi.Error{Reason: cacheapi.Denied, Text: "the token file blocks by the claim " + claim + ", which is too long for the provider to send"}
		}
		if claim == "email" && t.blockedClaims[claim] == nil && strings.Contains(token.Value("preferred_username"), "@") {
			continue
		}
		if _, logged := t.absentClaims.LoadOrStore(claim, true); !logged {
			l.cfg.OIDC.Logger.WarnContext(ctx, "a block cannot match a person who lacks its claim: check the claim's name, or block by sub=",
				"claim", claim, "issuer", token.Issuer, "subject", claimText(token.Values("sub")))
		}
	}
	return nil
}
