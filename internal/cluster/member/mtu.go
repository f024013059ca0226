package member

import (
	"cmp"
	"net/netip"
	"os"
	"time"
)

const (
	largePackets    = "large-packets" // as a ClosedPort.Port
	mtuProbeSize    = 9000            // fills a segment even with jumbo frames
	mtuProbeFactor  = 3               // other probes per probe of the MTU
	mtuProbeTimeout = 2 * time.Second // less than the peer's tcpTimeout
)

// segmented is a connection that may know its TCP segment size.
type segmented interface {
	// segmentSize returns the number of bytes that fill a packet, or 0 if it is unknown.
	segmentSize() int
}

// probeMTU returns an error if a small message reaches a gossip port and a large one does not. It uses
// TCP, because a tunnel that clamps the segment size may drop large UDP packets without harm.
func (m *Membership) probeMTU(addr netip.AddrPort) error {
	if m.isLost(addr, mtuProbeSize) && !m.isLost(addr, 1) {
		return os.ErrDeadlineExceeded
	}
	return nil
}

// isLost sends size bytes without the cluster's name, but at most one TCP segment, and reports whether
// they do not arrive. A member closes such a connection as soon as it has read the first byte.
func (m *Membership) isLost(addr netip.AddrPort, size int) bool {
	conn, err := m.cfg.Transport.DialTimeout(addr.String(), mtuProbeTimeout)
	if err != nil {
		return true
	}
	defer conn.Close()
	if c, ok := conn.(segmented); ok {
		size = min(size, cmp.Or(c.segmentSize(), size))
	}
	_ = conn.SetDeadline(time.Now().Add(mtuProbeTimeout))
	if _, err = conn.Write(make([]byte, size)); err == nil {
		_, err = conn.Read(make([]byte, 1))
	}
	return isTimeout(err)
}
