package access

import (
	"context"
	"errors"
	"time"

	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/controlplane/gatewayconfig"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

var (
	errOutdated    = errors.New("the sign-in token may lack groups or claims that the token file uses: " + oidc.LoginAdvice)
	errOtherClient = errors.New("the sign-in token is for a provider or client that this gateway does not use: " + oidc.LoginAdvice)
	errReadOnly    = &cacheapi.Error{Reason: cacheapi.Denied, Text: "a read-only sign-in token cannot publish"}
)

func keyExpiry(key *ringmodv1.SigningKey) time.Time {
	return key.GetCreated().AsTime().Add(gatewayconfig.KeyLifetime)
}

// key returns a signing key, or nil if it is unknown or has expired.
func (s *state) key(id uint64) *ringmodv1.SigningKey {
	for _, key := range s.settings.Keys {
		if key.GetId() == id && time.Now().Before(keyExpiry(key)) {
			return key
		}
	}
	return nil
}

// expiryOf limits a token's expiry to what the line allows now, which may be less than when the token was issued.
func (s *signIn) expiryOf(terms oidc.SignInTerms) time.Time {
	limit := terms.IDExpiry
	extendable := terms.ReadOnly && s.readOnlyLifetime > 0
	if extended := terms.Issued.Add(s.readOnlyLifetime); extendable && extended.After(limit) {
		limit = extended
	}
	return earlier(terms.Expiry, limit)
}

// identifySignIn judges a sign-in token by the current file. header is the Authorization value that carried it.
func (l *List) identifySignIn(ctx context.Context, s *state, raw, header string) (identity, error) {
	token, terms, err := oidc.VerifySignInToken(raw, func(id uint64) []byte { return s.key(id).GetSecret() })
	if err != nil {
		return nil, err
	}
	if !s.signIn.isClientOf(token) {
		return nil, errOtherClient
	}
	if err := s.checkSignInBlocks(token, terms); err != nil { // first, because another exchange would not help a blocked person
		return nil, err
	}
	token.Expiry = s.signIn.expiryOf(terms)
	outdated := terms.Selection != s.signIn.selection
	id, err := s.match(token, s.people)
	switch {
	case err != nil && (outdated || token.Expired()):
		return nil, errOutdated
	case err != nil:
		return nil, err
	case token.Expired():
		return l.applyGrace(ctx, s.signIn, id, token.Expiry)
	case outdated:
		id[0].readLimit, id[0].publishLimit = errOutdated, errOutdated
	}
	if terms.ReadOnly {
		id.makeReadOnly(errReadOnly)
	}
	id[0].expires = earlier(id[0].expires, keyExpiry(s.key(terms.KeyID)))
	s.accepted.add(header, id)
	return id, nil
}

func (id identity) makeReadOnly(reason error) {
	for i := range id {
		id[i].publish, id[i].admin = patterns.Set{}, false
	}
	id[0].publishLimit = reason
}
