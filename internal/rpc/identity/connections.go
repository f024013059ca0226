package identity

import (
	"context"
	"crypto/x509"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/rpc/goaway"
)

// connection is an open mTLS connection.
type connection struct {
	goaway.Conn

	raw   net.Conn // below TLS; closing it cannot block on an unresponsive peer
	set   *connections
	own   *x509.Certificate   // this process's certificate when the handshake began
	peer  []*x509.Certificate // the chain that the peer presented
	usage x509.ExtKeyUsage    // what that chain must permit

	firstRead   sync.Once
	onFirstRead func(error)

	// The result of the last verification; used only by connections.check.
	trustedBy *trust
	expires   time.Time
}

// Read implements net.Conn.
func (c *connection) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.firstRead.Do(func() { c.onFirstRead(err) })
	return n, err
}

// Close implements net.Conn.
func (c *connection) Close() error {
	c.set.remove(c)
	return c.Conn.Close()
}

// connections is the set of open connections. TLS checks certificates only in the handshake, and
// members keep their connections indefinitely.
type connections struct {
	mu   sync.Mutex
	open map[*connection]struct{}
}

func (s *connections) add(c *connection) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == nil {
		s.open = make(map[*connection]struct{})
	}
	c.set, s.open[c] = s, struct{}{}
}

func (s *connections) remove(c *connection) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.open, c)
}

// check closes the connections whose peer m no longer trusts. It drains those that were opened with
// an earlier certificate, so that they are out of use when the peer stops trusting that one.
func (s *connections) check(ctx context.Context, m *material, log *slog.Logger) {
	s.mu.Lock()
	open := slices.Collect(maps.Keys(s.open))
	s.mu.Unlock()
	closed, now := 0, time.Now()
	for _, c := range open {
		if !c.own.Equal(m.cert.Leaf) {
			c.Drain()
		}
		if c.trustedBy == m.trust && !now.After(c.expires) {
			continue
		}
		if _, path, err := m.trust.verify(c.peer, c.usage); err == nil {
			c.trustedBy, c.expires = m.trust, expiry(path)
		} else {
			closed++
			s.remove(c)
			_ = c.raw.Close()
		}
	}
	if closed > 0 {
		// This is routine: streams that never end stay on a drained connection, and are reopened.
		log.InfoContext(ctx, "closed connections that were opened with an expired or removed certificate", "connections", closed)
	}
}
