package gateway

import (
	"crypto/tls"
	"math"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/work"
)

const (
	shortIdleThreshold = 1024
	shortIdleTimeout   = 5 * time.Second
)

// Limit restricts s to n connections and n concurrent HTTP/2 requests, to save file descriptors,
// and returns the listener to serve. Further clients wait in the accept queue while idle HTTP/1
// connections are closed, longest idle first. Only http.Server itself can close an HTTP/2
// connection cleanly, so Limit also lowers the idle timeout to 5 s if n is below 1024.
func Limit(s *http.Server, l net.Listener, n int) net.Listener {
	limited := &limitListener{Listener: l, slots: make(chan struct{}, n), idled: make(chan struct{}, 1), closed: work.NewLatch()}
	if n < shortIdleThreshold {
		s.IdleTimeout = shortIdleTimeout
	}
	s.ConnState = limited.observe
	s.Handler = limitHTTP2(s.Handler, n)
	return limited
}

type limitListener struct {
	net.Listener

	slots   chan struct{}
	waiting atomic.Bool   // Accept is waiting for a slot
	idled   chan struct{} // signals a waiting Accept that a connection became idle
	closed  *work.Latch

	conns       sync.Map     // maps each net.Conn to an *atomic.Int64 that holds its idle sequence number, connActive or connClosing
	lastIdleSeq atomic.Int64 // incremented whenever a connection becomes idle, to order idle connections
	closeMu     sync.Mutex   // ensures that l.closeIdle sets a read deadline before l.observe clears it
}

const (
	connActive  = 0
	connClosing = -1 // set by closeIdle
)

// Accept waits for a slot and then for a connection.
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

func (l *limitListener) acquire() error {
	for !work.TrySend(l.slots, struct{}{}) {
		l.waiting.Store(true)
		l.closeIdle()
		select {
		case l.slots <- struct{}{}:
			l.waiting.Store(false)
			return nil
		case <-l.idled:
		case <-l.closed.Opened():
			return net.ErrClosed
		}
	}
	return nil
}

// Close implements net.Listener.
func (l *limitListener) Close() error {
	l.closed.Open()
	return l.Listener.Close()
}

// observe is the ConnState hook. It runs twice per request, so the common path takes no lock.
func (l *limitListener) observe(conn net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		l.conns.Store(conn, new(atomic.Int64))
	case http.StateIdle:
		l.idleSeq(conn).Store(l.lastIdleSeq.Add(1))
		if l.waiting.Load() {
			work.TrySend(l.idled, struct{}{})
		}
	case http.StateActive:
		if l.idleSeq(conn).Swap(connActive) == connClosing { // a request arrived just as closeIdle chose the connection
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
	return seq.(*atomic.Int64) //nolint:errcheck // StateNew stores a value for every connection
}

// closeIdle makes the server close the longest-idle HTTP/1 connection, by expiring its deadline.
func (l *limitListener) closeIdle() {
	l.closeMu.Lock()
	defer l.closeMu.Unlock()
	for {
		var longest net.Conn
		oldestSeq := int64(math.MaxInt64)
		for conn, value := range l.conns.Range {
			conn, seq := conn.(net.Conn), value.(*atomic.Int64).Load() //nolint:errcheck // l.observe stores only these types
			if seq > connActive && seq < oldestSeq && !isHTTP2(conn) {
				longest, oldestSeq = conn, seq
			}
		}
		if longest == nil {
			return
		}
		if turn, open := l.conns.Load(longest); open && turn.(*atomic.Int64).CompareAndSwap(oldestSeq, connClosing) { //nolint:errcheck // l.observe stores only this type
			_ = longest.SetReadDeadline(time.Unix(1, 0))
			return
		}
	}
}

func isHTTP2(conn net.Conn) bool {
	secure, ok := conn.(*tls.Conn)
	return ok && secure.ConnectionState().NegotiatedProtocol == "h2"
}

// limitHTTP2 limits concurrent HTTP/2 requests, which the connection limit does not bound.
func limitHTTP2(h http.Handler, n int) http.Handler {
	slots := make(chan struct{}, n)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor < 2 {
			h.ServeHTTP(w, r)
			return
		}
		if work.Send(r.Context(), slots, struct{}{}) {
			defer func() { <-slots }()
			h.ServeHTTP(w, r)
		}
	})
}
