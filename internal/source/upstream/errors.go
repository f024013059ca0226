package upstream

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"io"
	"mime"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"syscall"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/config/authcmd"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/source/retryafter"
	"github.com/ringmod/ringmod/internal/textfmt"
)

const (
	maxErrorBody = 4 << 10 // maximum bytes of a response body that are searched for an error message
	maxText      = 400     // maximum bytes of external text, such as a response body, quoted in an error
)

// timeoutError is the cause with which a request is canceled when a source takes too long.
type timeoutError struct {
	text  string
	retry bool // another attempt may succeed
}

func (s *timeoutError) Error() string { return s.text }

type redirectError string

func (e redirectError) Error() string { return string(e) }

func contextError(ctx context.Context, source string) *cacheapi.Error {
	text := "request canceled before a response arrived"
	if errors.Is(ctx.Err(), context.DeadlineExceeded) || errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
		text = "no response before the request deadline"
	}
	return slow(source, ctx.Err(), text)
}

// broken returns an error with reason Broken. It replaces io.EOF with io.ErrUnexpectedEOF so that a
// lost connection cannot be mistaken for the end of the body.
func broken(source string, err error, format string, args ...any) *cacheapi.Error {
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return &cacheapi.Error{Reason: cacheapi.Broken, Source: source, Text: fmt.Sprintf(format, args...), Err: err}
}

func slow(source string, err error, text string) *cacheapi.Error {
	return &cacheapi.Error{Reason: cacheapi.Slow, Source: source, Text: text, Err: err}
}

// requestFailure classifies an error that http.Client.Do returned for a request to host. cause is
// the context.Cause of the attempt's context, or nil if that context is not done.
func requestFailure(host *hostlimit.Host, err, cause error) *failure {
	if e, ok := errors.AsType[*hopError](err); ok {
		return e.failure(cause)
	}
	if e, ok := errors.AsType[*authcmd.Error](err); ok {
		host.Answered() // its rejection has made the command run
		failed := broken(host.Name(), e, "%v; ask the proxy operator to check --upstream-auth", e)
		failed.PartlyAbsent = errors.Is(err, authcmd.ErrAfterNotFound) // the token may still work for the module that has this package
		return &failure{err: failed, host: host, connected: true}
	}
	if e, ok := errors.AsType[*pausedError](err); ok {
		return &failure{err: e.cause, host: e.host, throttled: true}
	}
	if backoffErr, ok := errors.AsType[*cacheapi.Error](err); ok { // the request was held back because a redirect target or forward proxy is in backoff
		return &failure{err: backoffErr, host: host}
	}
	f := transportError(host.Name(), err, cause)
	f.host, f.connected = host, true
	return f
}

// transportError classifies an error below the HTTP layer. See requestFailure for cause.
func transportError(source string, err, cause error) *failure {
	if u, ok := errors.AsType[*url.Error](err); ok {
		err = u.Err // drop the URL, which may be a signed URL that grants access
	}
	if strings.HasPrefix(err.Error(), "failed to parse Location header") { // this net/http message also quotes the URL
		err = redirectError("redirected to an invalid URL")
	}
	for _, err := range []error{cause, err} {
		if s, ok := errors.AsType[*timeoutError](err); ok {
			return &failure{err: slow(source, err, s.text), retry: s.retry, unavailable: true}
		}
	}
	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		return dnsError(source, dns, err)
	}
	if e := tlsError(source, err); e != nil {
		return &failure{err: e, unavailable: true}
	}
	if redirect, ok := errors.AsType[redirectError](err); ok {
		return &failure{err: broken(source, err, "%s", string(redirect))}
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return &failure{err: broken(source, err, "%s", errnoText(errno)), retry: true, unavailable: true}
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return &failure{err: broken(source, err, "connection closed without a response"), retry: true, unavailable: true}
	}
	text := oneLine(strings.TrimPrefix(err.Error(), "net/http: "))
	if t, ok := errors.AsType[net.Error](err); ok && t.Timeout() {
		return &failure{err: slow(source, err, text), retry: true, unavailable: true}
	}
	return &failure{err: broken(source, err, "%s", text), retry: true, unavailable: true}
}

// errnoText returns errno's message as a phrase. Windows messages are full sentences, so it removes
// their period and initial capital.
func errnoText(errno syscall.Errno) string {
	text := errno.Error()
	if short, ok := strings.CutSuffix(text, "."); ok {
		return strings.ToLower(short[:1]) + short[1:]
	}
	return text
}

func dnsError(source string, dns *net.DNSError, err error) *failure {
	switch {
	case dns.IsNotFound:
		return &failure{err: broken(source, err, "no such host"), unavailable: true}
	case dns.IsTimeout:
		return &failure{err: slow(source, err, "no response from DNS"), retry: true, unavailable: true}
	default:
		return &failure{err: broken(source, err, "DNS: %s", oneLine(dns.Err)), retry: true, unavailable: true}
	}
}

// tlsError describes a TLS error. It returns nil for other errors.
func tlsError(source string, err error) *cacheapi.Error {
	if e, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		if _, unknown := errors.AsType[x509.UnknownAuthorityError](e.Err); unknown {
			return broken("the connection to "+source, err, "certificate is signed by untrusted CA %q: set SSL_CERT_FILE on the nodes to a file that contains this CA, and restart them", issuerName(e.UnverifiedCertificates))
		}
		return broken(source, err, "certificate verification failed: %s", oneLine(strings.TrimPrefix(e.Err.Error(), "x509: ")))
	}
	if e, ok := errors.AsType[tls.AlertError](err); ok {
		return broken(source, err, "TLS: %s", oneLine(e.Error()))
	}
	_, noTLS := errors.AsType[tls.RecordHeaderError](err)
	if noTLS || errors.Is(err, http.ErrSchemeMismatch) {
		return broken(source, err, "server does not use HTTPS on this port")
	}
	return nil
}

