package access

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/config/secret"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/textfmt"
)

const (
	maxVerified = 10_000 // maximum number of cached OIDC tokens
	// reverifyAfter limits how long a cached token stays valid after its signing key is withdrawn.
	reverifyAfter = time.Hour
	maxClaimText  = 120 // maximum length of a claim in errors
)

// identity lists the rules that apply to a token, if any. The first rule has the client's name.
type identity []rule

func (id identity) mayRead(path string) bool {
	return slices.ContainsFunc(id, func(r rule) bool { return allows(r.read, path) })
}

func (id identity) mayPublish(path string) bool {
	return slices.ContainsFunc(id, func(r rule) bool { return allows(r.publish, path) })
}

// authenticate returns the identity of a request's token, and a verdict without Allowed and Open.
func (l *List) authenticate(ctx context.Context, s *state, h http.Header) (identity, Verdict) {
	values := h["Authorization"]
	if len(values) == 0 {
		return nil, Verdict{}
	}
	id := s.accepted.get(values[0])
	if id == nil {
		token, present := tokenOf(h)
		if !present {
			return nil, Verdict{}
		}
		// An empty token is ignored, even if the file has its hash, as CI systems set secrets to "" in jobs for forks.
		if isBlank(token) {
			return nil, Verdict{Shown: true}
		}
		var err error
		if id, err = l.identify(ctx, s, token, values[0]); len(id) == 0 {
			return nil, Verdict{Shown: true, Unknown: true, Err: err}
		}
	}
	return id, Verdict{Name: id[0].name, Shown: true}
}

// isBlank reports whether a token has nothing but quotes and white space.
func isBlank(token string) bool { return strings.Trim(textfile.Unquote(token), "\"' \t\r\n") == "" }

// identify returns a token's identity or a rejection error, or neither for an unknown token.
func (l *List) identify(ctx context.Context, s *state, token, header string) (identity, error) {
	t := s.table
	sum := sha256.Sum256([]byte(token))
	id, static := t.readers[sum]
	if !static && t.verified != nil {
		if id, ok := t.verified.Get(sum); ok && time.Now().Before(id[0].expires) {
			return id, nil
		}
	}
	if !static { // retry without quotes, which a client may have copied from its netrc or env file
		token = textfile.Unquote(token)
		id, static = t.readers[sha256.Sum256([]byte(token))]
	}
	switch {
	case static && t.isPlaceholder(&id[0], token):
		return nil, errPlaceholder
	case static && id[0].expired():
		return nil, id[0].expiryError()
	case static || !oidc.IsJWT(token):
		return id, nil
	case oidc.IsSignInToken(token):
		return l.identifySignIn(ctx, s, token, header)
	}
	verified, err := l.verifier.Verify(ctx, token, t.issuers)
	if err != nil {
		return nil, retryable(err)
	}
	if err := t.checkIDTokenBlocks(verified); err != nil {
		return nil, err
	}
	if id, err = t.match(verified, t.trusts); err == nil {
		t.verified.Add(sum, id)
	}
	return id, err
}

var errPlaceholder = errors.New("the token is a placeholder, which grants nothing: set the real token, also in the proxy's --auth-file")

// isPlaceholder reports whether a token that matches the rule r of t is one that anybody could guess. It judges what the client
// has sent, because the file may have only the hash. The result is kept for each rule, as the test takes several microseconds.
func (t *table) isPlaceholder(r *rule, token string) bool {
	known, ok := t.placeholders.Load(r)
	if !ok {
		known = secret.IsPlaceholder(token)
		t.placeholders.Store(r, known)
	}
	guessable, _ := known.(bool)
	return guessable
}

// retryable gives the reason Busy to an error that does not show a token to be invalid.
func retryable(err error) error {
	if errors.Is(err, oidc.ErrUnavailable) {
		return &cacheapi.Error{Reason: cacheapi.Busy, Text: err.Error(), RetryAfter: 5 * time.Second}
	}
	return err
}

func earlier(a, b time.Time) time.Time { return slices.MinFunc([]time.Time{a, b}, time.Time.Compare) }

// match returns the rules of the lines that accept a verified token. It sets
// id[0].expires to the time until which the result may be cached. The caller checks the blocks.
func (t *table) match(token *oidc.Token, lines []*trust) (id identity, err error) {
	var audience string
	var expired error
	var unmet []string
	var person string
	until := earlier(token.Expiry.Add(oidc.Skew), time.Now().Add(reverifyAfter))
	for _, line := range lines {
		if line.issuer != token.Issuer {
			continue
		}
		if want, ok := line.hasAudience(token); !ok {
			audience = want
			continue
		}
		switch text := line.unmet(token); {
		case text != "":
			if line.signIn != nil {
				person = " to " + line.nameOf(token)
			}
			if len(unmet) < 3 && !slices.Contains(unmet, text) {
				unmet = append(unmet, text)
			}
		case line.expired():
			expired = line.expiryError()
		default:
			if !line.expires.IsZero() && line.expires.Before(until) {
				until = line.expires
			}
			id = append(id, rule{name: line.nameOf(token), read: expand(line.read, token), publish: expand(line.publish, token), admin: line.admin})
		}
	}
	switch {
	case len(id) > 0:
		id[0].expires = until
		id[0].holder = "oidc:" + token.Issuer + " " + token.Value("sub")
		return id, nil
	case expired != nil:
		return nil, expired
	case len(unmet) > 0:
		return nil, &cacheapi.Error{Reason: cacheapi.Denied, Text: "no line of --auth-file accepts an OIDC token with " + strings.Join(unmet, ", ") + "; ask the proxy's operator to grant access" + person}
	default:
		return nil, fmt.Errorf("OIDC token has the wrong audience, %q: request it for %q", claimText(token.Audience), audience)
	}
}

func claimText(values []string) string { return textfmt.Line(strings.Join(values, ","), maxClaimText) }

func (r *rule) expired() bool { return !r.expires.IsZero() && !time.Now().Before(r.expires) }

func (r *rule) expiryError() error {
	return fmt.Errorf("token %s expired at %s: ask the proxy's operator to renew it in --auth-file", r.name, r.expires.UTC().Format(time.RFC3339))
}
