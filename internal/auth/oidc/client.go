package oidc

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	gooidc "github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"github.com/ringmod/ringmod/internal/textfmt"
)

// Google is the issuer of all Google accounts.
const Google = "https://accounts.google.com"

// The reasons why a sign-in fails.
var (
	ErrState    = errors.New("the provider's response does not belong to this sign-in (wrong state)")
	ErrNonce    = errors.New("the ID token does not belong to this sign-in (wrong nonce)")
	ErrAudience = errors.New("the ID token is for another client (wrong audience)")
	// ErrRefused means that the provider has responded, and that a retry would not help.
	ErrRefused = errors.New("the provider refused the request")
	// ErrScope is an ErrRefused for a scope that the client may not request. See Provider.WithoutOptionalScopes.
	ErrScope = fmt.Errorf("%w", ErrRefused)
)

// Client is an application that is registered at a provider, through which people sign in.
type Client struct {
	Issuer string `json:"issuer"`
	ID     string `json:"client_id"`
	Secret string `json:"client_secret,omitempty"`
	// Scopes is a comma-separated list to request in addition to the usual ones.
	Scopes string `json:"scopes,omitempty"`
	// OmitScopes lists the usual scopes that are not requested.
	OmitScopes string `json:"omit_scopes,omitempty"`
	// Redirect is the loopback URL that 'ringmod login' listens on. Without a port, it chooses a free one.
	Redirect string `json:"redirect_uri,omitempty"`
}

// ClientPath is the gateway's route that returns a ClientResponse.
const ClientPath = "/-/sign-in/client"

// SetupPath is the gateway's route that returns a ClientResponse without a Client, also if it has no sign-in.
const SetupPath = "/-/setup"

// ClientResponse tells 'ringmod login' how to sign in. Its Client is public, including the secret of a desktop client.
type ClientResponse struct {
	Client

	// Reader is the name of the request's token, if it has one.
	Reader string `json:"reader,omitempty"`
	// Gateways are the URLs in the cluster's settings.
	Gateways []string `json:"gateways,omitempty"`
	// Private lists the patterns for GONOSUMDB that the request's token may see.
	Private string `json:"private,omitempty"`
	// Tokens is set if the gateway has a token file, and Anonymous if that grants anything without a token.
	Tokens    bool `json:"tokens,omitempty"`
	Anonymous bool `json:"anonymous,omitempty"`
}

// ParseRedirect parses Client.Redirect, which may be empty.
func ParseRedirect(text string) (*url.URL, error) {
	u, err := url.Parse(cmp.Or(text, "http://127.0.0.1/callback"))
	if err != nil || u.Scheme != "http" || !IsSecure(u) || u.User != nil || strings.ContainsAny(text, "?#") {
		return nil, errors.New("the redirect URL must use http:// and a loopback host, as in http://127.0.0.1:8250/callback")
	}
	return u, nil
}

// Provider signs people in to one Client. It is safe for concurrent use.
type Provider struct {
	Client Client

	verifier *Verifier
	http     *http.Client
	endpoint oauth2.Endpoint
	metadata metadata
}

// Discover reads the configuration of the client's provider.
func (v *Verifier) Discover(ctx context.Context, c Client) (*Provider, error) {
	if err := CheckIssuer(c.Issuer); err != nil {
		return nil, err
	}
	p := &Provider{Client: c, verifier: v, http: secureClient(v.cfg.Transport, c.Issuer)}
	var err error
	if p.endpoint, p.metadata, err = discover(ctx, p.http, c.Issuer); err != nil {
		return nil, fmt.Errorf("cannot reach the identity provider %s: %w", c.Issuer, err)
	}
	if u, err := url.Parse(p.endpoint.AuthURL); err != nil || !IsSecure(u) {
		return nil, fmt.Errorf("%s has no https:// authorization endpoint, so people cannot sign in there", c.Issuer)
	}
	if c.Secret == "" {
		p.endpoint.AuthStyle = oauth2.AuthStyleInParams
	}
	return p, nil
}

