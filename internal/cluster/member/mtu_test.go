package member

import (
	"net"
	"testing"
	"time"
)

// narrowTransport loses large writes on the connections of probes.
type narrowTransport struct{ Transport }

func (t narrowTransport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	conn, err := t.Transport.DialTimeout(addr, timeout)
	return narrowConn{conn}, err
}

type narrowConn struct{ net.Conn }

func (narrowConn) segmentSize() int { return ethernetSegment }

func (c narrowConn) Write(b []byte) (int, error) {
	if len(b) > 1400 {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func TestNarrowPathIsReportedWithin30sOfAJoin(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		w.wrap = func(t Transport) Transport { return narrowTransport{t} }
		first := w.startAll(2)[0]
		within(w.t, 30*time.Second, func() bool { return len(first.Closed()) > 0 })
		if got := first.Closed(); len(got) != 1 || got[0].Port != largePackets {
			w.t.Errorf("got %+v, want only %s", got, largePackets)
		}
	})
}

func TestMTUProbeFailsOnlyIfSmallPacketsPassAndLargeOnesDoNot(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		all := w.startAll(2)
		narrow := &Membership{cfg: Config{Transport: narrowTransport{all[0].cfg.Transport}}}
		if wide, lossy := all[0].probeMTU(gossipAddr(2)), narrow.probeMTU(gossipAddr(2)); wide != nil || lossy == nil {
			w.t.Errorf("got %v on a good path and %v on a narrow one", wide, lossy)
		}
		all[1].kill()
		if err := narrow.probeMTU(gossipAddr(2)); err != nil {
			w.t.Errorf("got %v for a dead member", err)
		}
	})
}
