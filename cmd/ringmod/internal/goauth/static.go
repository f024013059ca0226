package goauth

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/gatewayclient"
	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/config/settings"
)

// signInWithToken gives a a static token, or none if gateway needs none, and returns gateway's response to it.
func (l *Login) signInWithToken(ctx context.Context, a *account, gateway string) (oidc.ClientResponse, error) {
	offer, err := requestSetup(ctx, gateway, oidc.SetupPath, "")
	if hasStatus(err, http.StatusNotFound) || errors.Is(err, errInvalidResponse) {
		if next := slices.Index(a.typed(), gateway) + 1; next < len(a.typed()) {
			return l.signInWithToken(ctx, a, a.typed()[next])
		}
		return offer, fmt.Errorf("%s is not a ringmod gateway, or must be upgraded for this command: check the URL, or follow the steps on its home page", gateway)
	}
	a.Kind = openAccount
	if err != nil || !offer.Tokens { // a gateway without a token file ignores tokens
		return offer, err
	}
	isHTTPS := !slices.ContainsFunc(a.typed(), func(u string) bool { return !strings.HasPrefix(u, "https://") })
	if !isHTTPS && offer.Anonymous && l.TokenFile == "" {
		l.warn("the go command sends tokens only over HTTPS, so you get only the modules that need none")
		return offer, nil
	}
	if err := checkSecure(a.typed()); err != nil {
		return offer, err
	}
	if a.Token, err = l.staticToken(gateway, offer.Anonymous); err != nil || a.Token == "" {
		return offer, err
	}
	a.Kind = staticAccount
	accepted, err := requestSetup(ctx, gateway, oidc.SetupPath, a.Token)
	if hasStatus(err, http.StatusUnauthorized) { // its advice is for the go command
		return accepted, fmt.Errorf("%s does not accept the token, which may be mistyped, expired or revoked: ask its operator for another", gateway)
	}
	for _, other := range without(a.typed(), gateway) {
		if _, refusal := requestSetup(ctx, other, oidc.SetupPath, a.Token); err == nil && isRefusal(refusal) {
			err = fmt.Errorf("%s does not accept the token of %s: list only gateways of one cluster", other, gateway)
		}
	}
	return accepted, err
}

// staticToken returns the token from --token-file or RINGMOD_TOKEN, or else asks for it. It is empty only if isOptional.
func (l *Login) staticToken(gateway string, isOptional bool) (string, error) {
	token, err := gatewayclient.Flags{TokenFile: cmp.Or(l.TokenFile, l.Getenv("RINGMOD_TOKEN_FILE")), Token: l.Getenv("RINGMOD_TOKEN")}.ReadToken()
	if err == nil && token == "" {
		stored, hint := l.storedToken(gateway), ""
		if stored != "" {
			hint = " (or nothing, to keep the stored one)"
		} else if isOptional {
			hint = " (or nothing, for the modules that need none)"
		}
		fmt.Fprintf(l.Prompts, "Token for %s%s: ", gateway, hint)
		token, err = l.AskToken()
		token = cmp.Or(settings.Clean(token), stored)
		fmt.Fprintln(l.Prompts)
	}
	switch {
	case err != nil:
		return "", err
	case token == "" && !isOptional:
		return "", fmt.Errorf("%s needs a token: get one from its operator, and enter it or use --token-file", gateway)
	case token != "" && !isWord(token):
		return "", errors.New("the token contains a space or a control character: enter one token and nothing else")
	}
	return token, nil
}

// storedToken returns the static token of an earlier login for a gateway, or "".
func (l *Login) storedToken(gateway string) string {
	if a, err := fileFor(l.Dir, gateway).read(); err == nil && a.Kind == staticAccount {
		return a.Token
	}
	return ""
}
