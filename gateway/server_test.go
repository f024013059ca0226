package gateway_test

import (
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/testing/memconn"
)

func TestIdleConnectionIsClosedSoonAfterLoadBalancersStopReusingIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const reuse = 4000 * time.Second // at most, by an AWS Application Load Balancer
		server, listener := gateway.Server(http.NotFoundHandler(), nil), memconn.Listen(4096)
		limited := gateway.Limit(server, listener, 1024)
		go func() { _ = server.Serve(limited) }()
		defer server.Close()
		conn, err := listener.DialContext(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		start := time.Now()
		if err := conn.SetDeadline(start.Add(reuse + time.Minute)); err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(conn, "GET / HTTP/1.1\r\nHost: ringmod.test\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		if _, err := io.Copy(io.Discard, conn); err != nil || time.Since(start) <= reuse {
			t.Errorf("reading ended after %v with error %v, want a close within a minute after %v", time.Since(start), err, reuse)
		}
	})
}
