package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// client is a minimal HTTP/1.1 client for one server. It has the kernel discard response bodies
// without copying them (MSG_TRUNC, see tcp(7)), so that measurements reflect the server instead of
// the client. With TLS, it has to read and decrypt them.
type client struct {
	addr      string
	localAddr net.Addr    // optional
	tls       *tls.Config // optional
	scratch   []byte      // never written; its length limits the bytes discarded per call
}

func newClient(addr string) *client {
	return &client{addr: addr, scratch: make([]byte, 1<<20)}
}

// conn is a client connection. It is not safe for concurrent use.
type conn struct {
	net.Conn

	client       *client
	raw          syscall.RawConn // nil with TLS
	headerReader *bufio.Reader
	stopWatch    func() bool
}

// dial opens a connection that is closed when ctx is done.
func (c *client) dial(ctx context.Context) (*conn, error) {
	d := net.Dialer{LocalAddr: c.localAddr}
	nc, err := d.DialContext(ctx, "tcp", c.addr)
	if err != nil {
		return nil, err
	}
	raw, err := nc.(*net.TCPConn).SyscallConn()
	if err != nil {
		return nil, err
	}
	stopWatch := context.AfterFunc(ctx, func() { nc.Close() })
	if c.tls != nil {
		secure := tls.Client(bufferedConn{nc, bufio.NewReaderSize(nc, 128<<10)}, c.tls)
		return &conn{Conn: secure, client: c, headerReader: bufio.NewReaderSize(secure, maxTLSRecord), stopWatch: stopWatch}, nil
	}
	return &conn{Conn: nc, client: c, raw: raw, headerReader: bufio.NewReader(nc), stopWatch: stopWatch}, nil
}

const maxTLSRecord = 16 << 10

// bufferedConn lets crypto/tls receive several records per system call.
type bufferedConn struct {
	net.Conn

	reader *bufio.Reader
}

func (c bufferedConn) Read(p []byte) (int, error) { return c.reader.Read(p) }

func (c *conn) Close() error {
	c.stopWatch()
	return c.Conn.Close()
}

// get requests path and calls onData with the size of each part of the body as it arrives. If
// onData returns false, get returns early and the connection cannot be reused.
//
// If last is true, the request asks the server to close the connection. Only then may the response
// omit Content-Length, in which case total includes the chunk framing.
func (c *conn) get(path string, last bool, onData func(n int) bool) (total int64, err error) {
	request := "GET " + path + " HTTP/1.1\r\nHost: " + c.client.addr + "\r\n"
	if last {
		request += "Connection: close\r\n"
	}
	if _, err := io.WriteString(c.Conn, request+"\r\n"); err != nil {
		return 0, fmt.Errorf("asking for %s: %w", path, err)
	}
	resp, err := http.ReadResponse(c.headerReader, nil) //nolint:bodyclose // c.discard reads the body directly from the connection
	if err != nil {
		return 0, fmt.Errorf("reading the answer for %s: %w", path, err)
	}
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 300))
		return 0, fmt.Errorf("asking for %s: %s: %s", path, resp.Status, bytes.TrimSpace(text))
	}
	if resp.ContentLength < 0 && !last {
		return 0, fmt.Errorf("asking for %s: the answer has no length", path)
	}
	total, err = c.discard(resp.ContentLength, onData)
	if err != nil {
		err = fmt.Errorf("reading %s after %d bytes: %w", path, total, err)
	}
	return total, err
}

// discard consumes length bytes, or everything up to EOF if length is negative.
func (c *conn) discard(length int64, onData func(n int) bool) (total int64, err error) {
	n := c.headerReader.Buffered() // body bytes that were read with the header
	for {
		total += int64(n)
		if n > 0 && !onData(n) {
			return total, nil
		}
		if total == length {
			c.headerReader.Reset(c.Conn)
			return total, nil
		}
		limit := int64(len(c.client.scratch))
		if length >= 0 {
			limit = min(limit, length-total)
		}
		if n, err = c.recv(int(limit)); err != nil {
			return total, err
		}
		if n == 0 && length < 0 {
			return total, nil
		}
		if n == 0 {
			return total, io.ErrUnexpectedEOF
		}
	}
}

// recv discards received bytes and returns their number, or 0 at EOF. Without TLS, it discards at
// most limit.
func (c *conn) recv(limit int) (n int, err error) {
	if c.raw == nil {
		c.headerReader.Reset(c.Conn) // the caller has counted the buffered bytes
		if _, err := c.headerReader.Peek(1); err != nil && !errors.Is(err, io.EOF) {
			return 0, err
		}
		return c.headerReader.Buffered(), nil
	}
	waitErr := c.raw.Read(func(fd uintptr) bool {
		n, _, err = syscall.Recvfrom(int(fd), c.client.scratch[:limit], syscall.MSG_TRUNC)
		return err != syscall.EAGAIN && err != syscall.EINTR
	})
	if waitErr != nil {
		return 0, waitErr
	}
	return max(n, 0), err
}

