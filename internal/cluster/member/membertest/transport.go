package membertest

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// Transport is an endpoint of a Network. It implements memberlist.NodeAwareTransport.
type Transport struct {
	network *Network
	addr    netip.AddrPort
	packets chan *memberlist.Packet
	streams chan net.Conn
	down    chan struct{} // closed by Shutdown

	mu    sync.Mutex // guards conns
	conns map[*conn]struct{}
}

func newTransport(n *Network, addr netip.AddrPort) *Transport {
	return &Transport{
		network: n,
		addr:    addr,
		packets: make(chan *memberlist.Packet, 1024),
		streams: make(chan net.Conn, 128),
		down:    make(chan struct{}),
		conns:   make(map[*conn]struct{}),
	}
}

// Addr returns the transport's address.
func (t *Transport) Addr() netip.AddrPort { return t.addr }

// FinalAdvertiseAddr returns the transport's IP address and port, ignoring its arguments.
func (t *Transport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return net.IP(t.addr.Addr().AsSlice()), int(t.addr.Port()), nil
}

// WriteTo is like WriteToAddress, but takes an ip:port string.
func (t *Transport) WriteTo(b []byte, addr string) (time.Time, error) {
	return t.WriteToAddress(b, memberlist.Address{Addr: addr})
}

// WriteToAddress sends a packet. As with UDP, a lost packet is not an error.
func (t *Transport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	now := time.Now()
	to, err := netip.ParseAddrPort(a.Addr)
	if err != nil {
		return now, err
	}
	if t.isDown() {
		return now, net.ErrClosed
	}
	peer, delay := t.network.routePacket(t.addr, to)
	if peer == nil {
		return now, nil
	}
	b = append([]byte(nil), b...)
	if delay == 0 {
		peer.receive(b, t.addr)
	} else {
		time.AfterFunc(delay, func() { peer.receive(b, t.addr) })
	}
	return now, nil
}

func (t *Transport) receive(b []byte, from netip.AddrPort) {
	if t.isDown() || t.network.deferIfFrozen(t.addr.Addr(), func() { t.receive(b, from) }) {
		return
	}
	p := &memberlist.Packet{Buf: b, From: net.UDPAddrFromAddrPort(from), Timestamp: time.Now()}
	select {
	case t.packets <- p:
	default:
	}
}

// PacketCh returns the channel of incoming packets.
func (t *Transport) PacketCh() <-chan *memberlist.Packet { return t.packets }

// StreamCh returns the channel of incoming connections.
func (t *Transport) StreamCh() <-chan net.Conn { return t.streams }

// DialTimeout is like DialAddressTimeout, but takes an ip:port string.
func (t *Transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

// DialAddressTimeout is like Dial, but uses a timeout instead of a context.
func (t *Transport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return t.Dial(ctx, a.Addr)
}

// Dial opens a stream to addr. If ctx is done first, the error matches os.ErrDeadlineExceeded.
func (t *Transport) Dial(ctx context.Context, addr string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	if err := t.waitForThaw(ctx); err != nil {
		return nil, fmt.Errorf("dial %s: %w", to, err)
	}
	peer, delay, err := t.network.routeDial(t.addr, to)
	if err == nil {
		err = t.handshake(ctx, peer, delay)
	}
	if err == nil {
		var c net.Conn
		if c, err = t.connect(peer); err == nil {
			return c, nil
		}
	}
	return nil, fmt.Errorf("dial %s: %w", to, err)
}

func (t *Transport) waitForThaw(ctx context.Context) error {
	for {
		thawed := t.network.Frozen(t.addr.Addr())
		if thawed == nil {
			return nil
		}
		select {
		case <-thawed:
		case <-t.down:
			return net.ErrClosed
		case <-ctx.Done():
			return os.ErrDeadlineExceeded
		}
	}
}

// handshake waits for one round trip. If peer is nil, it blocks until ctx is done or t shuts down.
func (t *Transport) handshake(ctx context.Context, peer *Transport, delay time.Duration) error {
	var done <-chan time.Time
	if peer != nil {
		done = time.After(2 * delay)
	}
	select {
	case <-done:
		return nil
	case <-t.down:
		return net.ErrClosed
	case <-ctx.Done():
		return os.ErrDeadlineExceeded
	}
}

func (t *Transport) connect(peer *Transport) (net.Conn, error) {
	outbound, inbound := newPipe(), newPipe()
	near := newConn(t, peer.addr, inbound, outbound)
	far := newConn(peer, t.addr, outbound, inbound)
	if !peer.track(far) {
		return nil, errRefused
	}
	if !t.track(near) {
		far.close()
		return nil, net.ErrClosed
	}
	select {
	case peer.streams <- far:
		return near, nil
	default:
		far.close()
		near.close()
		return nil, errRefused
	}
}

// Listener returns a net.Listener for incoming streams, as an alternative to StreamCh. Closing it
// shuts down the transport.
func (t *Transport) Listener() net.Listener { return listener{t} }

type listener struct{ t *Transport }

func (l listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.t.streams:
		return c, nil
	case <-l.t.down:
		return nil, net.ErrClosed
	}
}

func (l listener) Close() error   { return l.t.Shutdown() }
func (l listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.t.addr) }

// track registers a connection for Shutdown to close. It returns false if t is already shut down.
func (t *Transport) track(c *conn) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.isDown() {
		return false
	}
	t.conns[c] = struct{}{}
	return true
}

func (t *Transport) isDown() bool {
	select {
	case <-t.down:
		return true
	default:
		return false
	}
}

// Shutdown closes the transport and all its connections.
func (t *Transport) Shutdown() error {
	t.mu.Lock()
	if t.isDown() {
		t.mu.Unlock()
		return nil
	}
	close(t.down)
	conns := t.conns
	t.conns = make(map[*conn]struct{})
	t.mu.Unlock()
	for c := range conns {
		c.close()
	}
	return nil
}
