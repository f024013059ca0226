package upstream

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"time"

	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/config/authcmd"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/telemetry/spans"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	maxAttempts = 4                // maximum attempts per request, including the first
	pingAfter   = 15 * time.Second // idle time before an HTTP/2 ping, and the ping's timeout
)

// source is an HTTP or HTTPS endpoint: a module proxy or a checksum database.
type source struct {
	base *url.URL // without credentials
	auth string   // value of the Authorization header, from the URL; may be empty
	host *hostlimit.Host

	helper *authcmd.Helper // may be nil
}

func (c *Client) newSource(base *url.URL) *source {
	clean := *base
	clean.User = nil
	s := &source{base: &clean, host: c.cfg.Hosts.Host(clean.Host, hostlimit.Proxy)}
	if base.Scheme == "https" && !isGoProject(base) { // a failing command must not affect sources that need no credentials
		s.helper = c.helper
	}
	if base.User != nil {
		password, _ := base.User.Password()
		s.auth = basicAuth(base.User.Username(), password)
	}
	return s
}

// url returns base/name, escaped as the go command does it for module paths.
func (s *source) url(name string) string {
	u := *s.base
	elements := sliceutil.Map(strings.Split(name, "/"), url.PathEscape)
	u.RawPath = strings.TrimSuffix(s.base.EscapedPath(), "/") + "/" + strings.Join(elements, "/")
	u.Path = strings.TrimSuffix(s.base.Path, "/") + "/" + name
	return u.String()
}

func (c *Client) initTransport() {
	d := newDialer(c.cfg)
	proxy := c.cfg.Proxy
	if proxy == nil {
		proxy = http.ProxyFromEnvironment
	}
	c.transport = &hopTransport{hosts: c.cfg.Hosts, dialer: d, received: c.cfg.Received, base: &http.Transport{
		Proxy:                  proxy,
		DialContext:            d.dialPlain,
		DialTLSContext:         d.dialTLS,
		TLSClientConfig:        d.tls,
		OnProxyConnectResponse: checkTunnel,
		TLSHandshakeTimeout:    c.cfg.Timeouts.TLS, // applies only behind a forward proxy; otherwise dialTLS does the handshake
		ForceAttemptHTTP2:      true,
		MaxIdleConnsPerHost:    cmp.Or(max(c.cfg.PerHost, 0), hostlimit.DefaultAtOnce),
		IdleConnTimeout:        90 * time.Second,
		// Pings detect a dead connection, on which every request would otherwise time out.
		HTTP2: &http.HTTP2Config{SendPingTimeout: pingAfter, PingTimeout: pingAfter},
	}}
}

// httpClient returns a client for one request. All clients share their connections.
func (c *Client) httpClient(o cacheapi.Options) *http.Client {
	return &http.Client{CheckRedirect: checkRedirect, Transport: requestTransport{c.transport, o}}
}

// checkRedirect applies the go command's redirect rules (cmd/go/internal/web/http.go).
func checkRedirect(req *http.Request, via []*http.Request) error {
	if len(via) >= 10 {
		return redirectError("stopped after 10 redirects")
	}
	if req.URL.Scheme == "http" && via[len(via)-1].URL.Scheme == "https" {
		return redirectError("refusing to follow a redirect from https to http")
	}
	req.Header.Del("Referer") // the query of a base URL may contain a token
	return nil
}

type request struct {
	src     *source
	kind    target.Kind
	name    string // relative to src.base
	options cacheapi.Options
	queue   *hostlimit.Request // set by Client.get
	rest    []entry            // see entry.rest
}

type failure struct {
	err         *cacheapi.Error
	retry       bool            // another attempt may succeed
	unavailable bool            // no response, or a 503 without Retry-After
	connected   bool            // a connection was established
	throttled   bool            // the host is rate limiting requests
	overloaded  bool            // see hostlimit.Request.Overloaded
	host        *hostlimit.Host // the host that failed, which may be a redirect target or forward proxy
}

// send requests r with the extra header fields, retrying transient failures and waiting out
// rate limits. The caller must call r.queue.Leave. The response has
// status 200, 206 (for a range request) or 304 (for a conditional one). Errors from send are
// *cacheapi.Error values, but errors from reading the body are not. Reading fails if the transfer
// stalls.
func (c *Client) send(ctx context.Context, r request, header http.Header) (*http.Response, error) {
	h := r.src.host
	deadline := time.Now()
	if r.options.May(purpose.RetryProxy) {
		deadline = deadline.Add(c.cfg.Timeouts.Retry)
	}
	for n := 1; ; {
		queued := time.Now()
		if err := r.queue.Turn(ctx); err != nil {
			return nil, waitError(ctx, h, err)
		}
		began := time.Now()
		deadline = deadline.Add(began.Sub(queued))
		resp, f := c.attempt(ctx, r, header)
		if f == nil {
			return resp, nil
		}
		if ctx.Err() != nil {
			h.Dropped()
			return nil, contextError(ctx, h.Name())
		}
		if r.isOverload(f) {
			h.Dropped()
			r.queue.Leave()
			deadline = deadline.Add(time.Since(began))
			continue
		}
		if f.throttled {
			h.Dropped()
			if !r.queue.Requeue(ctx, f.host) {
				return nil, waitError(ctx, h, f.err)
			}
			deadline = deadline.Add(time.Since(began))
			continue
		}
		delay := c.backoff(n)
		late := time.Now().Add(max(delay, f.err.RetryAfter)).After(deadline)
		final := !f.retry || n == maxAttempts || late || !f.host.Patient()
		if f.unavailable && r.options.May(purpose.CountAgainstHost) && (final || f.host != h) {
			f.host.Failed(r.name, began, f.connected, f.err)
		}
		if final {
			h.Dropped()
			return nil, f.err
		}
		c.cfg.Logger.DebugContext(ctx, "upstream request failed, retrying", "upstream", h.Name(), "key", r.name, "attempt", n, "err", f.err)
		if work.Sleep(ctx, delay) != nil {
			return nil, contextError(ctx, h.Name())
		}
		n++
	}
}

