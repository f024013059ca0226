package upstream_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/memconn"
)

// serve runs h on a loopback port.
func serve(t *testing.T, h http.HandlerFunc) (base string) {
	t.Helper()
	srv := httptest.NewServer(h)
	t.Cleanup(func() {
		srv.CloseClientConnections()
		srv.Close()
	})
	return srv.URL
}

// serveOn serves a fake upstream on l until the test ends.
func serveOn(t *testing.T, l net.Listener) *upstreamtest.Server {
	t.Helper()
	s := upstreamtest.NewUnstarted(t, mods...)
	srv := &http.Server{Handler: s}
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = srv.Serve(l)
	}()
	t.Cleanup(func() {
		s.Release()
		_ = srv.Close()
		<-done
	})
	return s
}

// dialFunc is the type of upstream.Config.Dial.
type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// inMemory returns a fake upstream and a dialer that connects every address to it. It uses no
// sockets, so it works with synctest's fake clock, where a slow machine cannot cause a timeout.
func inMemory(t *testing.T) (*upstreamtest.Server, dialFunc) {
	t.Helper()
	l := memconn.Listen(1 << 16)
	s := serveOn(t, l)
	s.URL = "http://127.0.0.1:2"
	return s, func(ctx context.Context, _, _ string) (net.Conn, error) { return l.DialContext(ctx) }
}

// withUpstream calls the test function with a fake upstream that applies the fault to every path
// containing the substring match. Faults that delay or stall a response run in virtual time; the
// others use real sockets.
func withUpstream(t *testing.T, match string, fault upstreamtest.Fault, test func(*testing.T, *upstreamtest.Server, dialFunc)) {
	t.Helper()
	if fault.DelayHeader == 0 && fault.StallAfter == 0 {
		s := upstreamtest.New(t, mods...)
		s.Fault(match, fault)
		test(t, s, upstreamtest.Dial)
		return
	}
	synctest.Test(t, func(t *testing.T) {
		s, dial := inMemory(t)
		s.Fault(match, fault)
		test(t, s, dial)
	})
}

func gzipped(t *testing.T, text string) []byte {
	t.Helper()
	var buf bytes.Buffer
	w := gzip.NewWriter(&buf)
	if _, err := w.Write([]byte(text)); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return buf.Bytes()
}

// listenAndHold accepts connections and never responds. It closes the connections when the block
// channel is closed.
func listenAndHold(t *testing.T, block <-chan struct{}) (addr string) {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				<-block
				_ = conn.Close()
			}()
		}
	}()
	return l.Addr().String()
}

// syncBuffer is a strings.Builder that is safe for concurrent use.
type syncBuffer struct {
	mu  sync.Mutex
	buf strings.Builder
}

func (b *syncBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Write(p)
}

func (b *syncBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.String()
}

func readAll(t *testing.T, r io.ReadCloser) string {
	t.Helper()
	defer r.Close()
	data, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}
