package gateway

import (
	"bytes"
	"crypto/tls"
	"net"
	"net/http"
	"runtime"
	"testing"
	"time"
)

func TestCloseIdleDoesNotPanicIfTheConnectionClosesConcurrently(t *testing.T) { //nolint:paralleltest // inspects all goroutines
	// The pending TLS handshake makes closeIdle block in isHTTP2, after closeIdle has found the
	// idle connection.
	near, far := net.Pipe()
	conn := tls.Client(near, &tls.Config{ServerName: "example.com"})
	go func() { _ = conn.HandshakeContext(t.Context()) }()
	if _, err := far.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	l := &limitListener{slots: make(chan struct{}, 1)}
	l.slots <- struct{}{}
	l.observe(conn, http.StateNew)
	l.observe(conn, http.StateIdle)
	panicked := make(chan any, 1)
	go func() {
		defer func() { panicked <- recover() }()
		l.closeIdle()
	}()
	stacks, deadline := make([]byte, 1<<20), time.Now().Add(time.Minute)
	for !bytes.Contains(stacks[:runtime.Stack(stacks, true)], []byte("gateway.isHTTP2")) {
		if time.Now().After(deadline) {
			t.Fatal("closeIdle did not inspect the connection")
		}
		runtime.Gosched()
	}
	l.observe(conn, http.StateClosed)
	far.Close()
	if p := <-panicked; p != nil {
		t.Errorf("closeIdle panicked: %v", p)
	}
}
