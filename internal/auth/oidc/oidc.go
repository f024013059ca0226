// Package oidc verifies OpenID Connect ID tokens, and obtains them for people who sign in. It also encodes
// the sign-in tokens for which gateways exchange them.
//
// go-oidc performs discovery and checks signatures. This package manages the issuers' keys, because
// go-oidc's key set never refreshes by age, fetches at every bad signature and is lost on restart.
// Errors never contain a token.
package oidc

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	gooidc "github.com/coreos/go-oidc/v3/oidc"
	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/ringmod/ringmod/internal/textfmt"
)

// Skew is the tolerated difference between the clocks of the issuer and this process.
const Skew = time.Minute

// The reasons why a token is rejected.
var (
	ErrMalformed = errors.New("malformed OIDC token")
	ErrAlgorithm = errors.New("OIDC token has an unsupported signature algorithm")
	ErrIssuer    = errors.New("OIDC token has an untrusted issuer")
	ErrSignature = errors.New("OIDC token has an invalid signature")
	ErrExpired   = errors.New("OIDC token expired")
	ErrTooEarly  = errors.New("OIDC token is not valid yet")
	// ErrUnavailable means that the token may be valid, but the issuer's keys are unknown.
	ErrUnavailable = errors.New("cannot verify the OIDC token")
)

// algorithms are the accepted signature algorithms. All are asymmetric.
var algorithms = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512, jose.ES256, jose.ES384, jose.ES512, jose.EdDSA,
}

// Config configures a Verifier. The zero Config is valid.
type Config struct {
	// Transport sends requests to issuers. The default uses the proxy variables and the system's CAs.
	Transport http.RoundTripper
	// Dir keeps the issuers' public keys across restarts, if set. Whoever can write to it can
	// forge tokens.
	Dir    string
	Logger *slog.Logger
}

// Verifier verifies tokens and keeps the keys of their issuers. It is safe for concurrent use.
type Verifier struct {
	cfg     Config
	mu      sync.Mutex
	issuers map[string]*issuer
}

// NewVerifier returns a Verifier. It sends no requests.
func NewVerifier(cfg Config) *Verifier {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.Transport == nil {
		cfg.Transport = &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true}
	}
	return &Verifier{cfg: cfg, issuers: make(map[string]*issuer)}
}

// Token is the content of an ID token or a sign-in token.
type Token struct {
	Issuer   string
	Audience []string
	Expiry   time.Time

	notBefore time.Time
	header    jose.Header
	claims    map[string]any
}

// Values returns a top-level claim as text: one value for a string, number or boolean, and one
// for each such element of an array.
func (t *Token) Values(claim string) (values []string) {
	list, ok := t.claims[claim].([]any)
	if !ok {
		list = []any{t.claims[claim]}
	}
	for _, v := range list {
		switch v := v.(type) {
		case string:
			values = append(values, v)
		case json.Number:
			values = append(values, v.String())
		case bool:
			values = append(values, strconv.FormatBool(v))
		}
	}
	return values
}

// Value returns a claim that has exactly one value, or "".
func (t *Token) Value(claim string) string {
	if values := t.Values(claim); len(values) == 1 {
		return values[0]
	}
	return ""
}

// IsOmitted reports whether the issuer has replaced a claim with a reference, as Entra ID does for too many groups.
func (t *Token) IsOmitted(claim string) bool {
	references, _ := t.claims["_claim_names"].(map[string]any)
	return references[claim] != nil
}

// IsFor reports whether the token was issued to a client, and does not merely list it among other audiences.
func (t *Token) IsFor(client string) bool {
	return slices.Contains(t.Audience, client) && cmp.Or(t.Value("azp"), t.Value("aud")) == client
}

// Expired reports whether Verify rejects the token for its age.
func (t *Token) Expired() bool { return !time.Now().Before(t.Expiry.Add(Skew)) }

// IsJWT reports whether text begins like a JSON Web Token.
func IsJWT(text string) bool { return strings.HasPrefix(text, "ey") && strings.Contains(text, ".") }

// ParseUnverified decodes an ID token or a sign-in token without checking its signature, issuer or lifetime.
func ParseUnverified(raw string) (*Token, error) {
	if IsSignInToken(raw) {
		return parse(raw, signInAlgorithms)
	}
	return parse(raw, algorithms)
}

