package authcmd

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"net/http"
	"strings"

	"github.com/ringmod/ringmod/internal/source/retryafter"
)

const (
	// maxSends allows one retry with credentials that another request has obtained, and one after a run of its own.
	maxSends     = 3
	maxErrorBody = 64 << 10
	minSecret    = 8 // shorter words in a header, such as "Bearer", are not secrets
)

// ErrAfterNotFound accompanies an *Error if the response was a 404, which may well be true.
var ErrAfterNotFound = errors.New("the server had returned 404")

// Request is a request without a body.
type Request struct {
	HTTP *http.Request
	// Client sends it, and must have a CheckRedirect function.
	Client *http.Client
	// Server identifies one of a bounded set of servers, such as by its base URL.
	Server string
	// Probe means that 404 is the expected response, so that only 401 and 403 run the commands.
	Probe bool
}

// exchange is the state of one call of Do.
type exchange struct {
	server      string
	hasOwnLogin bool        // the caller has set an Authorization header
	sent        http.Header // the credentials from the commands; may be nil
	ran         bool        // the commands have run for this request
}

// Do sends r, over HTTPS with the credentials for its URL. After a 4xx response, it renews them and
// retries if they have changed. authorized reports whether the last request had any.
//
// If a command fails to renew them, the error is an *Error, even for a 404: some servers hide
// their content from requests without valid credentials.
func (h *Helper) Do(r Request) (resp *http.Response, authorized bool, err error) {
	ctx, u := r.HTTP.Context(), r.HTTP.URL
	if h == nil || u.Scheme != "https" {
		resp, err = r.Client.Do(r.HTTP)
		return resp, false, err
	}
	x := &exchange{server: r.Server, hasOwnLogin: r.HTTP.Header.Get("Authorization") != ""}
	if x.sent, err = h.credentials(ctx, u); err != nil {
		return nil, false, err
	}
	var last rejection
	for n := 1; ; n++ {
		if resp, err = r.send(x.sent); err != nil {
			return nil, false, err
		}
		if n > 1 {
			h.noteRetry(kind{r.Server, last.status}, resp.StatusCode != last.status)
		}
		if n == maxSends || !r.isRejection(resp) {
			return resp, x.sent != nil, nil
		}
		last = rejection{url: u, status: resp.StatusCode, input: Input(resp)}
		changed, err := h.renew(ctx, x, last)
		if !changed && err == nil {
			return resp, x.sent != nil, nil
		}
		_ = resp.Body.Close()
		if err != nil && last.status == http.StatusNotFound {
			err = errors.Join(err, ErrAfterNotFound)
		}
		if err != nil {
			return nil, false, err
		}
	}
}

// isRejection reports whether other credentials may change a response's status.
func (r Request) isRejection(resp *http.Response) bool {
	status := resp.StatusCode
	if _, throttles := retryafter.Throttles(status, resp.Header.Get("Retry-After")); throttles {
		return false
	}
	switch status {
	case http.StatusUnauthorized, http.StatusForbidden:
		return true
	case http.StatusProxyAuthRequired, http.StatusRequestTimeout:
		return false
	}
	return status/100 == 4 && !r.Probe
}

// send sends r with credentials, which follow redirects only until one leaves the host and port.
func (r Request) send(credentials http.Header) (*http.Response, error) {
	req, client, left := r.HTTP.Clone(r.HTTP.Context()), *r.Client, false
	maps.Copy(req.Header, credentials)
	client.CheckRedirect = func(next *http.Request, via []*http.Request) error {
		if left = left || next.URL.Scheme != "https" || next.URL.Host != req.URL.Host; left {
			for name := range credentials {
				next.Header.Del(name)
			}
		}
		return r.Client.CheckRedirect(next, via)
	}
	resp, err := client.Do(req)
	if err == nil && resp.StatusCode >= http.StatusBadRequest && credentials != nil {
		scrub(resp, credentials)
	}
	return resp, err
}

// scrub removes credentials that the server has quoted from the body of an error response.
func scrub(resp *http.Response, credentials http.Header) {
	body, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBody)) // a partial message is enough
	_ = resp.Body.Close()
	_, password, _ := (&http.Request{Header: credentials}).BasicAuth()
	secrets := []string{password}
	for _, values := range credentials {
		secrets = append(secrets, strings.Fields(strings.Join(values, " "))...)
	}
	for _, secret := range secrets {
		if len(secret) >= minSecret {
			body = bytes.ReplaceAll(body, []byte(secret), []byte("…"))
		}
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
}
