package access

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/oidc"
)

var errNotIDToken = errors.New("a sign-in token cannot be exchanged or extended: run 'ringmod login'")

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
	id, complete, err := l.admit(ctx, s.table, token, req.AccessToken)
	if err != nil {
		return resp, err
	}
	terms := oidc.SignInTerms{KeyID: key.GetId(), ReadOnly: req.ReadOnly, Issued: time.Now().Truncate(time.Second), Expiry: token.Expiry, IDExpiry: token.Expiry}
	if complete {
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
	l.cfg.OIDC.Logger.InfoContext(ctx, "issued a sign-in token", "reader", id[0].name, "issuer", token.Issuer,
		"subject", claimText(token.Values("sub")), "read_only", req.ReadOnly, "expires", terms.Expiry.UTC())
	return oidc.ExchangeResponse{Token: raw, Expiry: terms.Expiry.UTC(), Reader: id[0].name}, nil
}

// admit adds any missing groups to a verified ID token, and matches it against the lines for people.
// complete is false if the groups could not be read, but a line accepts the person without them.
func (l *List) admit(ctx context.Context, t *table, token *oidc.Token, accessToken string) (_ identity, complete bool, _ error) {
	if !t.signIn.isClientOf(token) {
		return nil, false, oidc.ErrAudience
	}
	if err := t.checkBlocks(token); err != nil {
		return nil, false, err
	}
	var infoErr error
	lacksGroups := len(token.Values(t.signIn.groupsClaim)) == 0 && slices.ContainsFunc(t.people, (*trust).usesGroups)
	if lacksGroups && accessToken != "" {
		if infoErr = l.verifier.AddUserInfo(ctx, token, accessToken, t.signIn.groupsClaim); infoErr != nil {
			l.cfg.OIDC.Logger.WarnContext(ctx, "cannot read a person's groups", "issuer", token.Issuer, "err", infoErr)
		}
	}
	id, err := t.match(token, t.people)
	if err == nil {
		return id, infoErr == nil, nil
	}
	if other, _ := t.match(token, t.trusts); other != nil { // a line with audience= accepts only the ID token itself
		return nil, false, oidc.ErrNoExchange
	}
	return nil, false, cmp.Or(retryable(infoErr), err)
}
