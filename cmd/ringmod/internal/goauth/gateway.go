package goauth

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/httpclient"
	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/textfmt"
)

const (
	maxMessage     = 600                // bytes of a text from the gateway
	gatewayTimeout = 2 * requestTimeout // the gateway may have to fetch the provider's keys
)

var (
	errNoSignIn        = errors.New("offers no sign-in: check the URL; the gateway needs a sign-in line in its token file")
	errInvalidResponse = errors.New("returned an invalid response")
)

// statusError is a gateway's response other than 200.
type statusError struct {
	gateway, text string
	status        int
	date          time.Time // by the gateway's clock; zero if unknown
}

func (e *statusError) Error() string {
	return fmt.Sprintf("%s returned %d: %s", e.gateway, e.status, e.text)
}

func hasStatus(err error, statuses ...int) bool {
	e, ok := errors.AsType[*statusError](err)
	return ok && slices.Contains(statuses, e.status)
}

func isRefusal(err error) bool { return hasStatus(err, http.StatusUnauthorized, http.StatusForbidden) }

// wantsIDToken reports whether an exchange failed because the gateway or its cluster issues no sign-in tokens.
func wantsIDToken(err error) bool {
	return hasStatus(err, http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusNotImplemented)
}

// send decodes the JSON response to req into result. It follows no redirects.
func send(gateway string, req *http.Request, result any) error {
	req.Close = true
	resp, err := httpclient.New(httpclient.Config{}).Do(req)
	if err != nil {
		return fmt.Errorf("cannot reach the gateway %s: %w", gateway, err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse))
	switch {
	case err != nil:
		return fmt.Errorf("reading the response of %s: %w", gateway, err)
	case resp.StatusCode != http.StatusOK:
		date, _ := http.ParseTime(resp.Header.Get("Date"))
		return &statusError{gateway, textfmt.Line(strings.TrimSpace(string(body)), maxMessage), resp.StatusCode, date}
	case json.Unmarshal(body, result) != nil:
		return fmt.Errorf("%s %w", gateway, errInvalidResponse)
	}
	return nil
}

// requestSetup returns what a gateway says at path. With a token, it fails unless the gateway accepts that.
func requestSetup(ctx context.Context, gateway, path, token string) (result oidc.ClientResponse, _ error) {
	ctx, cancel := context.WithTimeout(ctx, gatewayTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, gateway+path, nil)
	if err != nil {
		return result, err
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	err = send(gateway, req, &result)
	return result, err
}

// requestClient is like requestSetup, for a gateway with a sign-in.
func requestClient(ctx context.Context, gateway, token string) (oidc.ClientResponse, error) {
	result, err := requestSetup(ctx, gateway, oidc.ClientPath, token)
	lacksClient := err == nil && result.ID == ""
	if lacksClient || hasStatus(err, http.StatusNotFound) || errors.Is(err, errInvalidResponse) {
		err = fmt.Errorf("%s %w", gateway, errNoSignIn)
	}
	return result, err
}

// rejects reports whether a URL at a gateway responds to token with 401.
func rejects(ctx context.Context, address, token string) bool {
	ctx, cancel := context.WithTimeout(ctx, gatewayTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodHead, address, nil)
	if err != nil {
		return false
	}
	req.Header.Set("Authorization", "Bearer "+token)
	req.Header.Set("Disable-Module-Fetch", "true")
	return hasStatus(send(address, req, nil), http.StatusUnauthorized)
}

// someRefuse reports whether any of the servers behind a gateway's URL refuses a sign-in token that one of them has just issued.
// A load balancer may also lead to separate clusters, which accept only the ID token.
func someRefuse(ctx context.Context, gateway, token string) bool {
	const samples = 12
	ctx, cancel := context.WithTimeout(ctx, shortTimeout)
	defer cancel()
	var refused atomic.Bool
	var requests sync.WaitGroup
	for range samples {
		requests.Go(func() {
			if _, err := requestClient(ctx, gateway, token); hasStatus(err, http.StatusUnauthorized) {
				refused.Store(true)
			}
		})
	}
	requests.Wait()
	return refused.Load()
}

// exchange trades the account's ID token for a sign-in token at the first gateway that can decide. The timeout is for each gateway.
func (a *account) exchange(ctx context.Context, gateways []string, request oidc.ExchangeRequest, timeout time.Duration) (oidc.ExchangeResponse, error) {
	request.IDToken, request.AccessToken = a.IDToken, a.AccessToken
	var first error
	for _, gateway := range gateways {
		result, err := exchangeAt(ctx, gateway, request, timeout)
		if err == nil || isRefusal(err) || wantsIDToken(err) {
			return result, err
		}
		first = cmp.Or(first, err)
	}
	return oidc.ExchangeResponse{}, first
}

func exchangeAt(ctx context.Context, gateway string, request oidc.ExchangeRequest, timeout time.Duration) (result oidc.ExchangeResponse, _ error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	body, err := json.Marshal(request)
	if err != nil {
		return result, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, gateway+oidc.TokenPath, bytes.NewReader(body))
	if err != nil {
		return result, err
	}
	req.Header.Set("Content-Type", "application/json")
	if err = send(gateway, req, &result); err == nil && !isWord(result.Token) {
		err = fmt.Errorf("%s %w", gateway, errInvalidResponse)
	}
	return result, err
}
