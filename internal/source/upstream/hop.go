package upstream

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
)

// hopTransport sends requests, and tracks redirect targets and forward proxies. Each has
// its own backoff state, and is named in its errors instead of the original host.
type hopTransport struct {
	base     *http.Transport
	hosts    *hostlimit.Hosts
	dialer   *dialer
	received func(bytes int64)
}

// hop describes one request in a redirect chain.
type hop struct {
	host      *hostlimit.Host // the destination
	hostname  string          // the destination's name without the port
	from      string          // the earliest host in the redirect chain that differs from the destination, or ""
	proxy     *hostlimit.Host // the forward proxy, or nil
	proxyURL  *url.URL
	proxyEnv  string       // environment variable that configured the proxy, if any
	cleartext bool         // plain HTTP through a forward proxy, so a response may come from that proxy itself
	addr      atomic.Value // the remote address as a string, once connected
}

// hopError is the error of a request that got no response.
type hopError struct {
	*hop

	err error
}

func (e *hopError) Error() string { return e.err.Error() }
func (e *hopError) Unwrap() error { return e.err }

// requestTransport is the http.RoundTripper for one request and its redirects.
type requestTransport struct {
	hops    *hopTransport
	options cacheapi.Options
}

func (t requestTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	return t.hops.roundTrip(req, t.options)
}

func (h *hopTransport) roundTrip(req *http.Request, o cacheapi.Options) (*http.Response, error) {
	hp, err := h.hop(req)
	if err == nil {
		err = h.checkHosts(req.Context(), hp, o)
	}
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancelCause(req.Context())
	timer := h.startTimer(hp, cancel)
	defer timer.Stop()
	trace := &httptrace.ClientTrace{
		GotConn: func(info httptrace.GotConnInfo) { hp.addr.Store(info.Conn.RemoteAddr().String()) },
		GetConn: func(string) {
			if _, isRepeat := hp.connection(); isRepeat { // the failed connection says nothing about the next
				hp.addr.Store("")
				timer.Reset(h.connectLimit(hp))
			}
		},
	}
	resp, err := h.send(req.WithContext(httptrace.WithClientTrace(ctx, trace)))
	addr, connected := hp.connection()
	if connected && hp.proxy != nil {
		hp.proxy.Answered()
	}
	if err == nil {
		h.dialer.markResponded(addr)
		return resp, nil
	}
	if timeout, ok := errors.AsType[*timeoutError](context.Cause(ctx)); ok {
		h.dialer.markFailed(addr)
		err = timeout
	}
	return nil, &hopError{hp, err}
}

// startTimer starts a timer that cancels the request if, by then, the request has not connected
// through its forward proxy, or has connected to an unproven address (see dialer.isUnproven) but
// got no response. Without TLS, an accepted connection does not show that the server works.
func (h *hopTransport) startTimer(hp *hop, cancel context.CancelCauseFunc) *time.Timer {
	limit := h.connectLimit(hp)
	return time.AfterFunc(limit, func() {
		addr, connected := hp.connection()
		switch {
		case !connected && hp.proxy != nil:
			cancel(&timeoutError{text: fmt.Sprintf("failed to connect within %v", limit), retry: true})
		case connected && h.dialer.isUnproven(addr):
			cancel(&timeoutError{text: fmt.Sprintf("connected, but no response within %v", limit), retry: true})
		}
	})
}

func (h *hopTransport) connectLimit(hp *hop) time.Duration {
	if hp.proxy != nil {
		return h.dialer.timeouts.Connect + h.dialer.timeouts.TLS
	}
	return h.dialer.timeouts.Connect
}

func (hp *hop) connection() (addr string, ok bool) {
	addr, _ = hp.addr.Load().(string)
	return addr, addr != ""
}

func (h *hopTransport) hop(req *http.Request) (*hop, error) {
	hp := &hop{host: h.hosts.Host(req.URL.Host, hostlimit.Repository), hostname: req.URL.Hostname()}
	for r := req.Response; r != nil; r = r.Request.Response {
		if from := r.Request.URL.Host; from != req.URL.Host {
			hp.from = from
		}
	}
	proxy, err := h.base.Proxy(req)
	if proxy != nil {
		hp.proxy, hp.proxyURL = h.hosts.Host(proxy.Host, hostlimit.Repository), proxy
		hp.proxyEnv, hp.cleartext = proxyVariable(req.URL), req.URL.Scheme == "http"
	}
	return hp, err
}

// pausedError is the error of a request that was not sent to a throttled redirect target or forward proxy.
type pausedError struct {
	host  *hostlimit.Host
	cause *cacheapi.Error
}

