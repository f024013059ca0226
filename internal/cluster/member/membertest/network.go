// Package membertest provides an in-memory gossip network for tests. It works inside
// testing/synctest: nothing stays blocked once the transports are shut down.
//
// A packet arrives after the configured delay, or is dropped by random loss, a blocked link, a
// missing listener or a full receive queue (1024 packets). Streams are reliable, but a write to a
// blocked link stalls that direction permanently, so reads time out. A dial is refused immediately
// if the transport at the address was shut down, and times out if there never was one or the link
// is blocked in either direction.
package membertest

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"
)

// Kind is a set of traffic types that can be blocked.
type Kind uint8

// The traffic types.
const (
	Packets Kind = 1 << iota // UDP
	Streams                  // TCP
	All     = Packets | Streams
)

// Network is a simulated network that connects Transports. It is safe for concurrent use.
type Network struct {
	mu         sync.Mutex // guards the fields below
	rand       *rand.Rand
	transports map[netip.AddrPort]*Transport // includes transports that were shut down
	cuts       map[link]Kind
	frozen     map[netip.Addr]*freeze
	loss       float64
	delay      func(from, to netip.Addr) time.Duration
	packets    uint64
}

// link is one direction between two addresses. The zero address matches any address, and port 0
// matches any port of a host.
type link struct{ from, to netip.AddrPort }

type freeze struct {
	thawed  chan struct{} // closed by Thaw
	packets []func()      // deliveries deferred until Thaw
}

// Host returns an address that matches all ports of a host.
func Host(ip netip.Addr) netip.AddrPort { return netip.AddrPortFrom(ip, 0) }

// New returns a network with no blocked links, loss or delay. seed initializes the random source
// for packet loss.
func New(seed uint64) *Network {
	return &Network{
		rand:       rand.New(rand.NewPCG(seed, 0)),
		transports: make(map[netip.AddrPort]*Transport),
		cuts:       make(map[link]Kind),
		frozen:     make(map[netip.Addr]*freeze),
		delay:      func(netip.Addr, netip.Addr) time.Duration { return 0 },
	}
}

// Listen returns a Transport at addr. It fails if the address is in use.
func (n *Network) Listen(addr netip.AddrPort) (*Transport, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if t := n.transports[addr]; t != nil && !t.isDown() {
		return nil, fmt.Errorf("listening on %s: address already in use", addr)
	}
	t := newTransport(n, addr)
	n.transports[addr] = t
	return t, nil
}

// Cut blocks traffic from one address to another, in that direction only. The zero address matches
// any address, and port 0 matches any port of a host.
func (n *Network) Cut(from, to netip.AddrPort, kind Kind) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cuts[link{from, to}] |= kind
}

// Isolate blocks all traffic to and from addr, as if its machine had lost power.
func (n *Network) Isolate(addr netip.AddrPort) {
	n.Cut(addr, netip.AddrPort{}, All)
	n.Cut(netip.AddrPort{}, addr, All)
}

// Split blocks traffic between two groups of addresses, in both directions.
func (n *Network) Split(a, b []netip.AddrPort, kind Kind) {
	for _, x := range a {
		for _, y := range b {
			n.Cut(x, y, kind)
			n.Cut(y, x, kind)
		}
	}
}

// Heal unblocks all links.
func (n *Network) Heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.cuts)
}

// Join undoes Isolate for addr.
func (n *Network) Join(addr netip.AddrPort) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.cuts, link{addr, netip.AddrPort{}})
	delete(n.cuts, link{netip.AddrPort{}, addr})
}

// Freeze suspends a host until Thaw, like SIGSTOP. Its outgoing packets are dropped, and its
// incoming packets, dials and streams are delayed.
func (n *Network) Freeze(ip netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.frozen[ip] == nil {
		n.frozen[ip] = &freeze{thawed: make(chan struct{})}
	}
}

// Thaw resumes a frozen host and delivers the packets that arrived in the meantime.
func (n *Network) Thaw(ip netip.Addr) {
	n.mu.Lock()
	f := n.frozen[ip]
	delete(n.frozen, ip)
	n.mu.Unlock()
	if f == nil {
		return
	}
	close(f.thawed)
	for _, deliver := range f.packets {
		deliver()
	}
}

// Frozen returns a channel that is closed when the host is thawed, or nil if it is not frozen.
// Simulations use it to suspend the host's other activities.
func (n *Network) Frozen(ip netip.Addr) <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	if f := n.frozen[ip]; f != nil {
		return f.thawed
	}
	return nil
}

// SetLoss sets the probability that a packet is dropped.
func (n *Network) SetLoss(p float64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.loss = p
}

// SetDelay sets the one-way delay for all packets and streams.
func (n *Network) SetDelay(d time.Duration) {
	n.SetDelays(func(netip.Addr, netip.Addr) time.Duration { return d })
}

// SetDelays sets a function that returns the one-way delay between two hosts. The function must not
// call methods of n.
func (n *Network) SetDelays(delay func(from, to netip.Addr) time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delay = delay
}

// Sent returns the number of packets sent so far, including dropped ones.
func (n *Network) Sent() uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.packets
}

// Blocked reports whether traffic of the given kind from one address to another is blocked.
// Simulations use it to apply the same network partitions to traffic other than gossip.
func (n *Network) Blocked(from, to netip.AddrPort, kind Kind) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.blocked(from, to, kind)
}

func (n *Network) blocked(from, to netip.AddrPort, kind Kind) bool {
	if len(n.cuts) == 0 || from == to {
		return false
	}
	var all netip.AddrPort
	var cut Kind
	for _, f := range [...]netip.AddrPort{from, Host(from.Addr()), all} {
		for _, t := range [...]netip.AddrPort{to, Host(to.Addr()), all} {
			cut |= n.cuts[link{f, t}]
		}
	}
	return cut&kind != 0
}

// routePacket counts a packet and returns its receiver and delay. The receiver is nil if the packet
// is dropped.
func (n *Network) routePacket(from, to netip.AddrPort) (*Transport, time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.packets++
	if n.frozen[from.Addr()] != nil || n.blocked(from, to, Packets) || n.loss > 0 && n.rand.Float64() < n.loss {
		return nil, 0
	}
	return n.transports[to], n.delay(from.Addr(), to.Addr())
}

// deferIfFrozen reports whether the host is frozen and, if so, postpones deliver() until Thaw.
func (n *Network) deferIfFrozen(ip netip.Addr, deliver func()) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	f := n.frozen[ip]
	if f != nil {
		f.packets = append(f.packets, deliver)
	}
	return f != nil
}

var errRefused = errors.New("connection refused")

// routeDial returns the receiver of a dial and the one-way delay. A nil receiver without an error
// means that the dial gets no response.
func (n *Network) routeDial(from, to netip.AddrPort) (*Transport, time.Duration, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	t := n.transports[to]
	if n.blocked(from, to, Streams) || n.blocked(to, from, Streams) || t == nil {
		return nil, 0, nil
	}
	if t.isDown() {
		return nil, 0, errRefused
	}
	return t, n.delay(from.Addr(), to.Addr()), nil
}

// routeStream reports whether data written to a stream is lost, and returns its delay.
func (n *Network) routeStream(from, to netip.AddrPort) (lost bool, delay time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.blocked(from, to, Streams), n.delay(from.Addr(), to.Addr())
}