// stream downloads the paths of seq for at most d, with one connection per client, and returns the
// throughput in bytes per second.
func stream(ctx context.Context, addr string, seq *pathSeq, clients int, d time.Duration) (float64, error) {
	return streamLimited(ctx, addr, seq, clients, math.MaxInt64, d)
}

// streamLimited is like stream, but limits each client to limit bytes per second.
func streamLimited(ctx context.Context, addr string, seq *pathSeq, clients int, limit int64, d time.Duration) (float64, error) {
	var total atomic.Int64
	c, start := newClient(addr), time.Now()
	err := runConcurrently(ctx, clients, func(ctx context.Context, _ int) error {
		conn, err := c.dial(ctx)
		if err != nil {
			return err
		}
		defer conn.Close()
		got := int64(0)
		for err == nil && time.Since(start) < d {
			path, ok := seq.next()
			if !ok {
				break
			}
			_, err = conn.get(path, false, func(n int) bool {
				total.Add(int64(n))
				got += int64(n)
				due := time.Duration(float64(got) / float64(limit) * float64(time.Second))
				time.Sleep(min(due, d) - time.Since(start))
				return time.Since(start) < d
			})
		}
		return err
	})
	return float64(total.Load()) / time.Since(start).Seconds(), err
}

// requestAll requests each path once, spreading the paths over the given number of clients.
func requestAll(ctx context.Context, addr string, paths []string, clients int) error {
	_, err := newClient(addr).requestAll(ctx, newSinglePass(paths...), clients)
	return err
}

// requestAll requests the remaining paths of seq on the given number of connections, and returns
// the latency of each request in seconds.
func (c *client) requestAll(ctx context.Context, seq *pathSeq, conns int) ([]float64, error) {
	times := make([][]float64, conns)
	err := runConcurrently(ctx, conns, func(ctx context.Context, i int) error {
		conn, err := c.dial(ctx)
		if err != nil {
			return err
		}
		defer conn.Close()
		for path, ok := seq.next(); ok && err == nil; path, ok = seq.next() {
			start := time.Now()
			_, err = conn.get(path, false, func(int) bool { return true })
			times[i] = append(times[i], time.Since(start).Seconds())
		}
		return err
	})
	return slices.Concat(times...), err
}

// newClientAt returns a client that connects from the nth address in 127.1.0.0/16, so that the
// server can distinguish clients.
func newClientAt(addr string, n int) *client {
	c := newClient(addr)
	c.localAddr = &net.TCPAddr{IP: net.IPv4(127, 1, byte(n>>8), byte(n))}
	return c
}

// stampedeResult holds the timings of concurrent requests for one object.
type stampedeResult struct {
	wall      time.Duration // time until the last client finished
	firstByte []float64     // each client's time to first byte, in seconds
}

// stampede has all clients request path concurrently, each on a new connection. It fails if a
// response has fewer than size bytes.
func stampede(ctx context.Context, addr, path string, clients int, size int64) (stampedeResult, error) {
	h := stampedeResult{firstByte: make([]float64, clients)}
	c, start := newClient(addr), time.Now()
	err := runConcurrently(ctx, clients, func(ctx context.Context, i int) error {
		conn, err := c.dial(ctx)
		if err != nil {
			return err
		}
		defer conn.Close()
		total, err := conn.get(path, true, func(int) bool {
			if h.firstByte[i] == 0 {
				h.firstByte[i] = time.Since(start).Seconds()
			}
			return true
		})
		if err == nil && total < size {
			return fmt.Errorf("asking for %s: got %d of %d bytes", path, total, size)
		}
		return err
	})
	h.wall = time.Since(start)
	return h, err
}

// runConcurrently calls f in n goroutines and returns the first error, which also cancels the other
// calls.
func runConcurrently(ctx context.Context, n int, f func(ctx context.Context, i int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() {
			if err := f(ctx, i); err != nil {
				cancel(err)
			}
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}

// fetch returns the response body for path. Any status other than 200 is an error.
func fetch(ctx context.Context, addr, path string) ([]byte, error) {
	return fetchWith(ctx, http.DefaultClient, addr, path)
}

func fetchWith(ctx context.Context, client *http.Client, addr, path string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+path, nil)
	if err != nil {
		return nil, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", path, err)
	}
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("asking for %s: %s: %.300s", path, resp.Status, bytes.TrimSpace(body))
	}
	return body, nil
}
