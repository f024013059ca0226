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

	"github.com/ringmod/ringmod/node/polite"
)

// hops sends what an attempt consists of: its first request and those that redirects lead
// to. Each host on the way answers for itself: one that a module proxy redirects to, and a
// forward proxy, is waited for, left alone and named in its own right.
type hops struct {
	*http.Transport

	hosts  *polite.Hosts
	dialer *dialer
}

// hop is one request on the way.
type hop struct {
	host     *polite.Host // that is asked
	name     string       // its name, without a port
	from     string       // the first host that redirected here; "" = no other one did
	proxy    *polite.Host // the forward proxy; nil = none
	through  *url.URL     // that one's URL
	variable string       // that has it
	open     bool         // it reads the request and may answer it itself
	addr     atomic.Value // string; that the connection leads to
}

// hopError is a request without an answer.
type hopError struct {
	*hop

	err error
}

func (e *hopError) Error() string { return e.err.Error() }
func (e *hopError) Unwrap() error { return e.err }

// RoundTrip implements http.RoundTripper.
func (h *hops) RoundTrip(req *http.Request) (*http.Response, error) {
	on, err := h.hop(req)
	if err == nil {
		err = h.pass(req.Context(), on)
	}
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancelCause(req.Context())
	defer h.watch(on, cancel).Stop()
	trace := &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) { on.addr.Store(info.Conn.RemoteAddr().String()) }}
	resp, err := h.Transport.RoundTrip(req.WithContext(httptrace.WithClientTrace(ctx, trace)))
	addr, met := on.connection()
	if met && on.proxy != nil {
		on.proxy.Answered()
	}
	if err == nil {
		h.dialer.answered(addr)
		return resp, nil
	}
	if mute, ok := errors.AsType[*silence](context.Cause(ctx)); ok {
		h.dialer.fails(addr)
		err = mute
	}
	return nil, &hopError{on, err}
}

// watch ends a request of which nothing is heard: by a forward proxy, or by an address of a
// plain connection, which proves nothing, while the host has others.
func (h *hops) watch(on *hop, end context.CancelCauseFunc) *time.Timer {
	limit := h.dialer.timeouts.Connect
	if on.proxy != nil {
		limit += h.dialer.timeouts.TLS
	}
	return time.AfterFunc(limit, func() {
		addr, met := on.connection()
		switch {
		case !met && on.proxy != nil:
			end(&silence{text: fmt.Sprintf("failed to connect within %v", limit), again: true})
		case met && h.dialer.isDoubtful(addr):
			end(&silence{text: fmt.Sprintf("connected, but no response within %v", limit), again: true})
		}
	})
}

// connection returns the address that the connection leads to, if there is one.
func (on *hop) connection() (addr string, ok bool) {
	addr, ok = on.addr.Load().(string)
	return addr, ok
}

// hop describes a request.
func (h *hops) hop(req *http.Request) (*hop, error) {
	on := &hop{host: h.hosts.Host(req.URL.Host, polite.Repository), name: req.URL.Hostname()}
	for r := req.Response; r != nil; r = r.Request.Response {
		if from := r.Request.URL.Host; from != req.URL.Host {
			on.from = from
		}
	}
	proxy, err := h.Proxy(req)
	if proxy != nil {
		on.proxy, on.through = h.hosts.Host(proxy.Host, polite.Repository), proxy
		on.variable, on.open = proxyVariable(req.URL), req.URL.Scheme == "http"
	}
	return on, err
}

// pass waits for the hosts that the caller has not waited for.
func (h *hops) pass(ctx context.Context, on *hop) error {
	deadline := time.Now().Add(h.dialer.timeouts.Retry)
	if on.from != "" {
		h.hosts.Host(on.from, polite.Repository).Answered()
		if err := on.host.Pass(ctx, deadline); err != nil {
			return err
		}
	}
	if on.proxy != nil {
		return on.proxy.Pass(ctx, deadline)
	}
	return nil
}

// place adds to a failure which host has failed, and how the request came there.
func (on *hop) place(f *failure) *failure {
	f.host = on.host
	if on.from != "" {
		f.err.Text += " (redirected from " + on.from + ")"
	}
	return f
}

// answered is place for an answer that is no success.
func (on *hop) answered(f *failure, status int) *failure {
	f.met = true
	switch {
	case !on.open || f.err.Reason.Absent():
	case status == http.StatusProxyAuthRequired:
		f.err.Text += wantsUser(on.through)
		f.host, f.err.Source = on.proxy, on.forwardProxy()
		return f
	default:
		f.err.Text += " (via " + on.forwardProxy() + ")"
	}
	return on.place(f)
}

// lost returns the failure of a request that was not answered.
func (e *hopError) lost(cause error) *failure {
	f := transportError(e.host.Name(), e.err, cause)
	addr, met := e.connection()
	f.met = met
	if refusal, ok := errors.AsType[*tunnelError](e.err); ok {
		f.again, f.met = refusal.status >= http.StatusInternalServerError, true
	}
	if _, bad := errors.AsType[*tls.CertificateVerificationError](e.err); e.proxy != nil && !met && !bad {
		f.host, f.err.Source = e.proxy, e.forwardProxy()
		f.err.Text += " (destination " + e.host.Name() + ")"
		return f
	}
	where := addr
	if dial, ok := errors.AsType[*dialError](e.err); ok {
		addr, where = dial.addr, dial.where()
	}
	if ip, _, err := net.SplitHostPort(addr); err == nil && ip != e.name && e.proxy == nil {
		f.err.Text = where + ": " + f.err.Text
	}
	return e.place(f)
}

// proxyVariable names the variable that http.ProxyFromEnvironment has read for u.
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

// forwardProxy names the forward proxy for people.
func (on *hop) forwardProxy() string {
	name := "forward proxy " + on.proxy.Name()
	if on.variable != "" {
		name += " (" + on.variable + ")"
	}
	return name
}

// tunnelError is a forward proxy that refuses to connect.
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
		e.hint = wantsUser(proxy)
	}
	return e
}

// wantsUser tells how to name a user to a forward proxy, or that the one named is no good.
func wantsUser(proxy *url.URL) string {
	if proxy.User != nil {
		return ": the proxy rejected the credentials in its URL"
	}
	return ": the proxy requires credentials, as in " + proxy.Scheme + "://USER:PASSWORD@" + proxy.Host
}