// isOverload reports whether f is put down to the wide limits, so that r returns to the queue. A timeout is not if the
// host may hang, or if another source may answer, because r could then wait for a second one.
func (r request) isOverload(f *failure) bool {
	if f.overloaded || !f.unavailable || !r.queue.Overloaded(0, "no response") {
		return f.overloaded
	}
	timedOut, hasAlternative := f.err.Reason == cacheapi.Slow, r.options.SkipThrottled
	return !timedOut || (!hasAlternative && r.queue.WasOvertaken())
}

func waitError(ctx context.Context, h *hostlimit.Host, err error) error {
	if ctx.Err() != nil {
		return contextError(ctx, h.Name())
	}
	return asError(err)
}

// backoff returns the delay after attempt n, counted from 1. Over maxAttempts attempts, the delays
// add up to at most 28% of Timeouts.Retry.
func (c *Client) backoff(n int) time.Duration {
	budget := c.cfg.Timeouts.Retry
	return work.Backoff{Min: budget / 25, Max: budget / 2}.Delay(n - 1)
}

func (c *Client) attempt(ctx context.Context, r request, header http.Header) (*http.Response, *failure) {
	name := r.src.host.Name()
	ctx, span := spans.Start(ctx, trace.SpanKindClient, "upstream GET", spans.Key.String(r.name), semconv.ServerAddress(name))
	ctx, stop := context.WithCancelCause(ctx)
	cancel := func(cause error) { // also called when the body is closed
		stop(cause)
		spans.End(span, cause)
	}
	limit := c.cfg.Timeouts.Header
	defer time.AfterFunc(limit, func() { cancel(&timeoutError{text: fmt.Sprintf("no response within %v", limit)}) }).Stop()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, r.src.url(r.name), nil)
	if err != nil {
		cancel(nil)
		return nil, &failure{err: broken(name, err, "cannot build a URL for %s", r.name), host: r.src.host}
	}
	auth := c.authorization(ctx, r.src)
	c.setHeader(req, r, auth, header)
	start := time.Now()
	//nolint:contextcheck // req carries ctx
	resp, helped, err := r.src.helper.Do(authcmd.Request{HTTP: req, Client: c.httpClient(r.options), Server: r.src.base.String(), Probe: !r.options.May(purpose.RenewLogin)})
	if err != nil {
		c.cfg.Observer(name, 0, time.Since(start))
		f := requestFailure(r.src.host, err, context.Cause(ctx))
		cancel(f.err)
		return nil, f
	}
	span.SetAttributes(semconv.HTTPResponseStatusCode(resp.StatusCode))
	c.cfg.Observer(name, resp.StatusCode, time.Since(start))
	resp.Body = newStallReader(ctx, resp.Body, c.cfg.Timeouts.Stall, cancel)
	if f := c.classify(ctx, r, resp, header, auth, helped); f != nil {
		cancel(f.err)
		_ = resp.Body.Close()
		return nil, f
	}
	return resp, nil
}

// classify returns the failure that resp represents, or nil, and updates the host's health state.
func (c *Client) classify(ctx context.Context, r request, resp *http.Response, header http.Header, auth string, helped bool) *failure {
	hop, _ := c.transport.hop(resp.Request)
	f := checkResponse(r, hop, resp, header)
	hostIsHealthy := f == nil || (!f.unavailable && !f.throttled && !f.overloaded)
	if hostIsHealthy {
		r.queue.Accepted(hop.host)
	}
	if f == nil {
		return nil
	}
	if f.err.Reason == cacheapi.Denied && hop.from == "" {
		c.explainDenial(ctx, f, r.src, resp.StatusCode, auth, helped)
	}
	return hop.attributeResponse(f, resp.StatusCode)
}

