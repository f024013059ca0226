package oidc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"

	gooidc "github.com/coreos/go-oidc/v3/oidc"
	"github.com/go-jose/go-jose/v4"
	"golang.org/x/oauth2"

	"github.com/ringmod/ringmod/internal/textfmt"
)

const (
	maxDocument     = 1 << 20
	maxProviderText = 300 // of a message that is passed on
)

// CheckIssuer returns an error unless text is a URL from which keys can be fetched securely.
func CheckIssuer(text string) error {
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || !IsSecure(u) || u.User != nil || strings.ContainsAny(text, "?#*") {
		return errors.New("the issuer must be an https:// URL without credentials, query or wildcard, exactly as in the iss claim")
	}
	if strings.Contains(u.Path, "/.well-known/") {
		return errors.New("the issuer must be the value of the iss claim: remove /.well-known/ and the rest of the URL")
	}
	return nil
}

// IsSecure reports whether u uses HTTPS, or HTTP on loopback.
func IsSecure(u *url.URL) bool {
	if u.Scheme == "http" {
		return u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback()
	}
	return u.Scheme == "https"
}

// secureTransport limits the size of responses and refuses unencrypted requests, including redirects.
type secureTransport struct {
	next     http.RoundTripper
	loopback bool // the issuer itself uses HTTP on loopback
}

func (t secureTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Scheme != "https" && !(t.loopback && IsSecure(r.URL)) {
		return nil, errors.New("the URL does not use HTTPS")
	}
	resp, err := t.next.RoundTrip(r)
	if err == nil {
		resp.Body = http.MaxBytesReader(nil, resp.Body, maxDocument)
	}
	return resp, err
}

func secureClient(transport http.RoundTripper, issuer string) *http.Client {
	return &http.Client{Transport: secureTransport{transport, strings.HasPrefix(issuer, "http:")}, Timeout: fetchTimeout}
}

// metadata is the part of a discovery document that go-oidc does not expose.
type metadata struct {
	Keys       string   `json:"jwks_uri"`
	Revocation string   `json:"revocation_endpoint"`
	UserInfo   string   `json:"userinfo_endpoint"`
	Scopes     []string `json:"scopes_supported"`
}

func discover(ctx context.Context, client *http.Client, issuer string) (_ oauth2.Endpoint, m metadata, _ error) {
	provider, err := gooidc.NewProvider(gooidc.ClientContext(ctx, client), issuer)
	if err == nil {
		err = provider.Claims(&m)
	}
	if err != nil {
		return oauth2.Endpoint{}, m, fmt.Errorf("discovery: %s", textfmt.Line(err.Error(), maxProviderText)) // it may contain the whole response
	}
	return provider.Endpoint(), m, nil
}

// download returns the key set that an issuer's discovery document names.
func download(ctx context.Context, transport http.RoundTripper, issuer string) ([]byte, error) {
	client := secureClient(transport, issuer)
	_, document, err := discover(ctx, client, issuer)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, document.Keys, nil)
	if err != nil {
		return nil, fmt.Errorf("jwks_uri: %w", err)
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, fmt.Errorf("jwks_uri: %w", err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s returned %d", req.URL.Redacted(), resp.StatusCode)
	}
	return io.ReadAll(resp.Body)
}

// parseKeys returns the public signing keys of a key set. It ignores other keys (RFC 7517, section 5).
func parseKeys(data []byte) (keys []jose.JSONWebKey, err error) {
	var set struct{ Keys []json.RawMessage }
	if err := json.Unmarshal(data, &set); err != nil {
		return nil, fmt.Errorf("invalid key set: %w", err)
	}
	for _, text := range set.Keys {
		var key jose.JSONWebKey
		if key.UnmarshalJSON(text) == nil && key.IsPublic() && key.Valid() && key.Use != "enc" {
			keys = append(keys, key)
		}
	}
	if len(keys) == 0 {
		return nil, errors.New("the key set has no public signing key")
	}
	return keys, nil
}
