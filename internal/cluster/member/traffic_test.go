package member

import (
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
)

// ethernetSegment is the TCP segment size for an MTU of 1500.
const ethernetSegment = 1448

// traffic counts what all members send.
type traffic struct {
	packets     atomic.Int64
	streamBytes atomic.Int64 // in both directions
}

type meteredTransport struct {
	Transport

	traffic *traffic
}

func (t meteredTransport) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	t.traffic.packets.Add(1)
	return t.Transport.WriteToAddress(b, to)
}

func (t meteredTransport) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	conn, err := t.Transport.DialAddressTimeout(to, timeout)
	if err != nil {
		return nil, err
	}
	return meteredConn{conn, t.traffic}, nil
}

func (t meteredTransport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

type meteredConn struct {
	net.Conn

	traffic *traffic
}

func (c meteredConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.traffic.streamBytes.Add(int64(n))
	return n, err
}

func (c meteredConn) Write(b []byte) (int, error) {
	c.traffic.streamBytes.Add(int64(len(b)))
	return c.Conn.Write(b)
}

func (meteredConn) segmentSize() int { return ethernetSegment }

func TestIdleMembersSendLittleBesidesFailureDetection(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		const members, minutes = 6, 9
		var sent traffic
		w.wrap = func(t Transport) Transport { return meteredTransport{t, &sent} }
		w.startAll(members)
		time.Sleep(time.Minute)
		sent.packets.Store(0)
		sent.streamBytes.Store(0)
		time.Sleep(minutes * time.Minute)
		packets, bytes := sent.packets.Load()/(members*minutes), sent.streamBytes.Load()/(members*minutes)
		w.t.Logf("per member and minute: %d UDP packets, and %d bytes over TCP", packets, bytes)
		if packets > 92 { // failure detection needs 80
			w.t.Errorf("got %d UDP packets, want at most 92", packets)
		}
		if bytes > 17_000 { // a segment for each probe of the MTU makes up about 10,000
			w.t.Errorf("got %d bytes over TCP, want at most 17000", bytes)
		}
	})
}

// Failure detection replaces the probes of a UDP port while it gets responses.
func TestBlockedUDPPortIsReportedWithin40sWheneverItIsBlocked(t *testing.T) {
	t.Parallel()
	for offset := range 15 {
		inBubble(t, func(w *world) {
			all := w.startAll(3)
			time.Sleep(time.Minute + time.Duration(offset)*time.Second)
			w.net.Split([]netip.AddrPort{all[0].addr}, []netip.AddrPort{all[1].addr}, membertest.Packets)
			within(w.t, 40*time.Second, func() bool { return len(all[0].Closed()) == 1 })
		})
	}
}
