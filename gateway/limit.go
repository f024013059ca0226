package gateway

import (
	"crypto/tls"
	"math"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

const (
	shortIdleThreshold = 1024
	shortIdleTimeout   = 5 * time.Second
)

// Limit prepares s for a process that may open few files, and returns the listener to serve.
// It has at most n connections and n requests at a time. Further clients wait in the queue
// of the system, and connections that are idle end for them, the one that is so for longest
// first. Those of HTTP/2 end after 5 s where n is small, since the protocol wants to say so
// and only the server can.
func Limit(s *http.Server, l net.Listener, n int) net.Listener {
	limited := &limitListener{Listener: l, slots: make(chan struct{}, n), idled: make(chan struct{}, 1), closed: make(chan struct{})}
	if n < shortIdleThreshold {
		s.IdleTimeout = shortIdleTimeout
	}
	s.ConnState = limited.observe
	s.Handler = limitHTTP2(s.Handler, n)
	return limited
}

// limited is a listener with a place for each connection.
type limitListener struct {
	net.Listener

	slots   chan struct{}
	waiting atomic.Bool   // Accept wants a place
	idled   chan struct{} // holds one after a connection became idle for it
	closed  chan struct{}
	once    sync.Once

	conns       sync.Map     // from net.Conn to *atomic.Int64: its turn to be ended, or one of the two below
	lastIdleSeq atomic.Int64 // turn that was given
	closeMu     sync.Mutex   // held while a connection is ended
}

const (
	connActive  = 0
	connClosing = -1 // by endIdle
)

// Accept waits for a place and then for a client.
func (l *limitListener) Accept() (net.Conn, error) {
	if err := l.acquire(); err != nil {
		return nil, err
	}
	conn, err := l.Listener.Accept()
	if err != nil {
		<-l.slots
	}
	return conn, err
}

// enter takes a place, for which it ends idle connections.
func (l *limitListener) acquire() error {
	for {
		select {
		case l.slots <- struct{}{}:
			return nil
		default:
		}
		l.waiting.Store(true)
		l.closeIdle()
		select {
		case l.slots <- struct{}{}:
			l.waiting.Store(false)
			return nil
		case <-l.idled:
		case <-l.closed:
			return net.ErrClosed
		}
	}
}

// Close implements net.Listener.
func (l *limitListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return l.Listener.Close()
}

// observe is the server's ConnState. Each request comes by twice, so that it takes no lock.
func (l *limitListener) observe(conn net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		l.conns.Store(conn, new(atomic.Int64))
	case http.StateIdle:
		l.idleSeq(conn).Store(l.lastIdleSeq.Add(1))
		if l.waiting.Load() {
			select {
			case l.idled <- struct{}{}:
			default:
			}
		}
	case http.StateActive:
		if l.idleSeq(conn).Swap(connActive) == connClosing { // its next request came just then
			l.closeMu.Lock()
			defer l.closeMu.Unlock()
			_ = conn.SetReadDeadline(time.Time{})
		}
	case http.StateClosed, http.StateHijacked:
		l.conns.Delete(conn)
		<-l.slots
	}
}

func (l *limitListener) idleSeq(conn net.Conn) *atomic.Int64 {
	seq, _ := l.conns.Load(conn)
	return seq.(*atomic.Int64) //nolint:errcheck // each connection begins as StateNew
}

// endIdle ends the connection that has been idle for longest, if there is one: its time to
// send the next request is over.
func (l *limitListener) closeIdle() {
	l.closeMu.Lock()
	defer l.closeMu.Unlock()
	for {
		var longest net.Conn
		oldestSeq := int64(math.MaxInt64)
		for conn, value := range l.conns.Range {
			conn, seq := conn.(net.Conn), value.(*atomic.Int64).Load() //nolint:errcheck // as observe stores them
			if seq > connActive && seq < oldestSeq && !isHTTP2(conn) {
				longest, oldestSeq = conn, seq
			}
		}
		if longest == nil {
			return
		}
		if turn, open := l.conns.Load(longest); open && turn.(*atomic.Int64).CompareAndSwap(oldestSeq, connClosing) { //nolint:errcheck // as observe stores them
			_ = longest.SetReadDeadline(time.Unix(1, 0))
			return
		}
	}
}

func isHTTP2(conn net.Conn) bool {
	secure, ok := conn.(*tls.Conn)
	return ok && secure.ConnectionState().NegotiatedProtocol == "h2"
}

// inTurn lets n requests at a time reach h. With HTTP/1 there are as many as connections;
// HTTP/2 has many in one.
func limitHTTP2(h http.Handler, n int) http.Handler {
	slots := make(chan struct{}, n)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor < 2 {
			h.ServeHTTP(w, r)
			return
		}
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
			h.ServeHTTP(w, r)
		case <-r.Context().Done():
		}
	})
}
