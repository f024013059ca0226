package memconn_test

import (
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/nettest"

	"github.com/ringmod/ringmod/internal/testing/memconn"
)

func pair(t *testing.T) (client, server net.Conn) {
	t.Helper()
	l := memconn.Listen(1 << 10)
	accepted := make(chan net.Conn)
	go func() {
		c, _ := l.Accept()
		accepted <- c
	}()
	client, err := l.DialContext(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return client, <-accepted
}

func TestConnConformsToNetConn(t *testing.T) {
	t.Parallel()
	nettest.TestConn(t, func() (a, b net.Conn, stop func(), err error) {
		a, b = pair(t)
		return a, b, func() { a.Close(); b.Close() }, nil
	})
}

func TestAcceptAndDialFailOnAClosedListener(t *testing.T) {
	t.Parallel()
	l := memconn.Listen(1)
	if err := errors.Join(l.Close(), l.Close()); err != nil {
		t.Error(err)
	}
	if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept: %v", err)
	}
	if _, err := l.DialContext(t.Context()); !errors.Is(err, net.ErrClosed) {
		t.Errorf("DialContext: %v", err)
	}
}

func TestBlockedReadLetsSynctestTimeAdvance(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client, server := pair(t)
		time.AfterFunc(time.Hour, func() { _, _ = server.Write([]byte("x")) })
		start := time.Now()
		if n, err := client.Read(make([]byte, 8)); n != 1 || err != nil || time.Since(start) != time.Hour {
			t.Errorf("read %d bytes after %v, %v", n, time.Since(start), err)
		}
	})
}
