// Package redial detects dead TCP connections, and repeats the HTTP requests that were sent on them.
//
// A connection is dead if its peer acknowledges nothing, as after a change of address or the loss of a NAT
// mapping. A slow server still acknowledges requests and keep-alive probes, so it is never affected.
package redial

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/netip"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// Timeout is the usual argument for Dialer. It outlasts a brief loss of packets.
	Timeout = 20 * time.Second
	// MinTimeout is the least argument for Dialer, for requests that have little time.
	MinTimeout = 10 * time.Second

	keepAliveProbes = 5
	// maxRepeats allows for a second dead HTTP/2 connection, which stays in the pool while other requests use it.
	maxRepeats = 2
)

// Dialer returns a dial function whose connections fail after timeout without an acknowledgment. On systems other
// than Linux, macOS and Windows, that applies only while they have no data to send.
func Dialer(timeout time.Duration) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return CheckedDialer(timeout, nil)
}

// CheckedDialer is like Dialer, but connects to no address for which check, if not nil, fails.
func CheckedDialer(timeout time.Duration, check func(netip.Addr) error) func(ctx context.Context, network, addr string) (net.Conn, error) {
	// The probes add up to timeout, which replaces their count on Linux.
	idle := timeout / 2
	d := net.Dialer{KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: idle, Interval: idle / keepAliveProbes, Count: keepAliveProbes}}
	if check != nil {
		d.Control = func(_, address string, _ syscall.RawConn) error {
			to, err := netip.ParseAddrPort(address)
			if err != nil {
				return err
			}
			return check(to.Addr())
		}
	}
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := d.DialContext(ctx, network, addr)
		if tcp, ok := conn.(*net.TCPConn); ok { // only now, because the option would also limit the time to connect
			if raw, err := tcp.SyscallConn(); err == nil {
				// Some sandboxes lack the option. The request's own timeout still applies.
				_ = raw.Control(func(fd uintptr) { _ = limitRetransmission(fd, timeout) })
			}
		}
		return conn, err
	}
}

// Transport repeats a GET or HEAD request that got no response because its reused connection was dead. It first
// closes the idle connections, each of which could cost another timeout. The embedded transport should use Dialer.
type Transport struct {
	*http.Transport
}

// use is a request's use of a connection from the pool.
type use struct {
	since   time.Time
	isHTTP2 bool
}

// RoundTrip implements http.RoundTripper.
func (t Transport) RoundTrip(req *http.Request) (*http.Response, error) {
	var reused atomic.Pointer[use]
	traced := req.WithContext(httptrace.WithClientTrace(req.Context(), &httptrace.ClientTrace{
		GotConn: func(info httptrace.GotConnInfo) {
			if info.Reused {
				reused.Store(&use{time.Now(), isHTTP2(info.Conn)})
			}
		},
		// Over HTTP/1, net/http repeats the request itself, but on the next idle connection. A quick failure means only
		// that the server has closed this one. HTTP/2 calls the hook with its pool locked.
		GetConn: func(string) {
			if failed := reused.Swap(nil); failed != nil && !failed.isHTTP2 && time.Since(failed.since) > MinTimeout/2 {
				t.CloseIdleConnections()
			}
		},
	}))
	for repeats := 0; ; repeats++ {
		resp, err := t.Transport.RoundTrip(traced)
		if err == nil || reused.Swap(nil) == nil || !isLost(err) || req.Context().Err() != nil {
			return resp, err
		}
		t.CloseIdleConnections()
		if repeats == maxRepeats || !isRepeatable(req) {
			return nil, err
		}
	}
}

func isHTTP2(conn net.Conn) bool {
	secure, ok := conn.(*tls.Conn)
	return ok && secure.ConnectionState().NegotiatedProtocol == "h2"
}

// isLost reports whether err is the failure of a connection, rather than of one request.
func isLost(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok { // the errno depends on the system, and on any ICMP message
		return op.Op == "read" || op.Op == "write"
	}
	return strings.Contains(err.Error(), "http2: client connection lost") // an unanswered ping has no error type
}

func isRepeatable(req *http.Request) bool {
	hasBody := req.Body != nil && req.Body != http.NoBody
	return !hasBody && (req.Method == http.MethodGet || req.Method == http.MethodHead)
}
