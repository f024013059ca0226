package objects

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/ringmod/ringmod/internal/work"
)

const (
	// TokenTimeout limits one attempt to obtain an access token.
	TokenTimeout = 20 * time.Second
	// renewBefore is how long before its expiry a token is renewed. Google's metadata server returns
	// the same token until about five minutes before.
	renewBefore = 3 * time.Minute
	// renewInterval is the minimum time between attempts to obtain a token.
	renewInterval = 2 * time.Second
)

// Bearer authorizes requests with an OAuth access token, which it caches and renews.
type Bearer struct {
	// Fetch obtains a new token.
	Fetch func(ctx context.Context) (token string, expiry time.Time, err error)

	flight singleflight.Group

	mu        sync.Mutex
	token     string
	expiry    time.Time
	attempted time.Time // when the last call of Fetch ended
	err       error     // its error
}

// Authorize sets the Authorization header. It waits for a renewal only if there is no valid token.
func (b *Bearer) Authorize(req *http.Request) error {
	b.mu.Lock()
	due := time.Until(b.expiry) < renewBefore && time.Since(b.attempted) >= renewInterval
	valid := time.Now().Before(b.expiry)
	b.mu.Unlock()
	if ctx := req.Context(); due {
		renewed := b.flight.DoChan("", func() (any, error) { b.renew(ctx); return nil, nil })
		if !valid && !work.Await(ctx, renewed) {
			return fmt.Errorf("waiting for credentials: %w", ctx.Err())
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.err != nil && !time.Now().Before(b.expiry) {
		return b.err
	}
	req.Header.Set("Authorization", "Bearer "+b.token)
	return nil
}

func (b *Bearer) renew(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), TokenTimeout)
	defer cancel()
	token, expiry, err := b.Fetch(ctx)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.attempted, b.err = time.Now(), nil
	if err != nil {
		b.err = fmt.Errorf("no credentials: %v", err) //nolint:errorlint // a missing credentials file must not match fs.ErrNotExist
		return
	}
	b.token, b.expiry = token, expiry
}

// Rejected discards the token that req carried, because the service no longer accepts it.
func (b *Bearer) Rejected(req *http.Request) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if req.Header.Get("Authorization") == "Bearer "+b.token {
		b.expiry = time.Time{}
	}
}

// CheckBearerEndpoint returns an error if tokens sent to endpoint would cross a network unencrypted.
func CheckBearerEndpoint(endpoint *url.URL) error {
	addr, _ := netip.ParseAddr(endpoint.Hostname())
	if endpoint.Scheme == "https" || addr.IsLoopback() || endpoint.Hostname() == "localhost" {
		return nil
	}
	return fmt.Errorf("access tokens are not sent to %s unencrypted: use https", endpoint)
}
