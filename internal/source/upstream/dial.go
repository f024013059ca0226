package upstream

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/source/redial"
)

const (
	// fallbackDivisor shortens the timeouts for an address if its host has more addresses to try.
	// Addresses are tried in sequence, so an unresponsive one delays the rest.
	fallbackDivisor = 3
	maxKnown        = 4096 // limits the size of dialer.known
)

// dialer connects to hosts. It remembers which addresses have failed and tries them last.
type dialer struct {
	dial     func(ctx context.Context, network, addr string) (net.Conn, error)
	lookup   func(ctx context.Context, host string) ([]string, error) // if nil, the dial function resolves names itself
	tls      *tls.Config
	timeouts Timeouts

	mu    sync.Mutex
	known map[string]*addressState
}

type addressState struct {
	failed    time.Time // time of the last failure; zero if none since the last response
	responded bool      // the address has responded, and has not failed since
	siblings  []string  // all addresses of the same host, including this one
}

func newDialer(cfg Config) *dialer {
	d := &dialer{dial: cfg.Dial, lookup: cfg.LookupHost, tls: cfg.TLS.Clone(), timeouts: cfg.Timeouts, known: make(map[string]*addressState)}
	if d.tls == nil {
		d.tls = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	if d.tls.NextProtos == nil {
		d.tls.NextProtos = []string{"h2", "http/1.1"}
	}
	if d.dial == nil {
		d.dial = redial.Dialer(redial.Timeout)
		if d.lookup == nil {
			d.lookup = net.DefaultResolver.LookupHost
		}
	}
	return d
}

func (d *dialer) dialPlain(ctx context.Context, network, addr string) (net.Conn, error) {
	return d.tryAddresses(ctx, addr, func(to string, hasFallback bool) (net.Conn, error) {
		return d.connect(ctx, network, to, hasFallback)
	})
}

// dialTLS opens a TLS connection. If the handshake with one address fails, it tries the next.
func (d *dialer) dialTLS(ctx context.Context, network, addr string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	return d.tryAddresses(ctx, addr, func(to string, hasFallback bool) (net.Conn, error) {
		conn, err := d.connect(ctx, network, to, hasFallback)
		if err != nil {
			return nil, err
		}
		tlsConn, err := d.handshake(ctx, conn, host, hasFallback)
		if err != nil {
			_ = conn.Close()
			return nil, err
		}
		d.markResponded(to)
		return tlsConn, nil
	})
}

func (d *dialer) connect(ctx context.Context, network, addr string, hasFallback bool) (net.Conn, error) {
	ctx, cancel := withTimeout(ctx, d.timeouts.Connect, hasFallback, "failed to connect")
	defer cancel()
	conn, err := d.dial(ctx, network, addr)
	return conn, causeOf(ctx, err)
}

func (d *dialer) handshake(ctx context.Context, conn net.Conn, host string, hasFallback bool) (net.Conn, error) {
	ctx, cancel := withTimeout(ctx, d.timeouts.TLS, hasFallback, "TLS handshake did not complete")
	defer cancel()
	cfg := d.tls.Clone()
	cfg.ServerName = cmp.Or(cfg.ServerName, host)
	tlsConn := tls.Client(conn, cfg)
	return tlsConn, causeOf(ctx, tlsConn.HandshakeContext(ctx))
}

// withTimeout returns a context that expires after limit, with a *timeoutError as its cause. If
// hasFallback is set, limit is divided by fallbackDivisor.
func withTimeout(ctx context.Context, limit time.Duration, hasFallback bool, what string) (context.Context, context.CancelFunc) {
	if hasFallback {
		limit /= fallbackDivisor
	}
	return context.WithTimeoutCause(ctx, limit, &timeoutError{text: fmt.Sprintf("%s within %v", what, limit), retry: true})
}

func causeOf(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

type dialError struct {
	addr  string
	tried int // number of addresses tried
	err   error
}

func (e *dialError) Error() string { return e.where() + ": " + e.err.Error() }
func (e *dialError) Unwrap() error { return e.err }

func (e *dialError) where() string {
	if e.tried > 1 {
		return fmt.Sprintf("%s (last of %d addresses tried)", e.addr, e.tried)
	}
	return e.addr
}

// tryAddresses calls open with each address of a host until one succeeds. Addresses that have
// failed before are tried last.
func (d *dialer) tryAddresses(ctx context.Context, addr string, open func(addr string, hasFallback bool) (net.Conn, error)) (net.Conn, error) {
	all, err := d.resolve(ctx, addr)
	if err != nil {
		return nil, err
	}
	d.order(all)
	for i, to := range all {
		conn, err := open(to, i+1 < len(all))
		if err == nil {
			return conn, nil
		}
		if ctx.Err() != nil { // cancellation is not a failure of the address
			return nil, err
		}
		d.markFailed(to)
		if i+1 == len(all) {
			return nil, &dialError{to, i + 1, err}
		}
	}
	return nil, &net.DNSError{Err: "no address", Name: addr, IsNotFound: true}
}

func (d *dialer) resolve(ctx context.Context, addr string) ([]string, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil || d.lookup == nil {
		return []string{addr}, err
	}
	ctx, cancel := withTimeout(ctx, d.timeouts.Connect, false, "no response from DNS")
	defer cancel()
	ips, err := d.lookup(ctx, host)
	all := sliceutil.Map(ips, func(ip string) string { return net.JoinHostPort(ip, port) })
	return all, causeOf(ctx, err)
}

// order records a host's addresses in d.known and sorts failed ones last, by time of failure.
func (d *dialer) order(all []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.known)+len(all) > maxKnown {
		clear(d.known)
	}
	for _, addr := range all {
		if d.known[addr] == nil {
			d.known[addr] = new(addressState)
		}
		d.known[addr].siblings = all
	}
	slices.SortStableFunc(all, func(a, b string) int { return d.known[a].failed.Compare(d.known[b].failed) })
}

// isUnproven reports whether a slow request to addr should be abandoned early: addr is not known to
// respond, and its host has another address that is not marked as failed.
func (d *dialer) isUnproven(addr string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	a := d.known[addr]
	return a != nil && !a.responded && slices.ContainsFunc(a.siblings, func(other string) bool {
		o := d.known[other]
		return other != addr && o != nil && o.failed.IsZero()
	})
}

func (d *dialer) markFailed(addr string)    { d.mark(addr, time.Now()) }
func (d *dialer) markResponded(addr string) { d.mark(addr, time.Time{}) }

func (d *dialer) mark(addr string, failed time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if a := d.known[addr]; a != nil {
		a.failed, a.responded = failed, failed.IsZero()
	}
}
