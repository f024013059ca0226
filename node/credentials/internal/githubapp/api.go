package githubapp

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/version"
)

const (
	maxResponseSize = 1 << 20
	maxMessageSize  = 200
	// readOnly restricts a token, whatever else the app may do.
	readOnly = `{"permissions":{"contents":"read"}}`
)

// ErrRejected is wrapped by errors that persist until the app or its configuration is fixed.
var ErrRejected = errors.New("GitHub rejected the app")

var errNotInstalled = errors.New("the app is not installed for the repository's owner")

// validToken matches what can be written to a netrc file.
var validToken = regexp.MustCompile(`^[[:graph:]]+$`)

// session sends the requests of one renewal.
type session struct {
	app    App
	client http.Client
	jwt    string
}

// response has the fields of all responses that a session reads.
type response struct {
	ID        uint64    `json:"id"`
	Token     string    `json:"token"`
	ExpiresAt time.Time `json:"expires_at"`
	Message   string    `json:"message"`

	status int
	header http.Header
}

// requestToken returns a new token and its lifetime, which is at least twice expiryMargin. It looks
// up the installation each time, because reinstalling an app changes the ID.
func requestToken(ctx context.Context, client *http.Client, a account) (string, time.Duration, *cacheapi.Error) {
	jwt, signErr := a.app.sign()
	if signErr != nil {
		return "", 0, a.app.failure(cacheapi.Internal, signErr.Error(), signErr)
	}
	s := &session{app: a.app, client: *client, jwt: jwt}
	s.client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	id, err := s.installationID(ctx, a.owner)
	if err != nil {
		return "", 0, err
	}
	resp, err := s.call(ctx, http.MethodPost, "/app/installations/"+id+"/access_tokens", readOnly)
	if err != nil {
		return "", 0, err
	}
	lifetime := resp.ExpiresAt.Sub(resp.date())
	if !validToken.MatchString(resp.Token) || lifetime < 2*expiryMargin {
		return "", 0, a.app.failure(cacheapi.Broken, "the response has no usable token", nil)
	}
	return resp.Token, lifetime, nil
}

func (s *session) installationID(ctx context.Context, owner string) (string, *cacheapi.Error) {
	if s.app.Installation != "" {
		return s.app.Installation, nil
	}
	for _, kind := range []string{"/orgs/", "/users/"} {
		resp, err := s.call(ctx, http.MethodGet, kind+url.PathEscape(owner)+"/installation", "")
		switch {
		case resp.status == http.StatusNotFound:
			continue
		case err != nil:
			return "", err
		case resp.ID == 0:
			return "", s.app.failure(cacheapi.Broken, "the response has no installation ID", nil)
		}
		return strconv.FormatUint(resp.ID, 10), nil
	}
	// An unknown app ID or a wrong API URL also results in 404.
	if _, err := s.call(ctx, http.MethodGet, "/app", ""); err != nil {
		return "", err
	}
	return "", s.app.failure(cacheapi.Denied, errNotInstalled.Error(), errNotInstalled)
}

// call sends a request. For an unsuccessful status, it returns both the response and an error.
func (s *session) call(ctx context.Context, method, path, body string) (response, *cacheapi.Error) {
	req, err := http.NewRequestWithContext(ctx, method, s.app.API+path, strings.NewReader(body))
	if err != nil {
		return response{}, s.transportError(err)
	}
	req.Header.Set("Authorization", "Bearer "+s.jwt)
	req.Header.Set("Accept", "application/vnd.github+json")
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("User-Agent", "ringmod/"+version.String())
	raw, err := s.client.Do(req)
	if err != nil {
		return response{}, s.transportError(err)
	}
	defer raw.Body.Close()
	data, err := io.ReadAll(io.LimitReader(raw.Body, maxResponseSize))
	if err != nil {
		return response{}, s.transportError(err)
	}
	resp := response{status: raw.StatusCode, header: raw.Header}
	_ = json.Unmarshal(data, &resp) // error pages need not be JSON, and callers check their fields
	if resp.status != http.StatusOK && resp.status != http.StatusCreated {
		return resp, s.statusError(resp)
	}
	return resp, nil
}

func (s *session) transportError(err error) *cacheapi.Error {
	if errors.Is(err, context.DeadlineExceeded) {
		return s.app.failure(cacheapi.Slow, "the API did not respond in time", nil)
	}
	if e, ok := errors.AsType[*url.Error](err); ok {
		err = e.Err // without the URL, which names an owner
	}
	return s.app.failure(cacheapi.Broken, s.scrub(err.Error()), nil)
}

// rejections maps the statuses with which GitHub rejects an app to their fixes.
var rejections = map[int]string{
	http.StatusUnauthorized:        "check github-app-id, github-app-key and the node's clock",
	http.StatusForbidden:           "check that the installation is not suspended and allows the node's address",
	http.StatusNotFound:            "check github-app-id, github-installation-id and github-api-url",
	http.StatusUnprocessableEntity: "give the app read access to repository contents",
}

func (s *session) statusError(resp response) *cacheapi.Error {
	text := s.scrub(fmt.Sprintf("status %d %s", resp.status, resp.Message))
	if delay, limited := resp.rateLimit(); limited {
		err := s.app.failure(cacheapi.Busy, text, nil)
		err.RetryAfter = min(delay, time.Hour)
		return err
	}
	if fix, ok := rejections[resp.status]; ok {
		return s.app.failure(cacheapi.Denied, text+"; "+fix, ErrRejected)
	}
	return s.app.failure(cacheapi.Broken, text, nil)
}

func (s *session) scrub(text string) string {
	return textfmt.Line(strings.ReplaceAll(text, s.jwt, "…"), maxMessageSize)
}

// rateLimit reports whether the response signals a rate limit, and how long to wait.
func (r response) rateLimit() (delay time.Duration, limited bool) {
	if r.status != http.StatusForbidden && r.status != http.StatusTooManyRequests {
		return 0, false
	}
	if seconds, err := strconv.ParseUint(r.header.Get("Retry-After"), 10, 32); err == nil {
		return time.Duration(seconds) * time.Second, true
	}
	exhausted := r.header.Get("X-Ratelimit-Remaining") == "0"
	if reset, err := strconv.ParseInt(r.header.Get("X-Ratelimit-Reset"), 10, 64); err == nil && exhausted {
		return time.Unix(reset, 0).Sub(r.date()), true
	}
	return time.Minute, exhausted || r.status == http.StatusTooManyRequests || strings.Contains(r.Message, "rate limit")
}

// date returns the time of the response, by the server's clock if possible.
func (r response) date() time.Time {
	if date, err := http.ParseTime(r.header.Get("Date")); err == nil {
		return date
	}
	return time.Now()
}

func (a App) failure(reason cacheapi.Reason, text string, cause error) *cacheapi.Error {
	host, _, _ := strings.Cut(strings.TrimPrefix(a.API, "https://"), "/")
	return &cacheapi.Error{Reason: reason, Source: host, Text: "cannot get a GitHub App token: " + text, Err: cause}
}
