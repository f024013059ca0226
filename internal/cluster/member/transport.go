package member

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"
)

const listenAttempts = 10 // attempts to find a port that is free for both TCP and UDP

// NetTransport carries gossip over UDP and TCP on one port.
type NetTransport struct {
	*memberlist.NetTransport

	addr   netip.AddrPort
	ctx    context.Context //nolint:containedctx // canceled by Shutdown to close dialed connections
	cancel context.CancelFunc
}

// Listen opens addr (host:port) for gossip. Port 0 selects a free port. The caller must call
// Shutdown unless it passes the transport to a Membership and runs it.
func Listen(addr string, log *slog.Logger) (*NetTransport, error) {
	log = cmp.Or(log, slog.New(slog.DiscardHandler))
	tcpAddr, err := net.ResolveTCPAddr("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("gossip address %q: %w", addr, err)
	}
	ip := ""
	if tcpAddr.IP != nil {
		ip = tcpAddr.IP.String()
	}
	logger := slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo)
	logger.SetOutput(newLogWriter(log))
	var inner *memberlist.NetTransport
	for range listenAttempts {
		inner, err = memberlist.NewNetTransport(&memberlist.NetTransportConfig{
			BindAddrs: []string{ip}, BindPort: tcpAddr.Port, Logger: logger,
		})
		if err == nil || tcpAddr.Port != 0 {
			break
		}
	}
	if err != nil {
		return nil, fmt.Errorf("listening for gossip on %s: %w", addr, err)
	}
	bound, _ := netip.AddrFromSlice(tcpAddr.IP)
	if !bound.IsValid() {
		bound = netip.IPv6Unspecified()
	}
	t := &NetTransport{NetTransport: inner, addr: netip.AddrPortFrom(bound.Unmap(), uint16(inner.GetAutoBindPort()))}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	return t, nil
}

// Addr returns the listening address, including the actual port.
func (t *NetTransport) Addr() netip.AddrPort { return t.addr }

// DialAddressTimeout opens a TCP connection. Unlike in memberlist's transport, Shutdown aborts the
// dial and closes the connection, so an unresponsive address cannot delay process exit.
func (t *NetTransport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(t.ctx, timeout)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", a.Addr)
	if err != nil {
		return nil, err
	}
	return &dialedConn{conn, context.AfterFunc(t.ctx, func() { _ = conn.Close() })}, nil
}

// DialTimeout is like DialAddressTimeout, but takes a host:port string.
func (t *NetTransport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

// Shutdown closes the listeners and all connections that t has dialed.
func (t *NetTransport) Shutdown() error {
	t.cancel()
	return t.NetTransport.Shutdown()
}

// dialedConn is a connection that is closed when its transport shuts down.
type dialedConn struct {
	net.Conn

	unregister func() bool
}

// Close closes the connection.
func (c *dialedConn) Close() error {
	c.unregister()
	return c.Conn.Close()
}
