// Package memconn provides in-memory connections for tests.
//
// Unlike google.golang.org/grpc/test/bufconn, it starts no timers that fire immediately. Two such
// timers in one synctest bubble crash the race detector of Go 1.26 when they run on different CPUs
// (see unlockAndRun in runtime/time.go).
package memconn

import (
	"context"
	"io"
	"net"
	"os"
	"sync"
	"time"
)

// Listener is an in-memory net.Listener. Connect to it with DialContext.
type Listener struct {
	size  int
	conns chan net.Conn
	done  chan struct{}
	close func()
}

// Listen returns a listener whose connections buffer up to size bytes in each direction.
func Listen(size int) *Listener {
	l := &Listener{size: size, conns: make(chan net.Conn), done: make(chan struct{})}
	l.close = sync.OnceFunc(func() { close(l.done) })
	return l
}

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) {
	select {
	case <-l.done:
		return nil, net.ErrClosed
	case c := <-l.conns:
		return c, nil
	}
}

// Close implements net.Listener. Established connections stay open.
func (l *Listener) Close() error {
	l.close()
	return nil
}

// Addr implements net.Listener.
func (l *Listener) Addr() net.Addr { return addr{} }

// DialContext returns a connection once it has been accepted.
func (l *Listener) DialContext(ctx context.Context) (net.Conn, error) {
	toServer, toClient := newPipe(l.size), newPipe(l.size)
	select {
	case <-l.done:
		return nil, net.ErrClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	case l.conns <- conn{toServer, toClient}:
		return conn{toClient, toServer}, nil
	}
}

type addr struct{}

func (addr) Network() string { return "memory" }
func (addr) String() string  { return "memory" }

type conn struct{ in, out *pipe }

func (c conn) Read(b []byte) (int, error)  { return c.in.read(b) }
func (c conn) Write(b []byte) (int, error) { return c.out.write(b) }

func (c conn) Close() error {
	c.in.closeEnd(&c.in.readerClosed)
	c.out.closeEnd(&c.out.writerClosed)
	return nil
}

func (conn) LocalAddr() net.Addr  { return addr{} }
func (conn) RemoteAddr() net.Addr { return addr{} }

func (c conn) SetReadDeadline(t time.Time) error  { return c.in.setDeadline(&c.in.readDeadline, t) }
func (c conn) SetWriteDeadline(t time.Time) error { return c.out.setDeadline(&c.out.writeDeadline, t) }

func (c conn) SetDeadline(t time.Time) error {
	_ = c.SetReadDeadline(t)
	return c.SetWriteDeadline(t)
}

// pipe is one direction of a connection.
type pipe struct {
	size int

	mu                          sync.Mutex // guards the fields below
	changed                     *sync.Cond
	data                        []byte
	readerClosed, writerClosed  bool
	readDeadline, writeDeadline deadline
}

type deadline struct {
	timer   *time.Timer
	expired bool
}

func newPipe(size int) *pipe {
	p := &pipe{size: size}
	p.changed = sync.NewCond(&p.mu)
	return p
}

func (p *pipe) read(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		switch {
		case p.readerClosed:
			return 0, io.ErrClosedPipe
		case p.readDeadline.expired:
			return 0, os.ErrDeadlineExceeded
		case len(p.data) > 0:
			n := copy(b, p.data)
			p.data = p.data[n:]
			p.changed.Broadcast()
			return n, nil
		case p.writerClosed:
			return 0, io.EOF
		}
		p.changed.Wait()
	}
}

func (p *pipe) write(b []byte) (n int, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		switch {
		case p.readerClosed || p.writerClosed:
			return n, io.ErrClosedPipe
		case p.writeDeadline.expired:
			return n, os.ErrDeadlineExceeded
		case n == len(b):
			return n, nil
		case len(p.data) < p.size:
			part := b[n:min(len(b), n+p.size-len(p.data))]
			p.data = append(p.data, part...)
			n += len(part)
			p.changed.Broadcast()
		default:
			p.changed.Wait()
		}
	}
}

func (p *pipe) closeEnd(closed *bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	*closed = true
	p.changed.Broadcast()
}

// setDeadline sets d to t. It starts no timer if t has already passed; see the package comment.
func (p *pipe) setDeadline(d *deadline, t time.Time) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if d.timer != nil {
		d.timer.Stop()
	}
	left := time.Until(t)
	d.timer, d.expired = nil, !t.IsZero() && left <= 0
	if !t.IsZero() && left > 0 {
		var timer *time.Timer
		timer = time.AfterFunc(left, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			if d.timer == timer { // otherwise the deadline has been replaced
				d.expired = true
				p.changed.Broadcast()
			}
		})
		d.timer = timer
	}
	p.changed.Broadcast()
	return nil
}
