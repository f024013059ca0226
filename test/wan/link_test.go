package wan

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// arrival is a packet that a link has delivered.
type arrival struct {
	id byte
	at time.Duration
}

// testLink is a link that records its deliveries. It runs in virtual time.
type testLink struct {
	*link

	start    time.Time
	arrivals []arrival
}

func newTestLink(t *testing.T, path Path) *testLink {
	t.Helper()
	l := &testLink{start: time.Now()}
	l.link = newLink(1, func(packet []byte) {
		l.arrivals = append(l.arrivals, arrival{packet[len(packet)-1], time.Since(l.start)})
	})
	l.set(path)
	ctx, stop := context.WithCancel(t.Context())
	running := make(chan struct{})
	go func() { defer close(running); l.run(ctx) }()
	t.Cleanup(func() { stop(); <-running })
	return l
}

// packet returns an IPv4 packet of the given size whose last byte is id.
func packet(protocol, id byte, from, to uint16, size int) []byte {
	p := make([]byte, size)
	p[0], p[protocolOffset] = 0x45, protocol
	binary.BigEndian.PutUint16(p[minHeader:], from)
	binary.BigEndian.PutUint16(p[minHeader+2:], to)
	p[size-1] = id
	return p
}

func (l *testLink) sendTCP(id byte, size int) { l.send(packet(protocolTCP, id, 40000, 8082, size)) }

// advance advances virtual time by d and waits until all goroutines are blocked.
func advance(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (l *testLink) want(t *testing.T, want ...arrival) {
	t.Helper()
	advance(time.Minute)
	if !slices.Equal(l.arrivals, want) {
		t.Errorf("arrivals %v, want %v", l.arrivals, want)
	}
}

func TestLinkDelaysEveryPacketByTheSameTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newTestLink(t, Path{Delay: 80 * time.Millisecond})
		l.sendTCP(1, 100)
		advance(30 * time.Millisecond)
		l.sendTCP(2, 1500)
		l.sendTCP(3, 40)
		l.want(t, arrival{1, 80 * time.Millisecond}, arrival{2, 110 * time.Millisecond}, arrival{3, 110 * time.Millisecond})
	})
}

func TestPacketOrderIsPreservedWhenDelayDecreases(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newTestLink(t, Path{Delay: time.Second})
		l.sendTCP(1, 100)
		l.set(Path{})
		l.sendTCP(2, 100)
		l.want(t, arrival{1, time.Second}, arrival{2, time.Second})
	})
}

func TestRateLimitedLinkAllowsNoBurstAfterIdling(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newTestLink(t, Path{Rate: 10_000, Delay: time.Second})
		l.sendTCP(1, 1000)
		l.sendTCP(2, 500)
		advance(time.Minute) // unused bandwidth must not accumulate
		l.sendTCP(3, 1000)
		l.want(t, arrival{1, 1100 * time.Millisecond}, arrival{2, 1150 * time.Millisecond}, arrival{3, 61100 * time.Millisecond})
	})
}

func TestPacketsBeyondMaxBacklogAreDropped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newTestLink(t, Path{Rate: 10_000})
		for id := range byte(10) {
			l.sendTCP(id, 1000)
		}
		l.want(t, arrival{0, 100 * time.Millisecond}, arrival{1, 200 * time.Millisecond}, arrival{2, 300 * time.Millisecond})
		if got := l.snapshot().Lost; got != 7 {
			t.Errorf("lost %d packets, want the 7 that were more than 250 ms late", got)
		}
	})
}

func TestLinkDropsTheSamePacketsForTheSameRandomSeed(t *testing.T) {
	t.Parallel()
	const packets = 10_000
	run := func() (arrived []byte) {
		synctest.Test(t, func(t *testing.T) {
			l := newTestLink(t, Path{Loss: 0.1})
			for i := range packets {
				l.sendTCP(byte(i), 100)
			}
			advance(time.Second)
			for _, a := range l.arrivals {
				arrived = append(arrived, a.id)
			}
			s := l.snapshot()
			if s.Packets != int64(len(arrived)) || s.Packets+s.Lost != packets || s.Bytes != 100*s.Packets {
				t.Errorf("stats %+v, want %d packets sent and %d delivered", s, packets, len(arrived))
			}
		})
		return arrived
	}
	first := run()
	if lost := packets - len(first); lost < packets/20 || lost > packets/5 {
		t.Errorf("lost %d of %d packets, want about a tenth", lost, packets)
	}
	if !bytes.Equal(first, run()) {
		t.Error("a second run with the same seed lost different packets")
	}
}

func TestCutLinkDropsOnlyPacketsOfTheBlockedProtocols(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name string
		cut  Cut
		want []byte
	}{
		{"TCP", TCP, []byte{2, 3}},
		{"UDP", UDP, []byte{1, 3}},
		{"everything", Everything, nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newTestLink(t, Path{Delay: time.Second})
				all := func() {
					l.sendTCP(1, 100)
					l.send(packet(protocolUDP, 2, 7, 7, 100))
					l.send(packet(1, 3, 0, 0, 100))
				}
				all() // these packets are in flight when the cut starts
				l.set(Path{Cut: test.cut})
				all()
				advance(time.Minute)
				var got []byte
				for _, a := range l.arrivals {
					got = append(got, a.id)
				}
				if want := slices.Repeat(test.want, 2); !bytes.Equal(got, want) {
					t.Errorf("arrived %v, want %v", got, want)
				}
				l.arrivals = nil
				l.set(Path{})
				all()
				l.want(t, arrival{1, time.Minute}, arrival{2, time.Minute}, arrival{3, time.Minute})
			})
		})
	}
}

func TestPerPortCountersIncludeOnlyTCPPackets(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newTestLink(t, Path{})
		l.send(packet(protocolTCP, 1, 40000, 8082, 100))
		l.send(packet(protocolTCP, 1, 8082, 40001, 1000))
		l.send(packet(protocolUDP, 1, 8082, 8082, 500))
		l.send([]byte{0x4f, 0, 0, 0, 0, 0, 0, 0, 0, protocolTCP, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0}) // the header length exceeds the packet size
		advance(time.Second)
		s := l.snapshot()
		if got, want := s.Ports[8082], int64(1100); got != want || len(s.Ports) != 3 {
			t.Errorf("port 8082: %d bytes, want %d; ports %v", got, want, s.Ports)
		}
	})
}
