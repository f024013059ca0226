package upstream_test

import (
	"context"
	"net"
	"net/http"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/testing/memconn"
	"github.com/ringmod/ringmod/node/polite"
	"github.com/ringmod/ringmod/node/upstream"
)

func TestProxyRecoveryIsDetectedWithoutClientRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := memconn.Listen(1 << 16)
		server := &http.Server{Handler: http.NotFoundHandler()}
		go func() { _ = server.Serve(l) }()
		defer server.Close()
		var down atomic.Bool
		hosts := polite.New(polite.Config{})
		c := client(t, upstream.Config{List: "http://mods.example.org", Hosts: hosts, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
			if down.Load() {
				return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ECONNREFUSED}
			}
			return l.DialContext(ctx)
		}})
		defer c.Close()
		ctx, cancel := context.WithCancel(t.Context())
		go func() { _ = c.Run(ctx) }()
		down.Store(true)
		for _, name := range []string{mod, zip, list} {
			if _, err := read(t, c, name); err == nil {
				t.Errorf("%s: fetch succeeded during the outage", name)
			}
		}
		time.Sleep(10 * time.Minute)
		if holds := hosts.Holds(); len(holds) != 1 || holds[0].State != polite.Down {
			t.Errorf("during the outage: got %v", holds)
		}
		down.Store(false)
		time.Sleep(40 * time.Second)
		if holds := hosts.Holds(); len(holds) > 0 {
			t.Errorf("40 s after the outage: got %v", holds)
		}
		cancel()
		synctest.Wait()
	})
}
