package oidc

import (
	"context"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"
)

// userInfoTimeout leaves a client time to receive the result of its exchange.
const userInfoTimeout = 5 * time.Second

// ErrAccessToken means that an access token is for another person or sign-in than the ID token.
var ErrAccessToken = errors.New("the access token does not belong to the ID token")

// UserInfo returns the claims that the issuer's UserInfo endpoint has for the person of a verified token. There are
// none if it has no such endpoint. The error wraps ErrAccessToken, ErrRefused or ErrUnavailable.
func (v *Verifier) UserInfo(ctx context.Context, t *Token, accessToken string) (*Token, error) {
	if hash := t.Value("at_hash"); hash != "" && !isAccessTokenHash(hash, accessToken) {
		return nil, ErrAccessToken
	}
	ctx, cancel := context.WithTimeout(ctx, userInfoTimeout)
	defer cancel()
	client := secureClient(v.cfg.Transport, t.Issuer)
	_, document, err := discover(ctx, client, t.Issuer)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	if document.UserInfo == "" {
		return &Token{}, nil
	}
	info, err := getUserInfo(ctx, client, document.UserInfo, accessToken)
	switch {
	case errors.Is(err, ErrRefused):
		return nil, err
	case err != nil:
		return nil, fmt.Errorf("%w: UserInfo: %w", ErrUnavailable, err)
	case info.Value("sub") == "" || info.Value("sub") != t.Value("sub"):
		return nil, ErrAccessToken
	}
	return info, nil
}

// CopyClaim replaces a claim of t with that of source.
func (t *Token) CopyClaim(source *Token, claim string) { t.claims[claim] = source.claims[claim] }

func getUserInfo(ctx context.Context, client *http.Client, url, accessToken string) (*Token, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer "+accessToken)
	req.Header.Set("Accept", "application/json")
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
	case http.StatusUnauthorized, http.StatusForbidden:
		return nil, fmt.Errorf("%w: UserInfo returned %d", ErrRefused, resp.StatusCode)
	default:
		return nil, fmt.Errorf("status %d", resp.StatusCode)
	}
	info, decoder := &Token{}, json.NewDecoder(resp.Body)
	decoder.UseNumber()
	return info, decoder.Decode(&info.claims)
}

// isAccessTokenHash checks an at_hash claim, which is the first half of a hash that depends on the signature algorithm.
func isAccessTokenHash(hash, accessToken string) bool {
	data := []byte(accessToken)
	short, medium, long := sha256.Sum256(data), sha512.Sum384(data), sha512.Sum512(data)
	return slices.ContainsFunc([][]byte{short[:], medium[:], long[:]}, func(sum []byte) bool {
		return hash == base64.RawURLEncoding.EncodeToString(sum[:len(sum)/2])
	})
}
