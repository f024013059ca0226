package member

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"syscall"
	"testing"
)

func TestMTUProbeSendsOneFullSegment(t *testing.T) {
	t.Parallel()
	const maxSegment, timestampOption = 1000, 12
	if got := probedBytes(t, maxSegment); got != maxSegment && got != maxSegment-timestampOption {
		t.Errorf("got %d bytes, want a segment of %d", got, maxSegment)
	}
}

func TestMTUProbeIsLargeIfTheSystemReportsTheDefaultSegmentSize(t *testing.T) {
	t.Parallel()
	if got := probedBytes(t, 536); got != mtuProbeSize {
		t.Errorf("got %d bytes, want %d", got, mtuProbeSize)
	}
}

// probedBytes returns the size of the probe that a peer with the given segment size receives.
func probedBytes(t *testing.T, maxSegment int) int {
	t.Helper()
	config := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) (err error) {
		controlErr := raw.Control(func(fd uintptr) {
			err = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, maxSegment)
		})
		return errors.Join(err, controlErr)
	}}
	config.SetMultipathTCP(false) // its sockets may reject the option
	peer, err := config.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer peer.Close()
	transport, err := Listen("127.0.0.1:0", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = transport.Shutdown() }()

	probed := make(chan error, 1)
	go func() {
		m := &Membership{cfg: Config{Transport: transport}}
		probed <- m.probeMTU(netip.MustParseAddrPort(peer.Addr().String()))
	}()
	conn, err := peer.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := conn.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	data, err := io.ReadAll(conn)
	if err := errors.Join(err, <-probed); err != nil {
		t.Error(err)
	}
	return len(data)
}