func parse(raw string, accepted []jose.SignatureAlgorithm) (*Token, error) {
	signed, err := jose.ParseSignedCompact(raw, accepted)
	if _, ok := errors.AsType[*jose.ErrUnexpectedSignatureAlgorithm](err); ok {
		return nil, fmt.Errorf("%w: use RSA, ECDSA or Ed25519, such as RS256", ErrAlgorithm)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: check that the whole token was sent", ErrMalformed)
	}
	t := &Token{header: signed.Signatures[0].Header}
	payload := signed.UnsafePayloadWithoutVerification()
	decoder := json.NewDecoder(bytes.NewReader(payload))
	decoder.UseNumber()
	if decoder.Decode(&t.claims) != nil {
		return nil, fmt.Errorf("%w: its claims are not a JSON object", ErrMalformed)
	}
	// Struct fields would match names in any letter case, so the claims are read from the map.
	t.Issuer, _ = t.claims["iss"].(string)
	t.Audience = t.Values("aud")
	t.Expiry, t.notBefore = t.date("exp"), t.date("nbf")
	if t.Expiry.IsZero() {
		return nil, fmt.Errorf("%w: it has no expiry time (exp)", ErrMalformed)
	}
	return t, nil
}

// date returns a claim that is a time, or the zero time.
func (t *Token) date(claim string) time.Time {
	var date jwt.NumericDate
	if values := t.Values(claim); len(values) != 1 || date.UnmarshalJSON([]byte(values[0])) != nil {
		return time.Time{}
	}
	return date.Time()
}

// Verify checks a token's issuer, lifetime and signature. The caller must check the audience.
// Only trusted issuers are contacted. The error wraps one of this package's errors.
func (v *Verifier) Verify(ctx context.Context, raw string, trusted []string) (*Token, error) {
	t, err := parse(raw, algorithms)
	if err != nil {
		return nil, err
	}
	switch now := time.Now(); {
	case !slices.Contains(trusted, t.Issuer):
		return nil, fmt.Errorf("%w, %q: ask the proxy's operator to add it to --auth-file", ErrIssuer, textfmt.Line(t.Issuer, 100))
	case t.Expired():
		return nil, fmt.Errorf("%w at %s: %s; in CI, request a new one, or use 'ringmod auth' in GOAUTH", ErrExpired, t.Expiry.UTC().Format(time.RFC3339), LoginAdvice)
	case now.Add(Skew).Before(t.notBefore):
		return nil, fmt.Errorf("%w, not before %s: check the gateway's clock", ErrTooEarly, t.notBefore.UTC().Format(time.RFC3339))
	}
	i := v.issuer(t.Issuer)
	i.refreshIfDue(ctx)
	arrived := i.fetchesStarted()
	for {
		keys, fetch := i.current()
		matching := matchingKeys(keys, t.header)
		if verifies(ctx, raw, t, matching) {
			return t, nil
		}
		// The key may be new. Only a fetch that started after the token arrived can rule that out.
		if fetch > arrived {
			return nil, fmt.Errorf("%w: no key of %s signed it", ErrSignature, t.Issuer)
		}
		if err := i.await(ctx); err != nil {
			if len(matching.PublicKeys) > 0 && t.header.KeyID != "" {
				return nil, fmt.Errorf("%w: no key of %s signed it", ErrSignature, t.Issuer)
			}
			return nil, fmt.Errorf("%w: the signing keys of %s are unavailable (see the gateway's log)", ErrUnavailable, t.Issuer)
		}
	}
}

func matchingKeys(keys []jose.JSONWebKey, h jose.Header) *gooidc.StaticKeySet {
	var set gooidc.StaticKeySet
	for _, key := range keys {
		idMatches := h.KeyID == "" || key.KeyID == h.KeyID
		algorithmMatches := key.Algorithm == "" || key.Algorithm == h.Algorithm
		if idMatches && algorithmMatches {
			set.PublicKeys = append(set.PublicKeys, key.Key)
		}
	}
	return &set
}

func verifies(ctx context.Context, raw string, t *Token, keys gooidc.KeySet) bool {
	_, err := gooidc.NewVerifier(t.Issuer, keys, &gooidc.Config{
		SupportedSigningAlgs: []string{t.header.Algorithm}, // one of algorithms
		SkipClientIDCheck:    true,
		SkipExpiryCheck:      true, // Verify applies Skew in both directions
	}).Verify(ctx, raw)
	return err == nil
}

// Refresh starts fetching the keys of the trusted issuers that are due, and forgets other issuers.
func (v *Verifier) Refresh(ctx context.Context, trusted []string) {
	v.mu.Lock()
	maps.DeleteFunc(v.issuers, func(url string, _ *issuer) bool { return !slices.Contains(trusted, url) })
	v.mu.Unlock()
	for _, url := range trusted {
		v.issuer(url).refreshIfDue(ctx)
	}
}

func (v *Verifier) issuer(url string) *issuer {
	v.mu.Lock()
	defer v.mu.Unlock()
	i := v.issuers[url]
	if i == nil {
		i = newIssuer(url, v.cfg)
		v.issuers[url] = i
	}
	return i
}
