// Package redialtest provides a server in memory whose connections can die, for tests in a synctest bubble.
package redialtest

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// Listener accepts the connections of its Dial method.
type Listener struct {
	accepted  chan net.Conn
	detection time.Duration
	moves     atomic.Int32
}

// NewListener returns a Listener. After a write to a dead connection, its reads fail once detection has passed.
func NewListener(detection time.Duration) *Listener {
	return &Listener{accepted: make(chan net.Conn), detection: detection}
}

// Move makes the existing connections drop what clients send.
func (l *Listener) Move() { l.moves.Add(1) }

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) {
	if conn, ok := <-l.accepted; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

// Close implements net.Listener. It must be called only once, and after the last Dial.
func (l *Listener) Close() error {
	close(l.accepted)
	return nil
}

// Addr implements net.Listener.
func (l *Listener) Addr() net.Addr { return &net.TCPAddr{} }

// Dial connects to l, whatever the address.
func (l *Listener) Dial(context.Context, string, string) (net.Conn, error) {
	near, far := net.Pipe()
	l.accepted <- far
	return &conn{Conn: near, listener: l, moves: l.moves.Load()}, nil
}

type conn struct {
	net.Conn

	listener *Listener
	moves    int32
	timeout  sync.Once
}

func (c *conn) isDead() bool { return c.moves != c.listener.moves.Load() }

func (c *conn) Write(p []byte) (int, error) {
	if !c.isDead() {
		return c.Conn.Write(p)
	}
	c.timeout.Do(func() { _ = c.SetReadDeadline(time.Now().Add(c.listener.detection)) })
	return len(p), nil
}

func (c *conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err != nil && c.isDead() {
		err = &net.OpError{Op: "read", Net: "tcp", Err: syscall.ETIMEDOUT}
	}
	return n, err
}
