package oidc

import (
	"context"
	"crypto/tls"
	"errors"
	"net/http"
	"time"

	"github.com/ringmod/ringmod/internal/work"
)

const (
	watchEvery = time.Minute
	// recoveryWait is how long requests wait for a fetch that might end an outage.
	recoveryWait = time.Second
	// maxOutageAge is how long a failed fetch is evidence of an outage. It spans the time to the next one's result.
	maxOutageAge = retryEvery + fetchEvery + fetchTimeout
)

// outageDetector records whether the last request found its server down. An untrusted certificate and a
// status such as 404 come from a server that is up.
type outageDetector struct {
	next http.RoundTripper
	down bool
}

func (d *outageDetector) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := d.next.RoundTrip(r)
	if err != nil {
		_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
		_, notTLS := errors.AsType[tls.RecordHeaderError](err)
		d.down = !untrusted && !notTLS
		return nil, err
	}
	d.down = resp.StatusCode >= http.StatusInternalServerError || resp.StatusCode == http.StatusTooManyRequests
	return resp, nil
}

// IsDown reports whether a recent fetch of a trusted issuer's keys found the issuer down. Unless an outage is already
// known, it may wait for a whole fetch, because a slow issuer is not down.
// The token endpoint is not tested. If only that fails or is rate limited, people can neither renew their tokens
// nor get a grace period.
func (v *Verifier) IsDown(ctx context.Context, url string) bool {
	i := v.issuer(url)
	if f, wasDown := i.probe(ctx); f != nil {
		if wasDown {
			var cancel context.CancelFunc
			ctx, cancel = context.WithDeadline(ctx, f.start.Add(recoveryWait))
			defer cancel()
		}
		work.Await(ctx, f.done)
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.isDownLocked()
}

func (i *issuer) isDownLocked() bool { return i.down && time.Since(i.checked) < maxOutageAge }

// probe returns the fetch to wait for, or nil if the last result must do.
func (i *issuer) probe(ctx context.Context) (_ *fetch, wasDown bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	recent := time.Since(i.checked) < fetchEvery
	rateLimited := i.pending == nil && i.limiter.Tokens() < 1
	if recent && (i.down || rateLimited) {
		return nil, i.down
	}
	return i.scheduleLocked(ctx), i.isDownLocked()
}

// Watch is like Refresh for one issuer, but fetches more often, so that Failure shows an outage early.
func (v *Verifier) Watch(ctx context.Context, url string) {
	i := v.issuer(url)
	i.mu.Lock()
	defer i.mu.Unlock()
	if time.Since(i.checked) >= watchEvery {
		i.scheduleLocked(ctx)
	}
}

// Failure returns the error of the last fetch of an issuer's keys, if any.
func (v *Verifier) Failure(url string) error {
	i := v.issuer(url)
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.failure
}
