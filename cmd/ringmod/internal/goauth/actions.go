package goauth

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/httpclient"
	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/config/privatefile"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	renewBefore    = time.Minute
	replaceEvery   = 10 * time.Second
	maxCacheAge    = time.Hour
	requestTimeout = 10 * time.Second
	attempts       = 3
	maxResponse    = 64 << 10
)

// actionsJob requests ID tokens from GitHub Actions.
type actionsJob struct {
	url, secret, audience string
	// temp is the runner's temporary directory, which is emptied after each job. Tokens are cached
	// only there, so that no later job on the same machine finds one.
	temp string
}

// token returns the cached token, or a new one if that is about to expire or was rejected.
func (j actionsJob) token(ctx context.Context, rejected bool) (string, error) {
	key := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", j.url, j.secret, j.audience))
	file := filepath.Join(j.temp, "ringmod-auth", fmt.Sprintf("%x", key))
	var cached string
	var remaining time.Duration
	if j.temp != "" && (!rejected || !discard(file)) {
		data, _ := privatefile.Read(file, maxCacheAge)
		if t, err := oidc.ParseUnverified(string(data)); err == nil {
			cached, remaining = string(data), time.Until(t.Expiry)
		}
	}
	if remaining > renewBefore {
		return cached, nil
	}
	token, retry, err := j.request(ctx)
	if err != nil && remaining > 0 {
		return cached, nil
	}
	backoff := time.Second / 2
	for n := 1; retry && n < attempts && work.Sleep(ctx, backoff) == nil; n++ {
		token, retry, err = j.request(ctx)
		backoff *= 2
	}
	if err != nil {
		return "", fmt.Errorf("cannot get a token from GitHub Actions: %w", err)
	}
	if j.temp != "" {
		_ = privatefile.Write(file, []byte(token)) // without the file, each run requests a token
	}
	return token, nil
}

// discard removes the token in file after a 401, and reports whether it did. It does so once per
// replaceEvery, because Go 1.24 gets a 401 for each file of a gateway below a path.
func discard(file string) bool {
	if _, err := privatefile.Read(file+".rejected", replaceEvery); err == nil {
		return false
	}
	_ = os.Remove(file)                          // first, or a concurrent helper would take the rejected token for its replacement
	_ = privatefile.Write(file+".rejected", nil) // without the file, each 401 requests a token
	return true
}

func (j actionsJob) request(ctx context.Context) (token string, retry bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, j.url, nil)
	if err != nil || !oidc.IsSecure(req.URL) {
		return "", false, errors.New("ACTIONS_ID_TOKEN_REQUEST_URL is not an https:// URL")
	}
	query := req.URL.Query()
	query.Set("audience", j.audience)
	req.URL.RawQuery = query.Encode()
	req.Header.Set("Authorization", "Bearer "+j.secret)
	req.Close = true
	resp, err := httpclient.New(httpclient.Config{}).Do(req)
	if err != nil {
		return "", true, err
	}
	defer resp.Body.Close()
	if status := resp.StatusCode; status != http.StatusOK {
		return "", status >= http.StatusInternalServerError || status == http.StatusTooManyRequests, fmt.Errorf("%s returned %d", req.URL.Host, status)
	}
	var body struct{ Value string }
	if json.NewDecoder(io.LimitReader(resp.Body, maxResponse)).Decode(&body) != nil || !oidc.IsJWT(body.Value) {
		return "", false, fmt.Errorf("the response of %s contains no token", req.URL.Host)
	}
	return body.Value, false, nil
}