// issuerName returns the name of the CA that issued the last certificate in chain.
func issuerName(chain []*x509.Certificate) string {
	if len(chain) == 0 {
		return "?"
	}
	name := chain[len(chain)-1].Issuer
	return oneLine(cmp.Or(name.CommonName, strings.Join(name.Organization, " "), name.String()))
}

func statusLine(status int) string {
	return strings.TrimSpace(fmt.Sprintf("%d %s", status, http.StatusText(status)))
}

// statusError classifies an error response. Only 404 and 410 mean that a file does not exist.
func statusError(source string, resp *http.Response) *failure {
	body := bodyText(resp)
	line := oneLine(body)
	text := statusLine(resp.StatusCode)
	if line != "" && !strings.Contains(text, line) {
		text += ": " + line
	}
	e := &cacheapi.Error{Reason: cacheapi.Broken, Source: source, Text: text}
	var retry, unavailable bool
	if delay, throttles := retryafter.Throttles(resp.StatusCode, resp.Header.Get("Retry-After")); throttles {
		e.Reason, e.RetryAfter = cacheapi.Busy, delay
		return &failure{err: e, throttled: true}
	}
	switch status := resp.StatusCode; status {
	case http.StatusNotFound:
		e.Reason = cacheapi.NotFound
	case http.StatusGone:
		e.Reason = cacheapi.Gone
	case http.StatusServiceUnavailable:
		retry, unavailable = true, true
	case http.StatusRequestTimeout, http.StatusBadGateway, http.StatusGatewayTimeout:
		retry = true
	case http.StatusProxyAuthRequired:
	default:
		if status >= 400 && status < 500 { // a retry would get the same response
			e.Reason = cacheapi.Denied
		}
		retry = status/10 == 52 // Cloudflare sends 52x in place of 502 and 504
	}
	if failed := failureLine(body); e.Reason.Absent() && failed != "" {
		e.Reason, e.Err, e.Text = cacheapi.Broken, errFalseNotFound, fmt.Sprintf("%d %s: %s", resp.StatusCode, http.StatusText(resp.StatusCode), failed)
		e.PartlyAbsent = true // the path may be a package of a module that the proxy still has
	}
	if e.Reason.Absent() && line != "" {
		e.Text = line // omit the status, which the reason already conveys
	}
	if e.Reason.Absent() && strings.Contains(body, "terminal prompts disabled") { // the upstream's git needed credentials
		e.Text += "; if the module is private, ask the proxy operator to add it to --private"
	}
	return &failure{err: e, retry: retry, unavailable: unavailable}
}

// messagePattern matches the title of an HTML page or the message of a JSON error document.
var messagePattern = regexp.MustCompile(`(?is)<title[^>]*>(.*?)</title>|"(?:message|error|detail)"\s*:\s*("(?:[^"\\]|\\.)*")`)

// bodyText extracts the message from a plain text, HTML or JSON error body.
func bodyText(resp *http.Response) string {
	mediaType, params, err := mime.ParseMediaType(resp.Header.Get("Content-Type"))
	if c := strings.ToLower(params["charset"]); c != "" && c != "utf-8" && c != "us-ascii" {
		return ""
	}
	data, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBody)) // a partial body is enough
	if err != nil {
		mediaType, _, _ = strings.Cut(http.DetectContentType(data), ";")
	}
	if mediaType == "text/plain" {
		return string(data)
	}
	found := messagePattern.FindSubmatch(data)
	if found == nil {
		return ""
	}
	var message string
	_ = json.Unmarshal(found[2], &message)
	return cmp.Or(message, html.UnescapeString(string(found[1])))
}

// oneLine returns the first non-blank line of s, joined with the next as long as a line ends in a
// colon. The result is truncated and safe to print on a terminal.
func oneLine(s string) string {
	s = strings.TrimSpace(s)
	end := 0
	for line := range strings.Lines(s) {
		end += len(line)
		if !strings.HasSuffix(strings.TrimSpace(line), ":") {
			break
		}
	}
	return textfmt.Line(strings.ToValidUTF8(s[:end], ""), maxText)
}

// errFalseNotFound is wrapped by the error for a 404 or 410 whose body reports a failure, or that follows a part of a
// zip. The next GOPROXY entry is tried as after any 404, but the file is not considered absent.
var errFalseNotFound = errors.New("not-found response that reports an upstream failure")

// failurePhrases appear in the 404 responses of module proxies that could not determine whether a
// file exists. Each contains a space or colon, so that no module path can match one.
var failurePhrases = []string{
	"timed out", "i/o timeout", "handshake timeout", "gateway timeout", "timeout was reached", "timeout exceeded", "deadline exceeded",
	"bad upstream", "bad gateway", "service unavailable", "temporarily unavailable", "internal server error", "returned error: 5",
	"too many requests", "rate limit exceeded",
	"failed to connect", "could not connect", "couldn't connect", "connection refused", "connection reset", "connection closed",
	"network is unreachable", "no route to host", "unexpected eof", "early eof", "hung up unexpectedly",
	"server misbehaving", "temporary failure", "x509: ", "ssl certificate problem",
	"no space left", "out of memory", "cannot allocate memory", "signal: killed",
}

func failureLine(text string) string {
	for line := range strings.Lines(text) {
		lower := strings.ToLower(line)
		for _, phrase := range failurePhrases {
			if strings.Contains(lower, phrase) {
				return oneLine(line)
			}
		}
	}
	return ""
}