func (c *Client) setHeader(req *http.Request, r request, auth string, header http.Header) {
	req.Header.Set("User-Agent", UserAgent(c.cfg.Version, c.cfg.Contact))
	if c.cfg.Via != "" {
		req.Header.Set("Via", c.cfg.Via)
	}
	if auth != "" {
		req.Header.Set("Authorization", auth)
	}
	if r.kind == target.Zip {
		req.Header.Set("Accept-Encoding", "identity") // compression would hide the length and prevent resuming with a range request
	}
	maps.Copy(req.Header, header)
}

// checkResponse returns a failure if the status, encoding, type or length of resp is unacceptable.
// It throttles a host that is rate limiting requests, and decodes a compressed body.
func checkResponse(r request, last *hop, resp *http.Response, header http.Header) *failure {
	name := last.host.Name()
	switch {
	case resp.StatusCode == http.StatusOK:
	case resp.StatusCode == http.StatusPartialContent && header.Get("Range") != "":
	case resp.StatusCode == http.StatusNotModified && (header.Get("If-None-Match") != "" || header.Get("If-Modified-Since") != ""):
		return nil
	default:
		f := statusError(name, resp)
		if f.throttled || resp.StatusCode >= http.StatusInternalServerError {
			f.overloaded = r.queue.Overloaded(f.err.RetryAfter, statusLine(resp.StatusCode))
		}
		if f.throttled && !f.overloaded {
			// The body may name the module, so other requests get only the status.
			f.err.RetryAfter = r.queue.Refused(last.host, f.err.RetryAfter, statusLine(resp.StatusCode))
			f.err.ModuleOnly = !last.host.IsPaused()
		}
		return f
	}
	if err := decode(name, resp); err != nil {
		return &failure{err: err}
	}
	mediaType, _, _ := strings.Cut(resp.Header.Get("Content-Type"), ";")
	if r.kind != target.Zip && strings.EqualFold(strings.TrimSpace(mediaType), "text/html") {
		title := strings.TrimSuffix(": "+oneLine(bodyText(resp)), ": ")
		return &failure{err: broken(name, errNotAFile, "unexpected HTML response%s", title)}
	}
	if resp.StatusCode == http.StatusOK && resp.ContentLength > Limit(r.kind) {
		return &failure{err: tooLarge(name, r.kind)}
	}
	return nil
}

// stallReader wraps a response body. If a read blocks for longer than limit, it cancels the request
// with a *timeoutError.
type stallReader struct {
	ctx    context.Context //nolint:containedctx // the attempt's context lives as long as its body
	rc     io.ReadCloser
	limit  time.Duration
	timer  *time.Timer
	cancel context.CancelCauseFunc
}

func newStallReader(ctx context.Context, rc io.ReadCloser, limit time.Duration, cancel context.CancelCauseFunc) *stallReader {
	timer := time.AfterFunc(limit, func() { cancel(&timeoutError{text: fmt.Sprintf("no data received for %v", limit)}) })
	timer.Stop()
	return &stallReader{ctx, rc, limit, timer, cancel}
}

func (w *stallReader) Read(p []byte) (int, error) {
	w.timer.Reset(w.limit)
	n, err := w.rc.Read(p)
	w.timer.Stop()
	if err != nil && !errors.Is(err, io.EOF) {
		if s, ok := errors.AsType[*timeoutError](context.Cause(w.ctx)); ok {
			err = s
		}
	}
	return n, err
}

func (w *stallReader) Close() error {
	w.timer.Stop()
	w.cancel(nil)
	return w.rc.Close()
}

// authorization returns the Authorization header for s, using the credentials in its URL or else
// those in the netrc file. It returns "" if there are none that may be sent.
func (c *Client) authorization(ctx context.Context, s *source) string {
	if s.auth != "" || !maySendCredentials(s.base) {
		return s.auth
	}
	if m, ok := c.netrc.Current(ctx).For(s.base); ok {
		return basicAuth(m.Login, m.Password)
	}
	return ""
}

func basicAuth(login, password string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(login+":"+password))
}

// explainDenial adds to f's message which credentials were sent, or why none were. It makes f
// retryable if the credentials have changed since the request. helped means that s.helper has supplied some.
func (c *Client) explainDenial(ctx context.Context, f *failure, s *source, status int, sent string, helped bool) {
	f.retry = c.authorization(ctx, s) != sent
	if status == http.StatusUnauthorized {
		f.err.Err = errUnauthorized
	} else if status == http.StatusForbidden && (helped || sent != "") {
		f.err.Err = errLoginForbidden
	}
	switch {
	case helped:
		f.err.Text += " (using the credentials from --upstream-auth)"
	case s.auth != "":
		f.err.Text += " (using the credentials in the upstream URL)"
	case sent != "":
		f.err.Text += " (using the credentials in the netrc file)"
	case status != http.StatusUnauthorized: // add nothing: other statuses, such as 403, usually come from a policy rather than missing credentials
	case !maySendCredentials(s.base), c.helper != nil && s.base.Scheme != "https":
		f.err.Text += " (credentials are sent only over https)"
	case s.helper != nil:
		f.err.Text += " (--upstream-auth printed no credentials for this URL)"
	default:
		f.err.Text += " (no netrc entry for " + s.base.Host + ")"
	}
}
