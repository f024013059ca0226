package redial_test

import (
	"net"
	"net/http/httptest"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ringmod/ringmod/internal/source/redial"
)

func TestDialerLimitsTheAgeOfUnacknowledgedData(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(nil)
	defer server.Close()
	conn, err := redial.Dialer(redial.Timeout)(t.Context(), "tcp", server.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	raw, err := conn.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	var got int
	_ = raw.Control(func(fd uintptr) { got, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT) })
	if want := int(redial.Timeout.Milliseconds()); got != want {
		t.Errorf("got %d ms (%v), want %d", got, err, want)
	}
}