func (p *Provider) config(redirect string, renewable bool) *oauth2.Config {
	scopes := append([]string{gooidc.ScopeOpenID, "email", "profile"}, strings.FieldsFunc(p.Client.Scopes, func(c rune) bool { return c == ',' })...)
	optional := []string{"groups"}
	if renewable {
		optional = append(optional, gooidc.ScopeOfflineAccess)
	}
	for _, scope := range optional { // providers reject the scopes that they do not know
		if slices.Contains(p.metadata.Scopes, scope) && !slices.Contains(scopes, scope) {
			scopes = append(scopes, scope)
		}
	}
	omitted := strings.Split(p.Client.OmitScopes, ",")
	scopes = slices.DeleteFunc(scopes, func(scope string) bool { return slices.Contains(omitted, scope) })
	return &oauth2.Config{ClientID: p.Client.ID, ClientSecret: p.Client.Secret, Endpoint: p.endpoint, RedirectURL: redirect, Scopes: scopes}
}

// WithoutOptionalScopes returns the provider for a retry after ErrScope: a provider may list scopes that only its other
// clients have. It omits groups or, if that was not requested, offline_access. Client.Scopes are still requested.
func (p *Provider) WithoutOptionalScopes() *Provider {
	suspect := gooidc.ScopeOfflineAccess
	if slices.Contains(p.config("", false).Scopes, "groups") {
		suspect = "groups"
	}
	reduced := *p
	reduced.metadata.Scopes = slices.DeleteFunc(slices.Clone(p.metadata.Scopes), func(scope string) bool { return scope == suspect })
	return &reduced
}

// Attempt has the secrets of one sign-in through a browser.
type Attempt struct {
	State    string `json:"state"`
	Nonce    string `json:"nonce"`
	Verifier string `json:"verifier"` // for PKCE
	Redirect string `json:"redirect"`
}

// NewAttempt starts a sign-in, after which the provider sends the browser to redirect.
func NewAttempt(redirect string) Attempt {
	return Attempt{State: rand.Text(), Nonce: rand.Text(), Verifier: oauth2.GenerateVerifier(), Redirect: redirect}
}

// URL returns the page at which the person signs in. If renewable is set, it requests a refresh token.
func (p *Provider) URL(a Attempt, renewable bool) string {
	options := []oauth2.AuthCodeOption{gooidc.Nonce(a.Nonce), oauth2.S256ChallengeOption(a.Verifier)}
	// The standard requires consent for offline access. Entra ID does not, and would show users a dialog that only admins may accept.
	if renewable && !strings.HasPrefix(p.Client.Issuer, "https://login.microsoftonline.") {
		options = append(options, oauth2.ApprovalForce)
	}
	if renewable && p.Client.Issuer == Google {
		options = append(options, oauth2.AccessTypeOffline)
	}
	return p.config(a.Redirect, renewable).AuthCodeURL(a.State, options...)
}

// Credentials are the result of a sign-in.
type Credentials struct {
	IDToken      string `json:"id_token"`
	AccessToken  string `json:"access_token,omitempty"` // for the UserInfo endpoint
	RefreshToken string `json:"refresh_token,omitempty"`
	Granted      string `json:"granted_scopes,omitempty"` // separated by spaces
}

// Finish completes a sign-in with the query of the provider's redirect.
func (p *Provider) Finish(ctx context.Context, a Attempt, query url.Values) (Credentials, error) {
	switch {
	case a.State == "" || query.Get("state") != a.State:
		return Credentials{}, ErrState
	case query.Has("iss") && query.Get("iss") != p.Client.Issuer: // RFC 9207
		return Credentials{}, ErrIssuer
	case query.Has("error"):
		return Credentials{}, refusal(query.Get("error"), query.Get("error_description"))
	}
	token, err := p.config(a.Redirect, false).Exchange(gooidc.ClientContext(ctx, p.http), query.Get("code"), oauth2.VerifierOption(a.Verifier))
	if err != nil {
		return Credentials{}, p.explain(err)
	}
	return p.verify(ctx, token, a.Nonce)
}

// HasDeviceFlow reports whether the provider offers SignInOnDevice.
func (p *Provider) HasDeviceFlow() bool { return p.endpoint.DeviceAuthURL != "" }

// SignInOnDevice calls prompt with a page and a code, and waits until the person has entered the code on any device.
func (p *Provider) SignInOnDevice(ctx context.Context, prompt func(page, code string)) (Credentials, error) {
	ctx, cfg := gooidc.ClientContext(ctx, p.http), p.config("", true)
	verifier := oauth2.GenerateVerifier() // a client that requires PKCE in Keycloak requires it here too
	device, err := cfg.DeviceAuth(ctx, oauth2.S256ChallengeOption(verifier))
	if err != nil {
		return Credentials{}, p.explain(err)
	}
	prompt(textfmt.Line(device.VerificationURI, maxProviderText), textfmt.Line(device.UserCode, maxProviderText))
	token, err := cfg.DeviceAccessToken(ctx, device, oauth2.VerifierOption(verifier))
	if err != nil && !device.Expiry.IsZero() && !time.Now().Before(device.Expiry) {
		return Credentials{}, errors.New("the code expired before it was entered")
	}
	if err != nil {
		return Credentials{}, p.explain(err)
	}
	return p.verify(ctx, token, "")
}

