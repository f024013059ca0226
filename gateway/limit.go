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
	fewClients = 1024
	shortIdle  = 5 * time.Second
)

// Limit prepares s for a process that may open few files, and returns the listener to serve.
// It has at most n connections and n requests at a time. Further clients wait in the queue
// of the system, and connections that are idle end for them, the one that is so for longest
// first. Those of HTTP/2 end after 5 s where n is small, since the protocol wants to say so
// and only the server can.
func Limit(s *http.Server, l net.Listener, n int) net.Listener {
	limited := &limited{Listener: l, places: make(chan struct{}, n), idled: make(chan struct{}, 1), closed: make(chan struct{})}
	if n < fewClients {
		s.IdleTimeout = shortIdle
	}
	s.ConnState = limited.observe
	s.Handler = inTurn(s.Handler, n)
	return limited
}

// limited is a listener with a place for each connection.
type limited struct {
	net.Listener

	places  chan struct{}
	waiting atomic.Bool   // Accept wants a place
	idled   chan struct{} // holds one after a connection became idle for it
	closed  chan struct{}
	once    sync.Once

	conns  sync.Map     // from net.Conn to *atomic.Int64: its turn to be ended, or one of the two below
	last   atomic.Int64 // turn that was given
	ending sync.Mutex   // held while a connection is ended
}

const (
	turnActive = 0
	turnEnded  = -1 // by endIdle
)

// Accept waits for a place and then for a client.
func (l *limited) Accept() (net.Conn, error) {
	if err := l.enter(); err != nil {
		return nil, err
	}
	conn, err := l.Listener.Accept()
	if err != nil {
		<-l.places
	}
	return conn, err
}

// enter takes a place, for which it ends idle connections.
func (l *limited) enter() error {
	for {
		select {
		case l.places <- struct{}{}:
			return nil
		default:
		}
		l.waiting.Store(true)
		l.endIdle()
		select {
		case l.places <- struct{}{}:
			l.waiting.Store(false)
			return nil
		case <-l.idled:
		case <-l.closed:
			return net.ErrClosed
		}
	}
}

// Close implements net.Listener.
func (l *limited) Close() error {
	l.once.Do(func() { close(l.closed) })
	return l.Listener.Close()
}

// observe is the server's ConnState. Each request comes by twice, so that it takes no lock.
func (l *limited) observe(conn net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		l.conns.Store(conn, new(atomic.Int64))
	case http.StateIdle:
		l.turn(conn).Store(l.last.Add(1))
		if l.waiting.Load() {
			select {
			case l.idled <- struct{}{}:
			default:
			}
		}
	case http.StateActive:
		if l.turn(conn).Swap(turnActive) == turnEnded { // its next request came just then
			l.ending.Lock()
			defer l.ending.Unlock()
			_ = conn.SetReadDeadline(time.Time{})
		}
	case http.StateClosed, http.StateHijacked:
		l.conns.Delete(conn)
		<-l.places
	}
}

func (l *limited) turn(conn net.Conn) *atomic.Int64 {
	turn, _ := l.conns.Load(conn)
	return turn.(*atomic.Int64) //nolint:errcheck // each connection begins as StateNew
}

// endIdle ends the connection that has been idle for longest, if there is one: its time to
// send the next request is over.
func (l *limited) endIdle() {
	l.ending.Lock()
	defer l.ending.Unlock()
	for {
		var longest net.Conn
		first := int64(math.MaxInt64)
		for conn, turn := range l.conns.Range {
			conn, turn := conn.(net.Conn), turn.(*atomic.Int64).Load() //nolint:errcheck // as observe stores them
			if turn > turnActive && turn < first && !isHTTP2(conn) {
				longest, first = conn, turn
			}
		}
		if longest == nil {
			return
		}
		if turn, open := l.conns.Load(longest); open && turn.(*atomic.Int64).CompareAndSwap(first, turnEnded) { //nolint:errcheck // as observe stores them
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
func inTurn(h http.Handler, n int) http.Handler {
	turns := make(chan struct{}, n)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor < 2 {
			h.ServeHTTP(w, r)
			return
		}
		select {
		case turns <- struct{}{}:
			defer func() { <-turns }()
			h.ServeHTTP(w, r)
		case <-r.Context().Done():
		}
	})
}