func (e *pausedError) Error() string { return e.cause.Error() }

// checkHosts fails during a backoff of the redirect target or the forward proxy.
func (h *hopTransport) checkHosts(ctx context.Context, hp *hop, o cacheapi.Options) error {
	if hp.from != "" {
		h.hosts.Host(hp.from, hostlimit.Repository).Answered()
		if err := pass(ctx, hp.host, o); err != nil {
			return err
		}
	}
	if hp.proxy != nil {
		return pass(ctx, hp.proxy, o)
	}
	return nil
}

// pass does not wait for a pause, because the request holds a slot and its timeout is running.
func pass(ctx context.Context, host *hostlimit.Host, o cacheapi.Options) error {
	err := host.Pass(ctx, time.Now(), o)
	if e, ok := errors.AsType[*cacheapi.Error](err); ok && e.Reason == cacheapi.Busy && !o.IsPrefetch() {
		return &pausedError{host, e}
	}
	return err
}

// attribute sets f.host to the destination host, and mentions any redirect in f's message.
func (hp *hop) attribute(f *failure) *failure {
	f.host = hp.host
	if hp.from != "" {
		f.err.Text += " (redirected from " + hp.from + ")"
	}
	return f
}

// attributeResponse is like hp.attribute, but for an error response, which may have come from the
// forward proxy instead of the destination.
func (hp *hop) attributeResponse(f *failure, status int) *failure {
	f.connected = true
	switch {
	case !hp.cleartext || f.err.Reason.Absent():
	case status == http.StatusProxyAuthRequired:
		f.err.Text += proxyAuthHint(hp.proxyURL)
		f.host, f.err.Source = hp.proxy, hp.forwardProxy()
		return f
	default:
		f.err.Text += " (via " + hp.forwardProxy() + ")"
	}
	return hp.attribute(f)
}

// failure classifies e and attributes it to the forward proxy or the destination. cause is the
// context.Cause of the attempt's context, or nil if that context is not done.
func (e *hopError) failure(cause error) *failure {
	f := transportError(e.host.Name(), e.err, cause)
	addr, connected := e.connection()
	f.connected = connected
	if tunnel, ok := errors.AsType[*tunnelError](e.err); ok {
		f.retry, f.connected = tunnel.status >= http.StatusInternalServerError, true
	}
	if _, badCert := errors.AsType[*tls.CertificateVerificationError](e.err); e.proxy != nil && !connected && !badCert {
		f.host, f.err.Source = e.proxy, e.forwardProxy()
		f.err.Text += " (destination " + e.host.Name() + ")"
		return f
	}
	where := addr
	if dial, ok := errors.AsType[*dialError](e.err); ok {
		addr, where = dial.addr, dial.where()
	}
	if ip, _, err := net.SplitHostPort(addr); err == nil && ip != e.hostname && e.proxy == nil {
		f.err.Text = where + ": " + f.err.Text
	}
	return e.attribute(f)
}

// proxyVariable returns the environment variable that http.ProxyFromEnvironment uses for u, or "".
func proxyVariable(u *url.URL) string {
	name := u.Scheme + "_proxy"
	if upper := strings.ToUpper(name); os.Getenv(upper) != "" {
		return upper
	}
	if os.Getenv(name) != "" {
		return name
	}
	return ""
}

func (hp *hop) forwardProxy() string {
	name := "forward proxy " + hp.proxy.Name()
	if hp.proxyEnv != "" {
		name += " (" + hp.proxyEnv + ")"
	}
	return name
}

// tunnelError is a forward proxy's rejection of a CONNECT request.
type tunnelError struct {
	status int
	hint   string
}

func (e *tunnelError) Error() string {
	return fmt.Sprintf("%d %s%s", e.status, http.StatusText(e.status), e.hint)
}

// checkTunnel implements http.Transport.OnProxyConnectResponse.
func checkTunnel(_ context.Context, proxy *url.URL, _ *http.Request, resp *http.Response) error {
	if resp.StatusCode == http.StatusOK {
		return nil
	}
	e := &tunnelError{status: resp.StatusCode}
	if e.status == http.StatusProxyAuthRequired {
		e.hint = proxyAuthHint(proxy)
	}
	return e
}

func proxyAuthHint(proxy *url.URL) string {
	if proxy.User != nil {
		return ": the proxy rejected the credentials in its URL"
	}
	return ": the proxy requires credentials, as in " + proxy.Scheme + "://USER:PASSWORD@" + proxy.Host
}
