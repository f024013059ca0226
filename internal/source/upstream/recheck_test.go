package upstream_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/testing/memconn"
)

func TestProxyRecoveryIsDetectedWithoutClientRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := memconn.Listen(1 << 16)
		server := &http.Server{Handler: http.NotFoundHandler()}
		go func() { _ = server.Serve(l) }()
		defer server.Close()
		var down atomic.Bool
		hosts := hostlimit.New(hostlimit.Config{})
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
		if holds := hosts.Holds(); len(holds) != 1 || holds[0].State != hostlimit.Down {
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

func TestRequestBehindHangingFilesOfAHealthyProxyIsSent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := memconn.Listen(1 << 16)
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.Contains(r.URL.Path, "hanging") {
				<-r.Context().Done()
			}
			http.NotFound(w, r)
		})}
		go func() { _ = server.Serve(l) }()
		defer server.Close()
		dial := func(ctx context.Context, _, _ string) (net.Conn, error) { return l.DialContext(ctx) }
		c := client(t, upstream.Config{List: "http://mods.example.org", PerHost: 1, Dial: dial, Timeouts: upstream.Timeouts{Header: 70 * time.Second}})
		defer c.Close()
		go func() { _ = c.Run(t.Context()) }()
		for i := range 4 {
			go func() { _, _ = read(t, c, fmt.Sprintf("example.com/hanging%d/@v/list", i)) }()
		}
		synctest.Wait()
		if _, err := read(t, c, list); cacheapi.ReasonOf(err) != cacheapi.NotFound {
			t.Errorf("got %v, want the proxy's 404", err)
		}
	})
}
