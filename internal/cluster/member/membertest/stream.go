package membertest

import (
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"
)

// pipe is one direction of a stream.
type pipe struct {
	wake chan struct{} // capacity 1; wakes the reader

	mu           sync.Mutex // guards the fields below
	chunks       []chunk
	stalled      bool // data was lost on a blocked link, so nothing more arrives
	readerClosed bool
}

// chunk is the data of one write and its arrival time. Empty data marks EOF.
type chunk struct {
	data []byte
	at   time.Time
}

func newPipe() *pipe { return &pipe{wake: make(chan struct{}, 1)} }

func (p *pipe) notify() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// write queues data for delivery after delay. It never fails: the writer learns of a closed peer
// only from the EOF in the opposite direction.
func (p *pipe) write(data []byte, lost bool, delay time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stalled = p.stalled || lost
	if p.readerClosed || p.stalled {
		return
	}
	p.chunks = append(p.chunks, chunk{append([]byte(nil), data...), time.Now().Add(delay)})
	p.notify()
}

// read copies data that has arrived into b. If there is none, it returns the time until the next
// chunk arrives, or 0 if no chunk is in flight.
func (p *pipe) read(b []byte) (n int, wait time.Duration, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.chunks) == 0 {
		return 0, 0, nil
	}
	first := &p.chunks[0]
	if wait := time.Until(first.at); wait > 0 {
		return 0, wait, nil
	}
	if len(first.data) == 0 {
		return 0, 0, io.EOF
	}
	n = copy(b, first.data)
	if first.data = first.data[n:]; len(first.data) == 0 {
		p.chunks = p.chunks[1:]
	}
	return n, 0, nil
}

// conn is one end of a stream.
type conn struct {
	owner *Transport
	peer  netip.AddrPort
	in    *pipe
	out   *pipe
	done  chan struct{} // closed by Close
	once  sync.Once

	mu       sync.Mutex // guards deadline
	deadline time.Time  // read deadline; writes never block
}

func newConn(owner *Transport, peer netip.AddrPort, in, out *pipe) *conn {
	return &conn{owner: owner, peer: peer, in: in, out: out, done: make(chan struct{})}
}

func (c *conn) Read(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	for {
		select {
		case <-c.done:
			return 0, net.ErrClosed
		default:
		}
		remaining, hasDeadline := c.untilDeadline()
		if hasDeadline && remaining <= 0 {
			return 0, os.ErrDeadlineExceeded
		}
		var wait time.Duration
		thawed := c.frozen()
		if thawed == nil {
			var n int
			var err error
			if n, wait, err = c.in.read(b); n > 0 || err != nil {
				return n, err
			}
		}
		if hasDeadline && (wait == 0 || remaining < wait) {
			wait = remaining
		}
		c.await(wait, thawed)
	}
}

// frozen returns a channel that is closed when a frozen end of the connection is thawed, or nil if
// neither end is frozen.
func (c *conn) frozen() <-chan struct{} {
	if thawed := c.owner.network.Frozen(c.owner.addr.Addr()); thawed != nil {
		return thawed
	}
	return c.owner.network.Frozen(c.peer.Addr())
}

func (c *conn) await(wait time.Duration, thawed <-chan struct{}) {
	var timeout <-chan time.Time
	if wait > 0 {
		timer := time.NewTimer(wait)
		defer timer.Stop()
		timeout = timer.C
	}
	select {
	case <-c.in.wake:
	case <-timeout:
	case <-thawed:
	case <-c.done:
	}
}

func (c *conn) untilDeadline() (time.Duration, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Until(c.deadline), !c.deadline.IsZero()
}

func (c *conn) Write(b []byte) (int, error) {
	select {
	case <-c.done:
		return 0, net.ErrClosed
	default:
	}
	if len(b) == 0 {
		return 0, nil
	}
	lost, delay := c.owner.network.routeStream(c.owner.addr, c.peer)
	c.out.write(b, lost, delay)
	return len(b), nil
}

func (c *conn) Close() error {
	c.close()
	return nil
}

func (c *conn) close() {
	c.once.Do(func() {
		close(c.done)
		lost, delay := c.owner.network.routeStream(c.owner.addr, c.peer)
		c.out.write(nil, lost, delay)
		c.in.mu.Lock()
		c.in.readerClosed = true
		c.in.chunks = nil
		c.in.mu.Unlock()
		c.owner.mu.Lock()
		delete(c.owner.conns, c)
		c.owner.mu.Unlock()
	})
}

func (c *conn) LocalAddr() net.Addr  { return net.TCPAddrFromAddrPort(c.owner.addr) }
func (c *conn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.peer) }

func (c *conn) SetDeadline(t time.Time) error { return c.SetReadDeadline(t) }

func (c *conn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	c.deadline = t
	c.mu.Unlock()
	c.in.notify()
	return nil
}

func (c *conn) SetWriteDeadline(time.Time) error { return nil }
