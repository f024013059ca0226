package oidc

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

// TokenPath is the gateway's route that takes an ExchangeRequest and returns an ExchangeResponse.
const TokenPath = "/-/sign-in/token"

// ExchangeRequest requests a sign-in token. It is sent as a body, because an ID token may be too long for a header.
type ExchangeRequest struct {
	IDToken string `json:"id_token"`
	// AccessToken lets the gateway read claims that the ID token lacks. It is optional.
	AccessToken string `json:"access_token,omitempty"`
	// ReadOnly excludes publishing and admin. Only such a token can outlast the ID token.
	ReadOnly bool `json:"read_only,omitempty"`
	// LifetimeSeconds is reduced to what the token file allows. With 0, the token expires with the ID token.
	LifetimeSeconds int `json:"lifetime_seconds,omitempty"`
}

// ExchangeResponse has a sign-in token.
type ExchangeResponse struct {
	Token  string    `json:"token"`
	Expiry time.Time `json:"expiry"`
	Reader string    `json:"reader"`
}

// LoginAdvice is the fix for a rejected sign-in, in errors that do not know the gateway's URL.
const LoginAdvice = "run 'ringmod login URL' with the gateway's URL"

var (
	// ErrNoExchange means that the client must use its ID token.
	ErrNoExchange = errors.New("this gateway cannot issue a sign-in token now: send the ID token instead")
	// ErrSignInToken means that no valid key of the cluster signed a sign-in token.
	ErrSignInToken = errors.New("the sign-in token is altered, from another cluster, or signed with a withdrawn key: " + LoginAdvice)
	// ErrUnchecked means that a person's token may be valid, but does not show whether the person is blocked.
	ErrUnchecked = errors.New("the token lacks a claim by which the token file blocks people")
)

const (
	signInType = "ringmod+jwt"

	selectionClaim = "rm_sel"
	readOnlyClaim  = "rm_ro"
	issuedClaim    = "rm_iat"
	idExpiryClaim  = "rm_exp"
	blockableClaim = "rm_blk"
	clearedClaim   = "rm_clr"
)

var signInAlgorithms = []jose.SignatureAlgorithm{jose.HS256}

// SignInTerms are the parts of a sign-in token other than the claims that grant access.
type SignInTerms struct {
	KeyID uint64
	// Selection identifies the conditions by which the person's claims were selected.
	Selection string
	ReadOnly  bool
	// IDExpiry is that of the ID token.
	Issued, Expiry, IDExpiry time.Time
	// Blockable has all of the person's values, possibly none, of further claims. They can match a block, but never
	// grant access.
	Blockable map[string][]string
	// Cleared identifies the blocks that did not match claims with too many values for Blockable.
	Cleared []string
}

// IsSignInToken reports whether raw has the type of a sign-in token. It verifies nothing.
func IsSignInToken(raw string) bool {
	encoded, _, _ := strings.Cut(raw, ".")
	data, err := base64.RawURLEncoding.DecodeString(encoded)
	var header struct{ Typ string }
	return err == nil && json.Unmarshal(data, &header) == nil && header.Typ == signInType
}

// NewSignInToken signs the claims of a person.
func NewSignInToken(person map[string][]string, terms SignInTerms, secret []byte) (string, error) {
	claims := make(map[string]any)
	for name, values := range person {
		claims[name] = values
		if len(values) == 1 {
			claims[name] = values[0]
		}
	}
	claims["exp"] = terms.Expiry.Unix()
	claims[idExpiryClaim] = terms.IDExpiry.Unix()
	claims[issuedClaim] = terms.Issued.Unix()
	claims[selectionClaim] = terms.Selection
	claims[readOnlyClaim] = terms.ReadOnly
	claims[blockableClaim] = terms.Blockable
	delete(claims, clearedClaim) // a provider's claim must not pass for it
	if len(terms.Cleared) > 0 {
		claims[clearedClaim] = terms.Cleared
	}
	options := new(jose.SignerOptions).WithType(signInType).WithHeader("kid", strconv.FormatUint(terms.KeyID, 16))
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.HS256, Key: secret}, options)
	if err != nil {
		return "", err
	}
	return jwt.Signed(signer).Claims(claims).Serialize()
}

// VerifySignInToken checks a token's signature, but not its lifetime. secretOf returns nil for an unknown key.
func VerifySignInToken(raw string, secretOf func(keyID uint64) []byte) (*Token, SignInTerms, error) {
	signed, err := jose.ParseSignedCompact(raw, signInAlgorithms)
	if err != nil || !IsSignInToken(raw) || !isCanonical(raw) {
		return nil, SignInTerms{}, ErrSignInToken
	}
	keyID, err := strconv.ParseUint(signed.Signatures[0].Header.KeyID, 16, 64)
	secret := secretOf(keyID)
	if err != nil || len(secret) == 0 {
		return nil, SignInTerms{}, ErrSignInToken
	}
	if _, err := signed.Verify(secret); err != nil {
		return nil, SignInTerms{}, ErrSignInToken
	}
	t, err := parse(raw, signInAlgorithms)
	if err != nil {
		return nil, SignInTerms{}, err
	}
	return t, SignInTerms{
		KeyID: keyID, Selection: t.Value(selectionClaim), ReadOnly: t.Value(readOnlyClaim) != "false",
		Issued: t.date(issuedClaim), Expiry: t.Expiry, IDExpiry: t.date(idExpiryClaim),
		Blockable: t.object(blockableClaim), Cleared: t.Values(clearedClaim),
	}, nil
}

// object returns the values of each member of a claim, or nil if the claim is not a JSON object.
func (t *Token) object(claim string) map[string][]string {
	members, ok := t.claims[claim].(map[string]any)
	if !ok {
		return nil
	}
	inner, values := Token{claims: members}, make(map[string][]string, len(members))
	for name := range members {
		values[name] = inner.Values(name)
	}
	return values
}

// isCanonical rejects other spellings of a token: go-jose ignores line breaks and the unused bits of base64.
func isCanonical(raw string) bool {
	for part := range strings.SplitSeq(raw, ".") {
		if _, err := base64.RawURLEncoding.Strict().DecodeString(part); err != nil {
			return false
		}
	}
	return !strings.ContainsAny(raw, "\r\n")
}

// IsJustIssued reports whether t claims to be a sign-in token of the last minute.
func (t *Token) IsJustIssued() bool { return time.Since(t.date(issuedClaim)) < time.Minute }
