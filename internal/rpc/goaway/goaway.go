// Package goaway drains a single gRPC connection: calls in progress finish on it, and the client
// opens another connection for new calls.
//
// gRPC has no API for this; it can drain only all connections of a server, or each one at a fixed
// age. A Conn therefore adds the HTTP/2 frame that gRPC itself would use, a GOAWAY that refuses no
// stream (RFC 9113, section 6.8), to the frames that travel from the server to the client. Either
// end can do so, and the other end needs no support for it.
package goaway

import (
	"net"
	"sync/atomic"
)

// goAway is a GOAWAY frame with the highest possible last stream ID and the code NO_ERROR.
const goAway = "\x00\x00\x08\x07\x00\x00\x00\x00\x00" + "\x7f\xff\xff\xff" + "\x00\x00\x00\x00"

// Conn is an HTTP/2 connection that can be drained. It supports one reader and one writer at a time.
type Conn interface {
	net.Conn
	// Drain never blocks. It takes effect with the next frame from the server, which on an idle
	// connection is a keepalive ping or its acknowledgement. Further calls do nothing.
	Drain()
}

// Client wraps the client's end of a connection on which no frame has been sent yet.
func Client(conn net.Conn) Conn { return &client{drainer: drainer{Conn: conn, unsent: goAway}} }

// Server wraps the server's end of a connection on which no frame has been sent yet.
func Server(conn net.Conn) Conn { return &server{drainer: drainer{Conn: conn, unsent: goAway}} }

type drainer struct {
	net.Conn

	requested atomic.Bool
	frames    frameTracker // follows the frames from the server
	unsent    string       // the rest of goAway
}

// Drain implements Conn.
func (d *drainer) Drain() { d.requested.Store(true) }

func (d *drainer) due() bool { return d.unsent != "" && d.requested.Load() }

type client struct{ drainer }

// Read implements net.Conn.
func (c *client) Read(p []byte) (int, error) {
	if c.due() {
		if c.frames.canInsert() {
			n := copy(p, c.unsent)
			c.unsent = c.unsent[n:]
			return n, nil
		}
		p = p[:min(len(p), c.frames.remaining())]
	}
	n, err := c.Conn.Read(p)
	c.frames.advance(p[:n])
	return n, err
}

type server struct{ drainer }

// Write implements net.Conn.
func (s *server) Write(p []byte) (int, error) {
	n, err := s.Conn.Write(p)
	s.frames.advance(p[:n])
	if err == nil && s.due() && s.frames.canInsert() {
		s.unsent = ""
		_, err = s.Conn.Write([]byte(goAway))
	}
	return n, err
}

// The parts of the HTTP/2 frame format that frameTracker needs.
const (
	headerLen        = 9
	typeHeaders      = 0x1
	typeContinuation = 0x9
	flagEndHeaders   = 0x4
)

// frameTracker finds the boundaries between HTTP/2 frames in a byte stream.
type frameTracker struct {
	header     [headerLen]byte
	headerSize int  // bytes of the next header seen so far
	payload    int  // bytes until the end of the current frame
	mayFollow  bool // any frame may follow the current one; false before the first, which must be SETTINGS
}

func (t *frameTracker) canInsert() bool { return t.mayFollow && t.headerSize == 0 && t.payload == 0 }

// remaining returns the number of bytes until the end of the current payload or header.
func (t *frameTracker) remaining() int {
	if t.payload > 0 {
		return t.payload
	}
	return headerLen - t.headerSize
}

func (t *frameTracker) advance(data []byte) {
	for len(data) > 0 {
		n := min(len(data), t.remaining())
		if t.payload > 0 {
			t.payload -= n
		} else if t.headerSize += copy(t.header[t.headerSize:], data); t.headerSize == headerLen {
			kind, flags := t.header[3], t.header[4]
			t.headerSize = 0
			t.payload = int(t.header[0])<<16 | int(t.header[1])<<8 | int(t.header[2])
			hasHeaders := kind == typeHeaders || kind == typeContinuation
			t.mayFollow = !hasHeaders || flags&flagEndHeaders != 0
		}
		data = data[n:]
	}
}
