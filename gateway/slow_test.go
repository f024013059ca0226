package gateway_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/testing/suite"
)

// pipeListener accepts unbuffered net.Pipe connections, which work with the fake clock of synctest.
type pipeListener struct {
	conns chan net.Conn
	once  sync.Once
}

func (p *pipeListener) Accept() (net.Conn, error) {
	c, ok := <-p.conns
	if !ok {
		return nil, net.ErrClosed
	}
	return c, nil
}

func (p *pipeListener) Close() error {
	p.once.Do(func() { close(p.conns) })
	return nil
}

func (p *pipeListener) Addr() net.Addr { return &net.UnixAddr{Name: "pipe", Net: "pipe"} }

func TestStalledClientIsDisconnectedButSlowClientIsNot(t *testing.T) {
	t.Parallel()
	const size = 1 << 20
	for name, test := range map[string]struct {
		pause    time.Duration // how long the client waits before reading each 16 KiB
		complete bool
	}{
		"silent": {2 * time.Minute, false},
		"slow":   {10 * time.Second, true},
	} {
		for how, object := range map[string]func() *cacheapi.Object{
			"memory": func() *cacheapi.Object { return storedObject(make([]byte, size), cacheapi.Object{}) },
			"fill": func() *cacheapi.Object {
				return &cacheapi.Object{Size: -1, Body: &fill{parts: [][]byte{make([]byte, size)}}}
			},
		} {
			for _, path := range []string{modName, zipName} {
				synctest.Test(t, func(t *testing.T) {
					c := newFakeCache(t)
					c.on(path, func(context.Context, cacheapi.Request) (*cacheapi.Object, error) { return object(), nil })
					l := &pipeListener{conns: make(chan net.Conn, 1)}
					s := gateway.Server(newGateway(t, gateway.Config{Cache: c}), nil)
					done := make(chan struct{})
					go func() { defer close(done); _ = s.Serve(l) }()
					client, server := net.Pipe()
					l.conns <- server
					go func() { _, _ = io.WriteString(client, "GET /"+path+" HTTP/1.1\r\nHost: x\r\n\r\n") }()
					r, err := http.ReadResponse(bufio.NewReaderSize(client, 16), nil)
					if err != nil {
						t.Fatal(err)
					}
					n, buf := 0, make([]byte, 16<<10)
					for err == nil {
						<-time.After(test.pause)
						var m int
						m, err = io.ReadFull(r.Body, buf)
						n += m
					}
					if got := n == size && errors.Is(err, io.EOF); got != test.complete {
						t.Errorf("%s, %s, %s: got %d of %d bytes and %v", name, how, path, n, size, err)
					}
					_ = r.Body.Close()
					_ = client.Close()
					_ = s.Close()
					<-done
				})
			}
		}
	}
}

// The client needs longer than the write timeout to read the file, which is sent with sendfile in
// chunks of several MiB.
func TestSendfileContinuesPastTheDeadlineForASlowClient(t *testing.T) {
	t.Parallel()
	if suite.Short() {
		t.Skip("takes more than a minute, because sendfile cannot use a fake clock; run by make test-long")
	}
	want := make([]byte, 8<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(want)
	name := filepath.Join(t.TempDir(), "zip")
	if err := os.WriteFile(name, want, 0o600); err != nil {
		t.Fatal(err)
	}
	c := newFakeCache(t)
	c.on(zipName, func(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
		file, err := os.Open(name)
		return &cacheapi.Object{Size: int64(len(want)), Body: file}, err
	})
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := gateway.Server(newGateway(t, gateway.Config{Cache: c}), nil)
	done := make(chan struct{})
	go func() { defer close(done); _ = s.Serve(l) }()
	defer func() { _ = s.Close(); <-done }()
	client, err := new(net.Dialer).DialContext(t.Context(), "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	_ = client.(*net.TCPConn).SetReadBuffer(64 << 10)
	_, _ = io.WriteString(client, "GET /"+zipName+" HTTP/1.1\r\nHost: x\r\n\r\n")
	r, err := http.ReadResponse(bufio.NewReaderSize(client, 16), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	var got bytes.Buffer
	for err == nil {
		time.Sleep(time.Second) // simulates a slow link
		_, err = io.CopyN(&got, r.Body, 100<<10)
	}
	if !bytes.Equal(got.Bytes(), want) {
		t.Errorf("content differs: got %d of %d bytes and %v", got.Len(), len(want), err)
	}
}

func TestIncompleteHeadersAndIdleConnectionsTimeOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := &pipeListener{conns: make(chan net.Conn, 1)}
		s := gateway.Server(newGateway(t, gateway.Config{}), nil)
		done := make(chan struct{})
		go func() { defer close(done); _ = s.Serve(l) }()
		for text, want := range map[string]time.Duration{
			"GET /healthz HTTP/1.1\r\nHost: x\r\nX-":   10 * time.Second,
			"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n": 4020 * time.Second,
		} {
			client, server := net.Pipe()
			l.conns <- server
			start := time.Now()
			go func() { _, _ = io.WriteString(client, text) }()
			_, _ = io.Copy(io.Discard, client)
			if got := time.Since(start); got != want {
				t.Errorf("%q: the connection stayed open for %v, want %v", text, got, want)
			}
		}
		_ = s.Close()
		<-done
	})
}