func credentialsOf(token *oauth2.Token) (Credentials, error) {
	id, _ := token.Extra("id_token").(string)
	if id == "" {
		return Credentials{RefreshToken: token.RefreshToken}, fmt.Errorf("%w: its response has no ID token", ErrRefused)
	}
	granted, _ := token.Extra("scope").(string)
	return Credentials{IDToken: id, AccessToken: token.AccessToken, RefreshToken: token.RefreshToken, Granted: granted}, nil
}

func (p *Provider) verify(ctx context.Context, token *oauth2.Token, nonce string) (Credentials, error) {
	c, err := credentialsOf(token)
	if err != nil {
		return Credentials{}, err
	}
	id, err := p.verifier.Verify(ctx, c.IDToken, []string{p.Client.Issuer})
	switch {
	case errors.Is(err, ErrExpired): // another sign-in would not help
		return Credentials{}, fmt.Errorf("%w when it was issued: correct this machine's clock, which shows %s, or the provider's", ErrExpired, time.Now().UTC().Format(time.RFC3339))
	case err != nil:
		return Credentials{}, err
	case !id.IsFor(p.Client.ID):
		return Credentials{}, ErrAudience
	case id.Value("nonce") != nonce:
		return Credentials{}, ErrNonce
	}
	return c, nil
}

// Renew returns new credentials. The provider may accept a refresh token only once, so the
// result must not get lost; verifying it is therefore left to the gateway. Even with an error, it may have a new refresh token.
func (p *Provider) Renew(ctx context.Context, old Credentials) (Credentials, error) {
	// Okta returns an ID token for the scope openid, but oauth2.Config sends no scopes with a refresh token.
	request := clientcredentials.Config{
		ClientID: p.Client.ID, ClientSecret: p.Client.Secret, TokenURL: p.endpoint.TokenURL, AuthStyle: p.endpoint.AuthStyle,
		EndpointParams: url.Values{"grant_type": {"refresh_token"}, "refresh_token": {old.RefreshToken}},
	}
	if scopes := strings.Fields(old.Granted); slices.Contains(scopes, gooidc.ScopeOpenID) {
		request.Scopes = scopes
	}
	token, err := request.Token(gooidc.ClientContext(ctx, p.http))
	if err != nil {
		return Credentials{}, p.explain(err)
	}
	return credentialsOf(token)
}

// Revoke invalidates a refresh token (RFC 7009).
func (p *Provider) Revoke(ctx context.Context, refreshToken string) error {
	if p.metadata.Revocation == "" {
		return fmt.Errorf("%s has no revocation endpoint", p.Client.Issuer)
	}
	form := url.Values{"token": {refreshToken}, "token_type_hint": {"refresh_token"}, "client_id": {p.Client.ID}}
	if p.Client.Secret != "" {
		form.Set("client_secret", p.Client.Secret)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, p.metadata.Revocation, strings.NewReader(form.Encode()))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	resp, err := p.http.Do(req)
	if err != nil {
		return p.explain(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s returned %d", p.Client.Issuer, resp.StatusCode)
	}
	return nil
}

// explain converts an error of package oauth2, which may quote a whole response.
func (p *Provider) explain(err error) error {
	e, responded := errors.AsType[*oauth2.RetrieveError](err)
	switch {
	case !responded:
		return fmt.Errorf("cannot reach the identity provider %s: %w", p.Client.Issuer, err)
	case e.ErrorCode == "", e.Response.StatusCode >= http.StatusTooManyRequests:
		return fmt.Errorf("the identity provider %s returned %d", p.Client.Issuer, e.Response.StatusCode)
	default:
		return refusal(e.ErrorCode, e.ErrorDescription)
	}
}

func refusal(code, description string) error {
	reason := ErrRefused
	if code == "invalid_scope" {
		reason = ErrScope
	}
	return fmt.Errorf("%w: %s", reason, textfmt.Line(strings.TrimSuffix(code+": "+description, ": "), maxProviderText))
}
