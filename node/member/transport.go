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

const listenAttempts = 10 // at a port that is free for TCP and UDP alike

// NetTransport carries gossip over UDP and TCP on one port.
type NetTransport struct {
	*memberlist.NetTransport

	addr   netip.AddrPort
	ctx    context.Context //nolint:containedctx // of the connections that t has dialled
	cancel context.CancelFunc
}

// Listen opens addr, host:port, for gossip. Port 0 picks one. A caller that does not
// hand the transport to a Membership that runs must call Shutdown.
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

// Addr returns where t listens, with the port that it got.
func (t *NetTransport) Addr() netip.AddrPort { return t.addr }

// DialAddressTimeout dials, until t is shut down: memberlist alone would hold a
// process that stops for as long as a dead address takes.
func (t *NetTransport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(t.ctx, timeout)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", a.Addr)
	if err != nil {
		return nil, err
	}
	return &dialedConn{conn, context.AfterFunc(t.ctx, func() { _ = conn.Close() })}, nil
}

// DialTimeout is DialAddressTimeout.
func (t *NetTransport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

// Shutdown closes the port and all connections that t has dialled.
func (t *NetTransport) Shutdown() error {
	t.cancel()
	return t.NetTransport.Shutdown()
}

// dialled is a connection that ends with its transport.
type dialedConn struct {
	net.Conn

	unregister func() bool
}

// Close closes the connection.
func (c *dialedConn) Close() error {
	c.unregister()
	return c.Conn.Close()
}
