package objects

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/ringmod/ringmod/internal/textfmt"
)

const (
	// MaxErrorBody limits how much of an error response is read.
	MaxErrorBody = 64 << 10
	// MaxDocument limits a page of a listing, or an object's metadata.
	MaxDocument = 64 << 20
)

// Client sends the requests of a [Service] and words its errors.
type Client struct {
	Location  string // such as "bucket modules at https://storage.googleapis.com"
	Transport http.RoundTripper
}

// Send sends req without following redirects, which could lead to a page that looks like content.
func (c Client) Send(req *http.Request) (*http.Response, error) {
	req.Header.Set("User-Agent", "ringmod")
	resp, err := c.Transport.RoundTrip(req)
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		err = fmt.Errorf("%w: set SSL_CERT_FILE to the CA certificate file, and restart", err)
	}
	return resp, c.Wrap(err)
}

// Wrap adds the location to an error that is not a response. It returns nil if err is nil.
func (c Client) Wrap(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", c.Location, err)
}

// Refusal is an error response.
type Refusal struct {
	Kind          Kind // if Other, it is derived from Status
	Status        int
	Code, Message string
	Fix           string
}

// Refused returns r as an [*Error].
func (c Client) Refused(r Refusal) error {
	switch {
	case r.Kind != Other:
	case r.Status == http.StatusTooManyRequests:
		r.Kind = Throttled
	case r.Status == http.StatusRequestTimeout || r.Status >= http.StatusInternalServerError:
		r.Kind = Transient
	}
	message, _, _ := strings.Cut(r.Message, "\n") // Azure appends the request ID and the time
	message = cmp.Or(message, http.StatusText(r.Status))
	status := strings.TrimSpace(fmt.Sprint(r.Status, " ", textfmt.Line(r.Code, 100)))
	text := fmt.Sprintf("%s: %s (%s)", c.Location, strings.TrimSuffix(textfmt.Line(message, 400), "."), status)
	if r.Fix != "" {
		text += ": " + r.Fix
	}
	return &Error{Kind: r.Kind, Text: text}
}

// Unexpected returns the error for a successful response that cannot have come from the service.
func (c Client) Unexpected(resp *http.Response) error {
	return c.Refused(Refusal{Status: resp.StatusCode, Message: "unexpected response", Fix: "check the endpoint and any proxy in front of the store"})
}

// Body returns the body of a response with an object's content, or closes it and fails. proof names
// a header that only the service sets, and encoding the header with the object's stored encoding.
func (c Client) Body(resp *http.Response, key, proof, encoding string) (io.ReadCloser, error) {
	var err error
	switch {
	case resp.Header.Get(proof) == "":
		err = c.Unexpected(resp)
	case resp.Header.Get(encoding) == "gzip":
		err = c.Wrap(fmt.Errorf("%s is stored with Content-Encoding: gzip: upload it uncompressed", key))
	case resp.ContentLength < 0:
		err = c.Wrap(ErrNoLength)
	default:
		return resp.Body, nil
	}
	_ = resp.Body.Close()
	return nil, err
}

// ErrNoLength means that a response does not state the size of an object.
var ErrNoLength = errors.New("the response has no Content-Length: check any proxy in front of the store")

// SetBody makes the result of open the body of req, which the transport may then send again.
func SetBody(req *http.Request, size int64, open func() io.Reader) {
	req.ContentLength = size
	if size > 0 {
		req.Body = io.NopCloser(open())
		req.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(open()), nil }
	}
}

// Escape escapes s as one element of a URL path. Unlike url.PathEscape, it escapes the plus sign of
// "+incompatible", which some servers read as a space.
func Escape(s string) string { return strings.ReplaceAll(url.QueryEscape(s), "+", "%20") }

// ParseEndpoint parses the base URL of a service. source names the setting, for the error.
func ParseEndpoint(source, text string) (*url.URL, error) {
	u, err := url.Parse(strings.TrimRight(text, "/"))
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil || strings.ContainsAny(text, "?#=,; ") {
		return nil, fmt.Errorf("%s must be a URL such as https://HOST, without credentials, a query or other settings", source) // omits the text, which may contain a secret
	}
	return u, nil
}
