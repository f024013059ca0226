package wan

import (
	"context"
	"encoding/binary"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// maxBacklog is the longest queueing delay on a rate-limited link. Beyond it, packets are dropped,
// as by a router with a full buffer.
const maxBacklog = 250 * time.Millisecond

// Cut is a set of protocols that a link blocks.
type Cut uint8

// Protocols that can be cut (blocked). A cut also drops packets that are already in flight.
const (
	TCP        Cut = 1 << iota
	UDP            // blocks gossip probes, but not gossip's TCP streams
	Other          // any other protocol, such as ICMP
	Everything = TCP | UDP | Other
)

// Refused cuts TCP and responds to each packet with a reset, like a firewall that rejects traffic.
// New connections are refused, and established ones break when they next send.
const Refused = TCP | 1<<7

// Path describes one direction of a link. The zero value delivers all packets immediately.
type Path struct {
	Delay time.Duration // one-way latency
	Loss  float64       // fraction of packets that are dropped, from 0 to 1
	Rate  int64         // bytes per second; 0 means no limit
	Cut   Cut           // blocked protocols
}

// Stats counts the packets and bytes that a link has delivered. Lost counts the packets dropped by
// random loss, a cut or a full queue.
type Stats struct {
	Packets, Bytes, Lost int64
	// Ports counts the bytes of TCP packets, including headers, by port. Each packet counts for
	// both its source and destination port, so a server's port shows all its traffic on the link.
	Ports map[uint16]int64
}

// link carries packets one way, in order.
type link struct {
	deliver func(packet []byte)
	wake    chan struct{} // capacity 1; signaled when a packet is queued

	mu     sync.Mutex
	path   Path
	random *rand.Rand
	idleAt time.Time      // when a rate-limited link will have transmitted all queued packets
	queue  []queuedPacket // ordered by due time
	stats  Stats
}

// queuedPacket is a packet in flight, with its delivery time.
type queuedPacket struct {
	packet []byte
	due    time.Time
}

func newLink(seed uint64, deliver func(packet []byte)) *link {
	return &link{
		deliver: deliver, wake: make(chan struct{}, 1), random: rand.New(rand.NewPCG(seed, 0)), stats: Stats{Ports: make(map[uint16]int64)},
	}
}

// set changes the path for subsequent packets. A cut also applies to packets in flight.
func (l *link) set(p Path) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.path = p
}

// refuses reports whether the link responds to TCP packets with resets.
func (l *link) refuses() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.path.Cut&Refused == Refused
}

// send queues a packet or drops it. The link takes ownership of the slice.
func (l *link) send(packet []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	due, ok := l.schedule(packet)
	if !ok {
		l.stats.Lost++
		return
	}
	l.queue = append(l.queue, queuedPacket{packet, due})
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// schedule returns the packet's delivery time, or false if it is dropped. The caller holds mu.
func (l *link) schedule(packet []byte) (time.Time, bool) {
	now := time.Now()
	if l.path.Cut&kindOf(packet) != 0 || l.random.Float64() < l.path.Loss {
		return now, false
	}
	sent := now
	if l.path.Rate > 0 {
		if l.idleAt.Sub(now) > maxBacklog {
			return now, false
		}
		if l.idleAt.After(now) {
			sent = l.idleAt
		}
		sent = sent.Add(time.Duration(int64(len(packet)) * int64(time.Second) / l.path.Rate))
		l.idleAt = sent
	}
	due := sent.Add(l.path.Delay)
	if n := len(l.queue); n > 0 && l.queue[n-1].due.After(due) { // preserve the order if the delay was reduced
		due = l.queue[n-1].due
	}
	return due, true
}

// run delivers packets as they become due, until ctx is done.
func (l *link) run(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		arrived, next, more := l.take()
		for _, p := range arrived {
			l.deliver(p.packet)
		}
		if more {
			timer.Reset(time.Until(next))
		}
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-l.wake:
		}
	}
}

// take dequeues the packets that are due, and returns those that no cut blocks. If packets remain
// in the queue, it also returns the due time of the first one.
func (l *link) take() (arrived []queuedPacket, next time.Time, more bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now, n := time.Now(), 0
	for n < len(l.queue) && !l.queue[n].due.After(now) {
		n++
	}
	for _, p := range l.queue[:n] {
		if l.path.Cut&kindOf(p.packet) != 0 {
			l.stats.Lost++
			continue
		}
		l.stats.count(p.packet)
		arrived = append(arrived, p)
	}
	l.queue = slices.Delete(l.queue, 0, n)
	if len(l.queue) > 0 {
		return arrived, l.queue[0].due, true
	}
	return arrived, time.Time{}, false
}

func (l *link) snapshot() Stats {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.stats
	s.Ports = maps.Clone(s.Ports)
	return s
}

func (s *Stats) count(packet []byte) {
	s.Packets++
	s.Bytes += int64(len(packet))
	if from, to, ok := tcpPorts(packet); ok {
		s.Ports[from] += int64(len(packet))
		s.Ports[to] += int64(len(packet))
	}
}

// IPv4 header layout and protocol numbers.
const (
	minHeader         = 20
	protocolOffset    = 9
	destinationOffset = 16
	protocolTCP       = 6
	protocolUDP       = 17
)

// destination returns a packet's destination address, or false if the packet is not IPv4.
func destination(packet []byte) (netip.Addr, bool) {
	if len(packet) < minHeader || packet[0]>>4 != 4 {
		return netip.Addr{}, false
	}
	return netip.AddrFrom4([4]byte(packet[destinationOffset:])), true
}

// kindOf returns the Cut bit for a packet's protocol.
func kindOf(packet []byte) Cut {
	switch {
	case len(packet) < minHeader:
		return Other
	case packet[protocolOffset] == protocolTCP:
		return TCP
	case packet[protocolOffset] == protocolUDP:
		return UDP
	default:
		return Other
	}
}

func tcpPorts(packet []byte) (from, to uint16, ok bool) {
	if kindOf(packet) != TCP {
		return 0, 0, false
	}
	payload := int(packet[0]&0x0f) * 4
	if len(packet) < payload+4 {
		return 0, 0, false
	}
	return binary.BigEndian.Uint16(packet[payload:]), binary.BigEndian.Uint16(packet[payload+2:]), true
}
